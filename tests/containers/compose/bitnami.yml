# Bitnami's variables, user and volume, a node ID from the host name, and a first-start script.
services:
  kafka:
    image: milena.dev/kafka:dev
    hostname: kafka-7
    user: "1001"
    ports: ["127.0.0.1:${PORT_1}:9094"]
    volumes:
      - data:/bitnami
      - ./first-start.sh:/docker-entrypoint-initdb.d/first-start.sh:ro
    environment:
      - KAFKA_NODE_ID_COMMAND=hostname | cut -d- -f2
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=7@kafka:9093
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092,EXTERNAL://127.0.0.1:${PORT_1}
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT
      - KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS=0
      - KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE=false
    healthcheck:
      test: [CMD, kafka-topics.sh, --bootstrap-server, "localhost:9092", --describe, --topic, orders]
      interval: 1s
      retries: 300

volumes:
  data:
