# Strimzi of 2020: ZooKeeper, three fixed listeners, one operation a rule.
apiVersion: kafka.strimzi.io/v1beta1
kind: Kafka
metadata:
  name: legacy
spec:
  kafka:
    version: 2.5.0
    replicas: 3
    listeners:
      plain: {}
      tls:
        authentication:
          type: scram-sha-512
      external:
        type: nodeport
        tls: false
        overrides:
          bootstrap:
            nodePort: 32100
    config:
      log.message.format.version: "2.5"
      log.message.timestamp.difference.max.ms: 60000
      offsets.topic.replication.factor: 3
    storage:
      type: ephemeral
    tolerations:
      - {key: dedicated, operator: Equal, value: kafka, effect: NoSchedule}
    jvmOptions:
      -Xmx: 2g
  zookeeper:
    replicas: 3
---
apiVersion: kafka.strimzi.io/v1alpha1
kind: KafkaTopic
metadata:
  name: consumer-offsets---84e7a678d08f4bd226872e5cdd4eb527fadc1c6a
  labels: &cluster
    strimzi.io/cluster: legacy
spec: {topicName: __consumer_offsets, partitions: 50, replicas: 3}
---
apiVersion: kafka.strimzi.io/v1beta1
kind: KafkaTopic
metadata:
  name: "010"
  labels: &cluster
    strimzi.io/cluster: legacy
    archived: "no"
spec:
  partitions: 3
  config:
    <<: {retention.ms: 1, retention.bytes: 1_000_000}
    retention.ms: -1
---
apiVersion: kafka.strimzi.io/v1alpha1
kind: KafkaUser
metadata:
  name: reports
  labels:
    strimzi.io/cluster: legacy
spec:
  authentication:
    type: scram-sha-512
    password: {valueFrom: {secretKeyRef: {name: passwords, key: reports}}}
  authorization:
    type: simple
    acls:
      - {resource: {type: group, name: reports, patternType: literal}, operation: Read, host: 10.0.0.7}
      - {resource: {type: cluster}, operation: IdempotentWrite}
      - {resource: {type: topic, name: "010"}, operation: Reed}
---
apiVersion: v1
kind: Secret
metadata: {name: passwords}
type: Opaque
stringData: {reports: reports-secret}
---
apiVersion: kafka.strimzi.io/v1beta1
kind: KafkaBridge
metadata: {name: bridge}
