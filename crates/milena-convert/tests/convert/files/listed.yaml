# As `kubectl get -o yaml` prints a cluster of today's Strimzi.
apiVersion: v1
kind: List
metadata: {resourceVersion: ""}
items:
- apiVersion: kafka.strimzi.io/v1
  kind: Kafka
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"kind":"Kafka"}
      strimzi.io/pause-reconciliation: "false"
    creationTimestamp: "2026-01-05T09:00:00Z"
    generation: 7
    labels: {team: payments}
    name: shop
    namespace: kafka
    uid: 3b6b1a0e-6f1c-4a53-9d55-0d6d6f3a1c11
  spec:
    cruiseControl: {}
    entityOperator:
      topicOperator: {}
    kafka:
      authorization:
        superUsers: [CN=admin]
        type: simple
      config:
        default.replication.factor: 3
        log.retention.ms: 6.048e+08
        num.io.threads: 16
        auto.create.topics.enable: no
        num.partitons: 4
      listeners:
      - {name: scram, port: 9092, tls: false, type: internal, authentication: {type: scram-sha-512}}
      - {name: tls, port: 9093, tls: true, type: internal, authentication: {type: tls}}
      - name: outside
        port: 9094
        tls: true
        type: route
        authentication: {type: scram-sha-512}
        configuration:
          bootstrap: {host: kafka.shop.example, alternativeNames: [events.shop.example]}
      - name: kerberos
        port: 9095
        tls: true
        type: internal
        authentication: {type: custom, sasl: true}
      quotas: {type: kafka, producerByteRate: 1048576}
      rack: {topologyKey: topology.kubernetes.io/zone}
      version: 4.3.1
  status:
    clusterId: x0u3cQb1R2eYw1rT4aZ5gA
- apiVersion: kafka.strimzi.io/v1
  kind: KafkaNodePool
  metadata: {name: controller, namespace: kafka, labels: {strimzi.io/cluster: shop}}
  spec: {replicas: 3, roles: [controller], storage: {type: persistent-claim, size: 5Gi}}
- apiVersion: kafka.strimzi.io/v1
  kind: KafkaNodePool
  metadata: {name: broker, namespace: kafka, labels: {strimzi.io/cluster: shop}}
  spec:
    replicas: 3
    roles: [broker]
    resources: {requests: {cpu: 0.5, memory: 4Gi}}
    storage:
      type: jbod
      volumes:
      - {id: 0, type: persistent-claim, size: 500Gi, class: fast, kraftMetadata: shared}
      - {id: 1, type: persistent-claim, size: 1Ti, class: fast}
    template:
      pod:
        affinity:
          podAntiAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector: {matchLabels: {strimzi.io/name: shop-kafka}}
              topologyKey: kubernetes.io/hostname
- apiVersion: kafka.strimzi.io/v1
  kind: KafkaTopic
  metadata: {name: orders-v1, namespace: kafka, labels: {strimzi.io/cluster: shop}, finalizers: [strimzi.io/topic-operator]}
  spec:
    topicName: Orders_v1
    partitions: 12
    replicas: 3
    config: {cleanup.policy: [compact, delete], retention.ms: 7200000, segment.bytes: 1024}
- apiVersion: kafka.strimzi.io/v1
  kind: KafkaUser
  metadata: {name: billing, namespace: kafka, labels: {strimzi.io/cluster: shop}}
  spec:
    authentication: {type: scram-sha-512}
    authorization:
      type: simple
      acls:
      - resource: {type: topic, name: Orders, patternType: prefix}
        operations: [Read, Describe]
        host: "*"
      - {type: deny, resource: {type: topic, name: Orders_secret}, operations: [All]}
    quotas: {consumerByteRate: 2097152, requestPercentage: 55}
- apiVersion: kafka.strimzi.io/v1
  kind: KafkaUser
  metadata: {name: admin, namespace: kafka, labels: {strimzi.io/cluster: shop}}
  spec:
    authentication: {type: tls}
- apiVersion: v1
  kind: Secret
  metadata:
    name: billing
    namespace: kafka
    ownerReferences: [{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, name: billing, uid: "1"}]
  data: {password: YmlsbGluZy1zZWNyZXQ=, sasl.jaas.config: amFhcw==}
- apiVersion: v1
  kind: Secret
  metadata: {name: database, namespace: kafka}
  data: {password: bm90LW91cnM=}
