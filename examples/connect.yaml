# Workers of Apache Kafka Connect for the cluster `demo`, and a connector that writes the lines of a file to the topic `sample`.
apiVersion: milena.dev/v1alpha1
kind: KafkaConnect
metadata:
  name: pipes
spec:
  cluster: demo
  image: apache/kafka:4.3.1
---
apiVersion: milena.dev/v1alpha1
kind: KafkaConnector
metadata:
  name: license
spec:
  connect: pipes
  class: org.apache.kafka.connect.file.FileStreamSourceConnector
  config:
    file: /opt/kafka/LICENSE
    topic: sample
    value.converter: org.apache.kafka.connect.storage.StringConverter
