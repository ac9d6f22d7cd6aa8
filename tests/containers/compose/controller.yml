# Three brokers that wait until a separate controller container is healthy.
x-broker: &broker
  image: milena.dev/kafka:dev
  depends_on:
    controller: { condition: service_healthy }
x-settings: &settings
  CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  KAFKA_PROCESS_ROLES: broker
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@controller:9093
  KAFKA_LISTENERS: INSIDE://:19092,OUTSIDE://:9092
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0

services:
  controller:
    image: milena.dev/kafka:dev
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: controller
      KAFKA_LISTENERS: CONTROLLER://:9093
    healthcheck:
      test: "kafka-metadata-quorum --bootstrap-controller localhost:9093 describe --status | grep 'LeaderId: *1'"
      interval: 1s
      retries: 300

  kafka-1:
    <<: *broker
    ports: ["127.0.0.1:${PORT_1}:9092"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 4
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-1:19092,OUTSIDE://127.0.0.1:${PORT_1}

  kafka-2:
    <<: *broker
    ports: ["127.0.0.1:${PORT_2}:9092"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 5
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-2:19092,OUTSIDE://127.0.0.1:${PORT_2}

  kafka-3:
    <<: *broker
    ports: ["127.0.0.1:${PORT_3}:9092"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 6
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-3:19092,OUTSIDE://127.0.0.1:${PORT_3}
