# Three containers, each a combined broker and controller.
x-broker: &broker
  image: milena.dev/kafka:dev
  healthcheck:
    test: kafka-metadata-quorum --bootstrap-server localhost:19092 describe --status
    interval: 1s
    retries: 300
x-settings: &settings
  CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_LISTENERS: INSIDE://:19092,CONTROLLER://:9093,OUTSIDE://:9092
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0

services:
  kafka-1:
    <<: *broker
    ports: ["127.0.0.1:${PORT_1}:9092"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-1:19092,OUTSIDE://127.0.0.1:${PORT_1}

  kafka-2:
    <<: *broker
    ports: ["127.0.0.1:${PORT_2}:9092"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-2:19092,OUTSIDE://127.0.0.1:${PORT_2}

  kafka-3:
    <<: *broker
    ports: ["127.0.0.1:${PORT_3}:9092"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-3:19092,OUTSIDE://127.0.0.1:${PORT_3}
