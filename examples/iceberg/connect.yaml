# Writes the Avro records of the topic `orders` to the Iceberg table `shop.orders`. See docs/guides/iceberg.md.
apiVersion: milena.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: control-iceberg
spec:
  cluster: demo
  partitions: 1
---
apiVersion: milena.dev/v1alpha1
kind: KafkaConnect
metadata:
  name: lake
spec:
  cluster: demo
  image: apache/kafka:4.3.1
  plugins:
  - name: iceberg
    artifacts:
    - {type: copy, reference: example.com/plugins/iceberg:1.10.1, path: /jars}
  - name: avro
    artifacts:
    - {type: copy, reference: example.com/plugins/avro-converter:1, path: /jars}
---
apiVersion: milena.dev/v1alpha1
kind: KafkaConnector
metadata:
  name: orders-table
spec:
  connect: lake
  class: org.apache.iceberg.connect.IcebergSinkConnector
  config:
    topics: orders
    key.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    value.converter: io.confluent.connect.avro.AvroConverter
    value.converter.schema.registry.url: http://demo-bootstrap:8081
    consumer.override.isolation.level: read_committed
    iceberg.kafka.bootstrap.servers: demo-bootstrap:9092
    iceberg.control.commit.interval-ms: 60000
    iceberg.tables: shop.orders
    iceberg.tables.auto-create-enabled: true
    iceberg.tables.evolve-schema-enabled: true
    iceberg.catalog.type: rest
    iceberg.catalog.uri: http://catalog:8181
    iceberg.catalog.io-impl: org.apache.iceberg.aws.s3.S3FileIO
    iceberg.catalog.client.region: us-east-1
    iceberg.catalog.s3.access-key-id: ${secrets:warehouse:AWS_ACCESS_KEY_ID}
    iceberg.catalog.s3.secret-access-key: ${secrets:warehouse:AWS_SECRET_ACCESS_KEY}
