# One broker, with one listener for containers and one for the host. Its data is on the image's default volume.
services:
  kafka:
    image: milena.dev/kafka:dev
    hostname: kafka
    ports: ["127.0.0.1:${PORT_1}:9092"]
    volumes: ["./first-start.sh:/docker-entrypoint-initdb.d/first-start.sh:ro"]
    environment:
      CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:29093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: INSIDE://kafka:29092,CONTROLLER://kafka:29093,OUTSIDE://0.0.0.0:9092
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:29092,OUTSIDE://127.0.0.1:${PORT_1}
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
    healthcheck:
      test: kafka-broker-api-versions --bootstrap-server kafka:29092
      interval: 1s
      retries: 300

  topics:
    image: milena.dev/kafka:dev
    depends_on:
      kafka: { condition: service_healthy }
    entrypoint: [/bin/sh, -c]
    command: ["kafka-topics --bootstrap-server kafka:29092 --create --if-not-exists --topic orders --partitions 3"]
