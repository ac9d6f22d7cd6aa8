apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnect
metadata:
  name: changes
  namespace: shop
  annotations: {strimzi.io/use-connector-resources: "true"}
spec:
  version: 3.9.0
  replicas: 2
  bootstrapServers: shop-kafka-bootstrap.shop.svc:9093
  tls:
    trustedCertificates:
    - {secretName: shop-cluster-ca-cert, pattern: "*.crt"}
  authentication:
    type: scram-sha-512
    username: connect
    passwordSecret: {secretName: connect, password: password}
  config:
    group.id: changes
    offset.storage.topic: changes-offsets
    config.storage.replication.factor: -1
    config.providers: vault,env
    config.providers.vault.class: io.strimzi.kafka.KubernetesSecretConfigProvider
    config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
    rest.port: 8084
  build:
    output: {type: docker, image: example.com/shop/connect:7}
    plugins:
    - name: postgres
      artifacts: [{type: tgz, url: "https://example.com/postgres.tgz"}]
  jvmOptions:
    -Xmx: 2g
    -XX: {UseG1GC: true, MaxGCPauseMillis: 20}
    javaSystemProperties: [{name: user.timezone, value: UTC}]
  logging:
    type: inline
    loggers: {rootLogger.level: WARN, logger.d.name: io.debezium, logger.d.level: DEBUG, monitorInterval: 5}
  metricsConfig: {type: jmxPrometheusExporter}
  resources: {limits: {memory: 3Gi}}
  externalConfiguration:
    env: [{name: REGION, valueFrom: {configMapKeyRef: {name: site, key: region}}}]
    volumes: [{name: keys, secret: {secretName: keys}}]
  template:
    pod:
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {strimzi.io/cluster: changes}}}
    apiService: {metadata: {labels: {team: shop}}}
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnector
metadata:
  name: orders
  namespace: shop
  labels: {strimzi.io/cluster: changes, team: shop}
spec:
  class: io.debezium.connector.postgresql.PostgresConnector
  tasksMax: 1
  pause: true
  autoRestart: {maxRestarts: 7}
  listOffsets: {toConfigMap: {name: offsets}}
  config:
    database.port: 5432
    database.password: ${vault:shop/postgres:password}
    table.include.list: [public.orders, public.items]
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaConnect
metadata: {name: cloud}
spec:
  replicas: 1
  bootstrapServers: kafka.example.com:9092
  groupId: cloud
  configStorageTopic: cloud-configs
  offsetStorageTopic: cloud-offsets
  statusStorageTopic: cloud-status
  tls: {trustedCertificates: [{secretName: cloud, certificate: ca.crt}]}
  authentication: {type: plain, username: key, passwordSecret: {secretName: cloud, password: password}}
  plugins:
  - name: files
    artifacts: [{type: image, reference: example.com/files:1, pullPolicy: Always}]
