# The schema of the values in the topic of topic.yaml. In Kubernetes the cluster needs its registry first:
#
#   kubectl patch kafkacluster demo --type=merge -p '{"spec": {"schemaRegistry": {}}}'
apiVersion: milena.dev/v1alpha1
kind: KafkaSchema
metadata:
  name: sample
spec:
  cluster: demo
  topic: sample # the subject is sample-value
  type: AVRO
  compatibility: BACKWARD # a change that cannot read the records of the version before is refused
  schema: |
    {
      "type": "record",
      "name": "Greeting",
      "fields": [
        {"name": "text", "type": "string"},
        {"name": "language", "type": "string", "default": "en"}
      ]
    }
