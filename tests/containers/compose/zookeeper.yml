# Three brokers that share a ZooKeeper, and a container that creates topics through ZooKeeper alone.
x-broker: &broker
  image: milena.dev/kafka:dev
  depends_on: [zookeeper]
x-settings: &settings
  KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
  KAFKA_ZOOKEEPER_CONNECTION_TIMEOUT_MS: 300000
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  KAFKA_LISTENERS: INSIDE://:19092,OUTSIDE://:9092
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0

services:
  zookeeper:
    image: milena.test/zookeeper:1
    environment:
      ZOOKEEPER_CLIENT_PORT: 2181

  kafka-1:
    <<: *broker
    ports: ["127.0.0.1:${PORT_1}:9092"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-1:19092,OUTSIDE://127.0.0.1:${PORT_1}

  kafka-2:
    <<: *broker
    ports: ["127.0.0.1:${PORT_2}:9092"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-2:19092,OUTSIDE://127.0.0.1:${PORT_2}

  kafka-3:
    <<: *broker
    ports: ["127.0.0.1:${PORT_3}:9092"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-3:19092,OUTSIDE://127.0.0.1:${PORT_3}

  topics:
    image: milena.dev/kafka:dev
    command: >-
      bash -c 'cub kafka-ready -z zookeeper:2181 3 300 &&
      kafka-topics --zookeeper zookeeper:2181 --create --topic orders --partitions 6 --replication-factor 3'

  tools:
    <<: *broker
    environment: *settings
    command: sleep infinity
    stop_grace_period: 0s
