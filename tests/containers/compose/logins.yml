# A broker that requires authentication. Tools get credentials from the JAAS file, or from variables as in Confluent's
# examples.
services:
  kafka:
    image: milena.dev/kafka:dev
    environment:
      KAFKA_LISTENERS: SASL_PLAINTEXT://:9092
      KAFKA_ADVERTISED_LISTENERS: SASL_PLAINTEXT://kafka:9092
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN,SCRAM-SHA-256
      KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/jaas.conf
    volumes: ["./jaas.conf:/etc/kafka/jaas.conf:ro"]
    # Creates the user bob in ZooKeeper before the broker starts.
    command: >-
      bash -c 'kafka-configs --zookeeper zookeeper:2181 --alter --entity-type users --entity-name bob
      --add-config SCRAM-SHA-256=[password=builder] && exec /etc/confluent/docker/run'

  topics:
    image: milena.dev/kafka:dev
    environment:
      KAFKA_BROKER_ID: ignored
      KAFKA_SECURITY_PROTOCOL: SASL_PLAINTEXT
      KAFKA_SASL_MECHANISM: PLAIN
      KAFKA_SASL_JAAS_CONFIG: >-
        org.apache.kafka.common.security.plain.PlainLoginModule required username="alice" password="wonderland";
    command: >-
      bash -c '/etc/confluent/docker/configure &&
      cub kafka-ready -b kafka:9092 1 300 --config /etc/kafka/kafka.properties &&
      kafka-topics --bootstrap-server kafka:9092 --command-config /etc/kafka/kafka.properties --create --topic orders'
