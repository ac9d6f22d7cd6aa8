# A Kafka cluster of three brokers. Clients in Kubernetes reach it at demo-bootstrap:9092.
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata:
  name: demo
spec:
  brokers: 3
  storage:
    size: 10Gi
  config: # Kafka's broker config keys, including the defaults for topics
    log.retention.hours: 168
    auto.create.topics.enable: true
