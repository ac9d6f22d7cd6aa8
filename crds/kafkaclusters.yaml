# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kafkaclusters.milena.dev
spec:
  group: milena.dev
  names:
    categories:
    - milena
    kind: KafkaCluster
    plural: kafkaclusters
    shortNames:
    - kc
    singular: kafkacluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Brokers that have a pod
      jsonPath: .status.brokers
      name: Brokers
      type: integer
    - description: Whether the cluster serves
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Version of Milena that every broker runs
      jsonPath: .status.version
      name: Version
      type: string
    - description: Partitions without a leader
      jsonPath: .status.offlinePartitions
      name: Offline
      type: integer
    - description: Partitions of which some replica is not in sync
      jsonPath: .status.underReplicatedPartitions
      name: Under-Replicated
      type: integer
    - description: The image that all brokers run, or ran before an upgrade began
      jsonPath: .status.image
      name: Image
      type: string
    - description: How far brokers are with a new image
      jsonPath: .status.conditions[?(@.type=="Upgraded")].reason
      name: Upgrade
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A Kafka cluster: brokers that Kafka clients reach at the Service <name>-bootstrap, port 9092.'
        properties:
          spec:
            description: What the user wants of a Kafka cluster.
            properties:
              authorization:
                description: 'Who may do what. Left out: everybody may do everything.'
                properties:
                  superUsers:
                    description: Users who may do everything, as `alice`, `CN=alice` or `system:serviceaccount:shop:admin`.
                    items:
                      type: string
                    type: array
                  type:
                    default: simple
                    description: How rights are decided.
                    enum:
                    - simple
                    type: string
                type: object
                x-kubernetes-map-type: atomic
              balance:
                description: 'Whether leaders and replicas move where disks or traffic of brokers differ for long. Left out: they do.'
                properties:
                  afterSeconds:
                    default: 900
                    description: For how many seconds a difference has to last before anything moves.
                    format: int32
                    maximum: 604800.0
                    minimum: 10.0
                    type: integer
                  diskFloorPercent:
                    default: 30
                    description: Nothing moves off a broker for its disks while less than this percentage of them is used.
                    format: int32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                  diskTolerancePercent:
                    default: 15
                    description: 'By how many percentage points a broker''s disks may be fuller than the emptiest broker''s. 100: nothing moves for disks.'
                    format: int32
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                  enabled:
                    default: true
                    description: 'false: nothing moves for load.'
                    type: boolean
                  movesAtATime:
                    default: 3
                    description: Most partitions that move at a time.
                    format: int32
                    maximum: 32.0
                    minimum: 1.0
                    type: integer
                  trafficFloorBytesPerSecond:
                    default: 1048576
                    description: Nothing moves for traffic while brokers differ by fewer bytes a second, from producers and to consumers together.
                    format: int64
                    minimum: 1.0
                    type: integer
                  trafficTolerancePercent:
                    default: 30
                    description: 'By what percentage of a broker''s traffic that of the quietest broker may be lower. 100: nothing moves for traffic.'
                    format: int32
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                type: object
              brokers:
                default: 1
                description: How many brokers run, beside those of pools. They have the ids 0, 1, 2, …; scaling down takes the highest away.
                format: int32
                maximum: 1000.0
                minimum: 0.0
                type: integer
              config:
                description: Broker settings under Kafka's own names, the defaults of topics among them.
                properties:
                  allow.everyone.if.no.acl.found:
                    description: 'Where spec.authorization is set: let everybody do everything with a resource that no access control list names. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  auto.create.topics.enable:
                    description: 'Make a topic when a client asks for one that is not there. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  auto.leader.rebalance.enable:
                    description: 'Give leadership back to the first replica of each partition, once it is in sync again. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  background.threads:
                    description: 'Threads for background work. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 10.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  compression.gzip.level:
                    description: 'The default of compression.gzip.level for topics that do not set it. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: -1 to 9, not 0'
                      rule: int(self) >= -1 && int(self) <= 9 && int(self) != 0
                  compression.lz4.level:
                    description: 'The default of compression.lz4.level for topics that do not set it. Default: 9.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 17'
                      rule: int(self) >= 1 && int(self) <= 17
                  compression.type:
                    description: 'The default of compression.type for topics that do not set it. Default: producer.'
                    enum:
                    - uncompressed
                    - zstd
                    - lz4
                    - snappy
                    - gzip
                    - producer
                    maxLength: 32767
                    type: string
                  compression.zstd.level:
                    description: 'The default of compression.zstd.level for topics that do not set it. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: -131072 to 22'
                      rule: int(self) >= -131072 && int(self) <= 22
                  connection.failed.authentication.delay.ms:
                    description: 'A login that has failed is answered after this long. Default: 100.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  connections.max.idle.ms:
                    description: 'A connection without a request for this long is closed. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  connections.max.reauth.ms:
                    description: 'After this long a client has to log in again, on the same connection; 0: when its token ends. A listener may have a time of its own. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  controlled.shutdown.enable:
                    description: 'Move leadership away before a broker stops. Restricted: brokers always do; leave it out. Default: true.'
                    enum:
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  default.replication.factor:
                    description: 'Replicas of topics that are made without a number of replicas. In a KafkaCluster of three brokers and more: 3. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  delete.topic.enable:
                    description: 'Let Kafka clients delete topics. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  errors.deadletterqueue.auto.create.topics.enable:
                    description: 'Make a share group''s dead-letter topic where it is not there. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  errors.deadletterqueue.topic.name.prefix:
                    description: 'What the names of dead-letter topics have to begin with; empty: anything. Default: dlq..'
                    maxLength: 32767
                    type: string
                  fetch.max.bytes:
                    description: 'Most bytes that one fetch request is answered with. Default: 57671680.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1024, at most 2147483647'
                      rule: int(self) >= 1024 && int(self) <= 2147483647
                  fetch.purgatory.purge.interval.requests:
                    description: 'When waiting fetches are purged. Without effect: waiting requests need no purging. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  follower.replication.throttled.rate:
                    description: 'Most bytes a second that a broker takes as a follower that is not in sync, of replicas which topics name in follower.replication.throttled.replicas. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  group.consumer.assignment.interval.ms:
                    description: 'Partitions of a group of the consumer protocol are shared out again only so long after the last time. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.consumer.assignor.offload.enable:
                    description: 'Whether partitions are shared out in a thread of its own. Without effect: assignors always run in a thread of their own. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  group.consumer.assignors:
                    description: 'Assignors that members of the consumer protocol (KIP-848) may ask for; the first is taken where none does. Default: uniform,range.'
                    maxLength: 32767
                    pattern: ^((uniform|range)( *, *(uniform|range))*)?$
                    type: string
                  group.consumer.heartbeat.interval.ms:
                    description: 'How often members of the consumer protocol are heard of. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.max.assignment.interval.ms:
                    description: 'Longest consumer.assignment.interval.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.consumer.max.heartbeat.interval.ms:
                    description: 'Longest consumer.heartbeat.interval.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.max.session.timeout.ms:
                    description: 'Longest consumer.session.timeout.ms that a group may have. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.max.size:
                    description: 'Most members of a group of the consumer protocol. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.migration.policy:
                    description: 'Whether groups at work go over to the consumer protocol with the first member that speaks it, and back with the last. Default: bidirectional.'
                    enum:
                    - bidirectional
                    - upgrade
                    - downgrade
                    - disabled
                    maxLength: 32767
                    type: string
                  group.consumer.min.assignment.interval.ms:
                    description: 'Shortest consumer.assignment.interval.ms that a group may have. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.consumer.min.heartbeat.interval.ms:
                    description: 'Shortest consumer.heartbeat.interval.ms that a group may have. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.min.session.timeout.ms:
                    description: 'Shortest consumer.session.timeout.ms that a group may have. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.regex.refresh.interval.ms:
                    description: 'How often topics are looked through for regular expressions that members subscribe to, though there are no new ones. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 10000, at most 2147483647'
                      rule: int(self) >= 10000 && int(self) <= 2147483647
                  group.consumer.session.timeout.ms:
                    description: 'A member of the consumer protocol that is not heard of for this long is given up. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.coordinator.append.linger.ms:
                    description: 'How long the coordinator collects records for one write. Without effect: a coordinator writes what has come together at once. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  group.coordinator.background.threads:
                    description: 'Threads for assignors and regular expressions. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.coordinator.cached.buffer.max.bytes:
                    description: 'Largest buffer that the coordinator keeps. Without effect: buffers size themselves. Default: 1048588.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 524288, at most 2147483647'
                      rule: int(self) >= 524288 && int(self) <= 2147483647
                  group.coordinator.threads:
                    description: 'Threads of the group coordinator. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 4.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.initial.rebalance.delay.ms:
                    description: 'How long an empty group waits for more members before its first assignment. Default: 3000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.max.session.timeout.ms:
                    description: 'Longest session that a group member may ask for. Default: 1800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.max.size:
                    description: 'Most members of a group. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.min.session.timeout.ms:
                    description: 'Shortest session that a group member may ask for. Default: 6000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.share.assignment.interval.ms:
                    description: 'The default of share.assignment.interval.ms for groups that do not set it. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.share.assignor.offload.enable:
                    description: 'The default of share.assignor.offload.enable for groups that do not set it. Without effect: the coordinator chooses where an assignor runs. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  group.share.assignors:
                    description: 'The assignor of share groups. Default: simple.'
                    maxLength: 32767
                    pattern: ^((simple)( *, *(simple))*)?$
                    type: string
                  group.share.delivery.count.limit:
                    description: 'The default of share.delivery.count.limit for groups that do not set it. Default: 5.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 2 to 10'
                      rule: int(self) >= 2 && int(self) <= 10
                  group.share.heartbeat.interval.ms:
                    description: 'The default of share.heartbeat.interval.ms for groups that do not set it. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.initialize.retry.interval.ms:
                    description: 'After this long a share group''s coordinator asks again for a partition''s state to be made. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.assignment.interval.ms:
                    description: 'Greatest share.assignment.interval.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.share.max.delivery.count.limit:
                    description: 'Greatest share.delivery.count.limit that a group may have. Default: 10.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 5 to 25'
                      rule: int(self) >= 5 && int(self) <= 25
                  group.share.max.heartbeat.interval.ms:
                    description: 'Greatest share.heartbeat.interval.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.partition.max.record.locks:
                    description: 'Greatest share.partition.max.record.locks that a group may have. Default: 4000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 2000 to 10000'
                      rule: int(self) >= 2000 && int(self) <= 10000
                  group.share.max.record.lock.duration.ms:
                    description: 'Greatest share.record.lock.duration.ms that a group may have. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 30000 to 3600000'
                      rule: int(self) >= 30000 && int(self) <= 3600000
                  group.share.max.session.timeout.ms:
                    description: 'Greatest share.session.timeout.ms that a group may have. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.share.sessions:
                    description: 'Most share sessions that one broker keeps: one for each share consumer that fetches from it. Default: 2000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.size:
                    description: 'Most members of a share group. Default: 200.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 1000'
                      rule: int(self) >= 1 && int(self) <= 1000
                  group.share.min.assignment.interval.ms:
                    description: 'Least share.assignment.interval.ms that a group may have. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.share.min.delivery.count.limit:
                    description: 'Least share.delivery.count.limit that a group may have. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 2 to 5'
                      rule: int(self) >= 2 && int(self) <= 5
                  group.share.min.heartbeat.interval.ms:
                    description: 'Least share.heartbeat.interval.ms that a group may have. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.min.partition.max.record.locks:
                    description: 'Least share.partition.max.record.locks that a group may have. Default: 100.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 100 to 2000'
                      rule: int(self) >= 100 && int(self) <= 2000
                  group.share.min.record.lock.duration.ms:
                    description: 'Least share.record.lock.duration.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1000 to 30000'
                      rule: int(self) >= 1000 && int(self) <= 30000
                  group.share.min.session.timeout.ms:
                    description: 'Least share.session.timeout.ms that a group may have. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.partition.max.record.locks:
                    description: 'The default of share.partition.max.record.locks for groups that do not set it. Default: 2000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 100 to 10000'
                      rule: int(self) >= 100 && int(self) <= 10000
                  group.share.record.lock.duration.ms:
                    description: 'The default of share.record.lock.duration.ms for groups that do not set it. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1000 to 3600000'
                      rule: int(self) >= 1000 && int(self) <= 3600000
                  group.share.session.timeout.ms:
                    description: 'The default of share.session.timeout.ms for groups that do not set it. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.acceptable.recovery.lag:
                    description: 'The default of streams.acceptable.recovery.lag for groups that do not set it. Default: 10000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  group.streams.assignment.interval.ms:
                    description: 'The default of streams.assignment.interval.ms for groups that do not set it. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.assignor.offload.enable:
                    description: 'The default of streams.assignor.offload.enable for groups that do not set it. Without effect: the coordinator chooses where an assignor runs. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  group.streams.assignors:
                    description: 'Assignors that Streams groups may name; the first is taken where a group names none. Default: sticky.'
                    maxLength: 32767
                    pattern: ^((sticky)( *, *(sticky))*)?$
                    type: string
                  group.streams.heartbeat.interval.ms:
                    description: 'The default of streams.heartbeat.interval.ms for groups that do not set it. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.initial.rebalance.delay.ms:
                    description: 'The default of streams.initial.rebalance.delay.ms for groups that do not set it. Default: 3000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.max.assignment.interval.ms:
                    description: 'Greatest streams.assignment.interval.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.max.heartbeat.interval.ms:
                    description: 'Greatest streams.heartbeat.interval.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.max.session.timeout.ms:
                    description: 'Greatest streams.session.timeout.ms that a group may have. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.max.size:
                    description: 'Most members of a Streams group. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.max.standby.replicas:
                    description: 'Greatest streams.num.standby.replicas that a group may have. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.max.warmup.replicas:
                    description: 'Greatest streams.num.warmup.replicas that a group may have. Default: 20.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.min.assignment.interval.ms:
                    description: 'Least streams.assignment.interval.ms that a group may have. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.min.heartbeat.interval.ms:
                    description: 'Least streams.heartbeat.interval.ms that a group may have. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.min.session.timeout.ms:
                    description: 'Least streams.session.timeout.ms that a group may have. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.min.task.offset.interval.ms:
                    description: 'Least streams.task.offset.interval.ms that a group may have. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.num.standby.replicas:
                    description: 'The default of streams.num.standby.replicas for groups that do not set it. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.num.warmup.replicas:
                    description: 'The default of streams.num.warmup.replicas for groups that do not set it. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.rack.aware.assignment.tags:
                    description: The default of streams.rack.aware.assignment.tags for groups that do not set it.
                    maxLength: 32767
                    type: string
                  group.streams.session.timeout.ms:
                    description: 'The default of streams.session.timeout.ms for groups that do not set it. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.task.offset.interval.ms:
                    description: 'The default of streams.task.offset.interval.ms for groups that do not set it. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.topology.description.plugin.class:
                    description: With Kafka's plugin named here, coordinators keep the descriptions of Streams topologies in memory.
                    enum:
                    - ''
                    - org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin
                    maxLength: 32767
                    type: string
                  leader.imbalance.check.interval.seconds:
                    description: 'How often auto.leader.rebalance.enable looks at leadership. Default: 300.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  leader.replication.throttled.rate:
                    description: 'Most bytes a second that a broker sends to followers that are not in sync, of replicas which topics name in leader.replication.throttled.replicas. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.cleaner.backoff.ms:
                    description: 'Pause of the cleaner when nothing needs compaction; it looks once a second at most. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.cleaner.dedupe.buffer.size:
                    description: 'Memory of the cleaner''s threads for keys, 24 bytes each. A log with more new keys is compacted in several passes. Default: 134217728.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.cleaner.delete.retention.ms:
                    description: 'The default of delete.retention.ms for topics that do not set it. Default: 86400000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.cleaner.enable:
                    description: 'Compact the topics whose cleanup.policy says so. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  log.cleaner.io.buffer.load.factor:
                    description: 'How full the memory for keys may get. Default: 0.9.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1.0
                    minimum: 0.0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  log.cleaner.io.buffer.size:
                    description: 'Memory of the cleaner''s threads for reading and writing. Default: 524288.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.cleaner.io.max.bytes.per.second:
                    description: 'Most bytes a second that the cleaner''s threads read and write, together and on average. Default: 1.7976931348623157E308.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1.7976931348623157e308
                    minimum: 0.0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  log.cleaner.max.compaction.lag.ms:
                    description: 'The default of max.compaction.lag.ms for topics that do not set it. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  log.cleaner.min.cleanable.ratio:
                    description: 'The default of min.cleanable.dirty.ratio for topics that do not set it. Default: 0.5.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1.0
                    minimum: 0.0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  log.cleaner.min.compaction.lag.ms:
                    description: 'The default of min.compaction.lag.ms for topics that do not set it. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.cleaner.threads:
                    description: 'How many logs are compacted at a time. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.cleanup.policy:
                    description: 'The default of cleanup.policy for topics that do not set it. Default: delete.'
                    maxLength: 32767
                    pattern: ^((compact|delete)( *, *(compact|delete))*)?$
                    type: string
                  log.dir.reserved.bytes:
                    description: 'Milena''s own: what is kept free in each log directory for committed offsets, checkpoints and compaction. Records of clients that would need it are refused (KAFKA_STORAGE_ERROR, which clients retry) until there is more room. -1 stands for 5 % of the file system, at most 1 GiB; on the file system of a Kubernetes node, for that beyond the 10 % or 15 % at which the kubelet evicts pods. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  log.flush.interval.messages:
                    description: 'The default of flush.messages for topics that do not set it. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  log.flush.interval.ms:
                    description: The default of flush.ms for topics that do not set it.
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.flush.offset.checkpoint.interval.ms:
                    description: 'How often the recovery points are written down. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.flush.scheduler.interval.ms:
                    description: 'How often logs are looked at for flush.ms, which takes its default from here too. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.flush.start.offset.checkpoint.interval.ms:
                    description: 'How often the log start offsets are written down. Without effect: log start offsets are written down together with the recovery points. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.index.interval.bytes:
                    description: 'The default of index.interval.bytes for topics that do not set it. Default: 4096.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.index.size.max.bytes:
                    description: 'The default of segment.index.bytes for topics that do not set it. Default: 10485760.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 4, at most 2147483647'
                      rule: int(self) >= 4 && int(self) <= 2147483647
                  log.local.retention.bytes:
                    description: 'The default of local.retention.bytes for topics that do not set it. Default: -2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2'
                      rule: int(self) >= -2
                  log.local.retention.ms:
                    description: 'The default of local.retention.ms for topics that do not set it. Default: -2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2'
                      rule: int(self) >= -2
                  log.message.timestamp.after.max.ms:
                    description: 'The default of message.timestamp.after.max.ms for topics that do not set it. Default: 3600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.message.timestamp.before.max.ms:
                    description: 'The default of message.timestamp.before.max.ms for topics that do not set it. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.message.timestamp.type:
                    description: 'The default of message.timestamp.type for topics that do not set it. Default: CreateTime.'
                    enum:
                    - CreateTime
                    - LogAppendTime
                    maxLength: 32767
                    type: string
                  log.preallocate:
                    description: 'The default of preallocate for topics that do not set it. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  log.remote.copy.lag.bytes:
                    description: 'The default of remote.copy.lag.bytes for topics that do not set it. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  log.remote.copy.lag.ms:
                    description: 'The default of remote.copy.lag.ms for topics that do not set it. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  log.remote.storage.enable:
                    description: 'The default of remote.storage.enable for topics that do not set it. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  log.retention.bytes:
                    description: 'The default of retention.bytes for topics that do not set it. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  log.retention.check.interval.ms:
                    description: 'How often old segments are looked for. Default: 300000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  log.retention.hours:
                    description: 'The default of retention.ms, in hours, where neither minutes nor milliseconds are set. Default: 168.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  log.retention.minutes:
                    description: The default of retention.ms, in minutes, where milliseconds are not set.
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  log.retention.ms:
                    description: The default of retention.ms for topics that do not set it.
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  log.roll.hours:
                    description: 'The default of segment.ms, in hours, where milliseconds are not set. Default: 168.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  log.roll.jitter.hours:
                    description: 'The default of segment.jitter.ms, in hours, where milliseconds are not set. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.roll.jitter.ms:
                    description: The default of segment.jitter.ms for topics that do not set it.
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.roll.ms:
                    description: The default of segment.ms for topics that do not set it.
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  log.segment.bytes:
                    description: 'The default of segment.bytes for topics that do not set it. Default: 1073741824.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1048576, at most 2147483647'
                      rule: int(self) >= 1048576 && int(self) <= 2147483647
                  log.segment.delete.delay.ms:
                    description: 'The default of file.delete.delay.ms for topics that do not set it. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  max.connection.creation.rate:
                    description: 'Most new connections a second to one broker. Without effect: max.connections and max.connections.per.ip alone are looked at. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  max.connections:
                    description: 'Most connections to one broker. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  max.connections.per.ip:
                    description: 'Most connections to one broker from one address. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  max.decompressed.message.bytes:
                    description: 'The default of max.decompressed.message.bytes for topics that do not set it. Default: 2147483639.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 2147483639'
                      rule: int(self) >= 1 && int(self) <= 2147483639
                  max.incremental.fetch.session.cache.slots:
                    description: 'Most fetch sessions that one broker keeps; consumers beyond it send full requests. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  max.request.partition.size.limit:
                    description: 'Most partitions in one answer to DescribeTopicPartitions. Without effect: an answer has room for every partition of the topics that it is about. Default: 2000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  message.max.bytes:
                    description: 'The default of max.message.bytes for topics that do not set it. Default: 1048588.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  milena.backup.interval.ms:
                    description: 'Interval between restore points. Each one uploads the new records of tiered topics, group offsets, configuration and ACLs. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 100'
                      rule: int(self) >= 100
                  milena.backup.retention.ms:
                    description: 'How long restore points and their records are kept, including records that were deleted since. After an hour, one per hour is kept. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.deleted.topics.retention.ms:
                    description: 'How long a topic that was deleted through Kubernetes or by a mirror can be brought back; 0: it goes at once. Its logs go earlier where a disk needs the room. What Kafka clients delete goes at once. Default: 86400000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.fetch.session.cache.partitions:
                    description: 'Most partitions of all fetch sessions that one broker keeps, about 200 bytes each; consumers beyond it send full requests. Default: 1000000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  milena.fetch.tail.bytes:
                    description: 'Memory for what was appended last. Without effect: consumers at the ends of logs read the page cache. Default: 4194304.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.log.writeback.inflight.bytes:
                    description: 'Appended records go to the disk early and steadily, so many bytes at a time: the more, the faster, and the longer others wait for the disk; 0 leaves it to the kernel when they go. Default: 1048576.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.login.max.connections:
                    description: 'Most connections to one broker whose clients have not logged in yet. One more closes the oldest of them. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  milena.login.timeout.ms:
                    description: 'A connection is closed whose client has not logged in within this time. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  milena.max.share.version:
                    description: 'The highest level of share.version that is used: 0 switches share groups off, 1 their dead-letter topics. kafka-features.sh sets it. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 0 to 2'
                      rule: int(self) >= 0 && int(self) <= 2
                  milena.max.streams.version:
                    description: 'The highest level of streams.version that is used: 0 switches Streams groups off. kafka-features.sh sets it. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 0 to 1'
                      rule: int(self) >= 0 && int(self) <= 1
                  milena.page.changes:
                    description: 'Let people change something on the page, with the rights that they have: produce records, make and alter topics, reset groups. Without Kubernetes it is `true` while the page listens on loopback. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  milena.page.hosts:
                    description: Names by which browsers reach the page, with commas between them; addresses, localhost and the names of Services need not be among them.
                    maxLength: 32767
                    type: string
                  milena.queued.max.response.bytes:
                    description: 'Most bytes of answers that wait in one broker''s memory for their clients; beyond it no answer is begun, and clients that read nothing are disconnected. Records of fetches wait on disk. Default: 67108864.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.queued.max.unsent.bytes:
                    description: 'What the system takes of the answers of all connections before it can send them: a new connection gets no more of it than an equal part, and no less than 16 KiB (see milena.socket.unsent.bytes). Default: 67108864.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.reassignment.max.bytes.per.second:
                    description: 'What one broker sends at most to replicas that copy a whole log, because partitions move or a broker began on an empty disk. What producers write meanwhile is sent on top, so that each catches up. Moves by hand may have a limit of their own (kafka-reassign-partitions.sh --throttle). Default: 52428800.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.remote.delete.delay.ms:
                    description: 'How long an object stays in the bucket after its manifest has ceased to name it. Default: 3600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.remote.segment.ms:
                    description: 'A segment of a tiered topic is closed so long after its first record, so that the bucket is never far behind. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.replica.silence.max.ms:
                    description: 'A follower of which its leader has heard nothing for this long, and that is behind for as long, leaves the ISR where min.insync.replicas others are left; otherwise replica.lag.time.max.ms counts. Default: 4000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 500'
                      rule: int(self) >= 500
                  milena.request.progress.ms:
                    description: 'A request that has begun to arrive is given up, and its connection closed, where less than 64 KiB of it (or its rest) come in so long: it holds memory that others wait for. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.socket.unsent.bytes:
                    description: 'Most bytes that the system takes of a connection''s answers before it can send them; 0: as many as it likes, which is some megabytes for each client that reads slowly. All connections together: milena.queued.max.unsent.bytes. Default: 262144.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  min.insync.replicas:
                    description: 'The default of min.insync.replicas for topics that do not set it. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.io.threads:
                    description: 'Threads for requests. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 8.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.network.threads:
                    description: 'Threads for connections. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.partitions:
                    description: 'Partitions of topics that are made without a number of partitions. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.recovery.threads.per.data.dir:
                    description: 'Threads that open logs at the start. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.replica.fetchers:
                    description: 'Fetchers of a follower for each leader. Without effect: each pair of brokers has one connection, on which records are sent as they come. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offset.metadata.max.bytes:
                    description: 'Longest text that a consumer may store with an offset. Default: 4096.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  offsets.commit.timeout.ms:
                    description: 'How long a commit of offsets waits to be replicated. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.load.buffer.size:
                    description: 'Bytes that are read at once when the offsets of groups are loaded. Without effect: buffers size themselves. Default: 5242880.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.retention.check.interval.ms:
                    description: 'How often forgotten offsets are looked for. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  offsets.retention.minutes:
                    description: 'How long offsets are kept after a group became empty. Default: 10080.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.topic.num.partitions:
                    description: 'Partitions of __consumer_offsets when it is made; not to be changed later. Default: 50.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.topic.replication.factor:
                    description: 'Replicas of __consumer_offsets when it is made. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  offsets.topic.segment.bytes:
                    description: 'segment.bytes of __consumer_offsets when it is made. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  producer.id.expiration.check.interval.ms:
                    description: 'How often idempotent producers to forget are looked for. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  producer.id.expiration.ms:
                    description: 'An idempotent producer that sent nothing for this long is forgotten. Default: 86400000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  producer.purgatory.purge.interval.requests:
                    description: 'When waiting writes are purged. Without effect: waiting requests need no purging. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  queued.max.request.bytes:
                    description: 'Most bytes of requests in hand in one broker; -1 is a quarter of the memory that it may use. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  queued.max.requests:
                    description: 'Most requests that wait for a thread. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 500.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  remote.fetch.max.wait.ms:
                    description: 'How long a fetch waits for records from the bucket. Default: 500.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  remote.list.offsets.request.timeout.ms:
                    description: 'How long a search by time waits for the bucket. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.index.file.cache.total.size.bytes:
                    description: 'Most bytes of indexes and records from the bucket that a broker keeps on its disk. Default: 1073741824.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.manager.copier.thread.pool.size:
                    description: 'Most segments that a broker copies at a time. Default: 10.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  remote.log.manager.copy.max.bytes.per.second:
                    description: 'Most bytes a second that a broker copies to the bucket. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.manager.fetch.max.bytes.per.second:
                    description: 'Most bytes a second that a broker reads from the bucket for consumers. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.manager.task.interval.ms:
                    description: 'How often segments to copy or delete are looked for. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.reader.threads:
                    description: 'Most reads from the bucket that a broker has under way. Default: 10.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  remote.log.storage.system.enable:
                    description: 'Whether there is tiered storage. Without effect: spec.objectStorage, or --object-storage, switches it on. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  replica.alter.log.dirs.io.max.bytes.per.second:
                    description: 'Most bytes a second that a broker copies from one of its log directories to another. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  replica.fetch.max.bytes:
                    description: 'Most bytes of one partition that a follower fetches at once. Default: 1048576.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  replica.fetch.min.bytes:
                    description: 'Least bytes that a follower''s fetch waits for. Without effect: each pair of brokers has one connection, on which records are sent as they come. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  replica.fetch.response.max.bytes:
                    description: 'Most bytes that a follower fetches at once. Default: 10485760.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  replica.fetch.wait.max.ms:
                    description: 'How long a follower''s fetch waits. Without effect: each pair of brokers has one connection, on which records are sent as they come. Default: 500.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  replica.lag.time.max.ms:
                    description: 'A follower that has not caught up for this long leaves the ISR. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  replica.selector.class:
                    description: 'Which replica consumers read from: the leader, or one in their own rack that is in sync. Where it is not set and the zones of clients are known, spec.zones.readNearby decides. Default: org.apache.kafka.common.replica.LeaderSelector.'
                    enum:
                    - org.apache.kafka.common.replica.LeaderSelector
                    - org.apache.kafka.common.replica.RackAwareReplicaSelector
                    maxLength: 32767
                    type: string
                  request.timeout.ms:
                    description: 'How long a broker waits for another. Without effect: each exchange between brokers has a time limit of its own. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  sasl.kerberos.min.time.before.relogin:
                    description: 'Pause between two logins by Kerberos. Without effect: there is no Kerberos. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  sasl.kerberos.ticket.renew.jitter:
                    description: 'Random part of the time at which Kerberos tickets are renewed. Without effect: there is no Kerberos. Default: 0.05.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1.7976931348623157e308
                    minimum: -1.7976931348623157e308
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  sasl.kerberos.ticket.renew.window.factor:
                    description: 'After which part of its life a Kerberos ticket is renewed. Without effect: there is no Kerberos. Default: 0.8.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1.7976931348623157e308
                    minimum: -1.7976931348623157e308
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  sasl.server.max.receive.size:
                    description: 'Longest message of a login in bytes: a token may be long. Default: 524288.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  security.inter.broker.protocol:
                    description: 'How records go from broker to broker: in plain text, or encrypted. Left out: encrypted where a listener for clients is. Brokers prove their identity to each other with either.'
                    enum:
                    - PLAINTEXT
                    - SSL
                    maxLength: 32767
                    type: string
                  share.coordinator.append.linger.ms:
                    description: 'How long the coordinator collects records for one write. Without effect: a coordinator writes what has come together at once. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  share.coordinator.cached.buffer.max.bytes:
                    description: 'Largest buffer that the coordinator keeps. Without effect: buffers size themselves. Default: 1048588.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 524288, at most 2147483647'
                      rule: int(self) >= 524288 && int(self) <= 2147483647
                  share.coordinator.cold.partition.snapshot.interval.ms:
                    description: 'How often the state of idle share partitions is written again, so that old records can go. Default: 300000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.load.buffer.size:
                    description: 'Bytes that are read at once when share state is loaded. Without effect: buffers size themselves. Default: 5242880.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.snapshot.update.records.per.snapshot:
                    description: 'After so many changes a share partition''s whole state is written. Default: 500.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 0 to 500'
                      rule: int(self) >= 0 && int(self) <= 500
                  share.coordinator.state.topic.compression.codec:
                    description: 'Codec of __share_group_state. Without effect: the records of coordinators are not compressed. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  share.coordinator.state.topic.min.isr:
                    description: 'min.insync.replicas of __share_group_state when it is made. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  share.coordinator.state.topic.num.partitions:
                    description: 'Partitions of __share_group_state when it is made; not to be changed later. Default: 50.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.state.topic.prune.interval.ms:
                    description: 'How often records of __share_group_state that nothing needs are deleted. Default: 300000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.state.topic.replication.factor:
                    description: 'Replicas of __share_group_state when it is made. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  share.coordinator.state.topic.segment.bytes:
                    description: 'segment.bytes of __share_group_state when it is made. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.threads:
                    description: 'Threads of the share coordinator. Without effect: there are no such thread pools: connections are tasks on all CPUs. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.write.timeout.ms:
                    description: 'How long a change of share state waits to be replicated. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.fetch.purgatory.purge.interval.requests:
                    description: 'When waiting share fetches are purged. Without effect: waiting requests need no purging. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  socket.listen.backlog.size:
                    description: 'Connections that the system holds before they are accepted. Without effect: the size that the operating system chooses is used. Default: 50.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  socket.receive.buffer.bytes:
                    description: 'The system''s receive buffer of a connection; -1 is what the system chooses, which grows with the connection. Connections to come have it. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  socket.request.max.bytes:
                    description: 'Largest request that is read. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  socket.send.buffer.bytes:
                    description: 'The system''s send buffer of a connection; -1 is what the system chooses, which grows with the connection. Connections to come have it. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  transaction.max.timeout.ms:
                    description: 'Longest time that a transaction may ask for. Default: 900000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.partition.verification.enable:
                    description: 'Check that a partition belongs to the transaction in which it is written to. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  transaction.state.log.min.isr:
                    description: 'min.insync.replicas of __transaction_state when it is made. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.state.log.num.partitions:
                    description: 'Partitions of __transaction_state when it is made. Default: 50.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.state.log.replication.factor:
                    description: 'Replicas of __transaction_state when it is made. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  transaction.state.log.segment.bytes:
                    description: 'segment.bytes of __transaction_state when it is made. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.two.phase.commit.enable:
                    description: 'Let producers leave it to a coordinator of their own when their transactions end: those have no time limit (KIP-939). Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  transactional.id.expiration.ms:
                    description: 'A transactional id without a transaction for this long is forgotten. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  unclean.leader.election.enable:
                    description: 'The default of unclean.leader.election.enable for topics that do not set it. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  unstable.api.versions.enable:
                    description: 'Offer versions of requests that Apache Kafka may still change: InitProducerId 6, which two-phase commits need. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  unstable.feature.versions.enable:
                    description: 'Offer levels of features that Apache Kafka may still change. Without effect: no feature has such a level here. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              configByBroker:
                additionalProperties:
                  properties:
                    background.threads:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    compression.gzip.level:
                      maximum: 9.0
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    compression.lz4.level:
                      maximum: 17.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    compression.type:
                      enum:
                      - uncompressed
                      - zstd
                      - lz4
                      - snappy
                      - gzip
                      - producer
                      maxLength: 32767
                      type: string
                    compression.zstd.level:
                      maximum: 22.0
                      minimum: -131072.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    connection.failed.authentication.delay.ms:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    connections.max.reauth.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    errors.deadletterqueue.auto.create.topics.enable:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    errors.deadletterqueue.topic.name.prefix:
                      maxLength: 32767
                      type: string
                    follower.replication.throttled.rate:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    group.consumer.assignment.interval.ms:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    group.consumer.assignor.offload.enable:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    group.coordinator.cached.buffer.max.bytes:
                      maximum: 2147483647.0
                      minimum: 524288.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    group.share.assignment.interval.ms:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    group.share.assignor.offload.enable:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    group.streams.assignment.interval.ms:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    group.streams.assignor.offload.enable:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    leader.replication.throttled.rate:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.backoff.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.dedupe.buffer.size:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.delete.retention.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.io.buffer.load.factor:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1.0
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    log.cleaner.io.buffer.size:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.io.max.bytes.per.second:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1.7976931348623157e308
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    log.cleaner.max.compaction.lag.ms:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.min.cleanable.ratio:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1.0
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    log.cleaner.min.compaction.lag.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.threads:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleanup.policy:
                      maxLength: 32767
                      pattern: ^((compact|delete)( *, *(compact|delete))*)?$
                      type: string
                    log.dir.reserved.bytes:
                      maximum: 9.223372036854776e18
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.flush.interval.messages:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.flush.interval.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.index.interval.bytes:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.index.size.max.bytes:
                      maximum: 2147483647.0
                      minimum: 4.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.local.retention.bytes:
                      maximum: 9.223372036854776e18
                      minimum: -2.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.local.retention.ms:
                      maximum: 9.223372036854776e18
                      minimum: -2.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.message.timestamp.after.max.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.message.timestamp.before.max.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.message.timestamp.type:
                      enum:
                      - CreateTime
                      - LogAppendTime
                      maxLength: 32767
                      type: string
                    log.preallocate:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    log.remote.copy.lag.bytes:
                      maximum: 9.223372036854776e18
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.remote.copy.lag.ms:
                      maximum: 9.223372036854776e18
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.remote.storage.enable:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    log.retention.bytes:
                      maximum: 9.223372036854776e18
                      minimum: -9.223372036854776e18
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.retention.ms:
                      maximum: 9.223372036854776e18
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.roll.jitter.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.roll.ms:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.segment.bytes:
                      maximum: 2147483647.0
                      minimum: 1048576.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.segment.delete.delay.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    max.connection.creation.rate:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    max.connections:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    max.connections.per.ip:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    max.decompressed.message.bytes:
                      maximum: 2147483639.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    message.max.bytes:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.backup.interval.ms:
                      maximum: 9.223372036854776e18
                      minimum: 100.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.backup.retention.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.deleted.topics.retention.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.fetch.tail.bytes:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.log.writeback.inflight.bytes:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.login.max.connections:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.login.timeout.ms:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.page.changes:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    milena.page.hosts:
                      maxLength: 32767
                      type: string
                    milena.queued.max.unsent.bytes:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.reassignment.max.bytes.per.second:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.remote.delete.delay.ms:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.remote.segment.ms:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.replica.silence.max.ms:
                      maximum: 9.223372036854776e18
                      minimum: 500.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.request.progress.ms:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.socket.unsent.bytes:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    num.io.threads:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    num.network.threads:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    num.recovery.threads.per.data.dir:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    num.replica.fetchers:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    producer.id.expiration.ms:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.fetch.max.wait.ms:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.list.offsets.request.timeout.ms:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.index.file.cache.total.size.bytes:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.manager.copier.thread.pool.size:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.manager.copy.max.bytes.per.second:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.manager.fetch.max.bytes.per.second:
                      maximum: 9.223372036854776e18
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    replica.alter.log.dirs.io.max.bytes.per.second:
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    sasl.kerberos.min.time.before.relogin:
                      maximum: 9.223372036854776e18
                      minimum: -9.223372036854776e18
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    sasl.kerberos.ticket.renew.jitter:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1.7976931348623157e308
                      minimum: -1.7976931348623157e308
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    sasl.kerberos.ticket.renew.window.factor:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1.7976931348623157e308
                      minimum: -1.7976931348623157e308
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    sasl.server.max.receive.size:
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.coordinator.cached.buffer.max.bytes:
                      maximum: 2147483647.0
                      minimum: 524288.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    transaction.partition.verification.enable:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                  type: object
                description: |-
                  Settings of single brokers, by broker id: they go before those in config. Those that brokers take while they run can
                  be set here, and kafka-configs.sh keeps them here.
                maxProperties: 1000
                type: object
                x-kubernetes-validations:
                - message: 'settings of one broker stand under its id: 0, 1, 2, …'
                  rule: self.all(id, id.matches('^(0|[1-9][0-9]*)$'))
              configByGroup:
                additionalProperties:
                  properties:
                    consumer.assignment.interval.ms:
                      description: 'The group''s partitions are shared out again only so long after the last time. Default: 1000.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    consumer.assignor.offload.enable:
                      description: 'Whether partitions are shared out in a thread of its own. Without effect: assignors always run in a thread of their own. Default: true.'
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    consumer.heartbeat.interval.ms:
                      description: 'How often the group''s members are heard of. Default: 5000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    consumer.session.timeout.ms:
                      description: 'A member of the group that is not heard of for this long is given up. Default: 45000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    errors.deadletterqueue.copy.record.enable:
                      description: 'A dead letter has the key and value of its record, beside the headers that say where that is. Default: false.'
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    errors.deadletterqueue.topic.name:
                      description: 'The share group''s dead-letter topic, for records that are rejected or delivered too often; empty: none.'
                      maxLength: 32767
                      type: string
                    milena.restart.grace.ms:
                      description: 'A consumer that leaves and one that comes within this time change places, and the others are not disturbed: for rolling restarts, with either protocol. 0: as in Kafka. Default: 0.'
                      maximum: 1800000.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.assignment.interval.ms:
                      description: 'Partitions are assigned again only so long after the last time. Default: 1000.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.assignor.offload.enable:
                      description: 'Whether the assignor runs in a thread of its own. Without effect: the coordinator chooses where an assignor runs. Default: true.'
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    share.auto.offset.reset:
                      description: 'Where the group begins in a partition that it has not read yet. Default: latest.'
                      maxLength: 32767
                      pattern: ^(earliest|latest|by_duration:[+]?[Pp][0-9DdTtHhMmSs.,]+)$
                      type: string
                    share.delivery.count.limit:
                      description: 'How often a record is delivered before it is given up. Default: 5.'
                      maximum: 2147483647.0
                      minimum: 2.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.heartbeat.interval.ms:
                      description: 'How often members are heard of. Default: 5000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.isolation.level:
                      description: 'With `read_committed`, records of open and aborted transactions are not delivered. Default: read_uncommitted.'
                      enum:
                      - read_committed
                      - read_uncommitted
                      maxLength: 32767
                      type: string
                    share.partition.max.record.locks:
                      description: 'Most records of one partition that are in flight. Default: 2000.'
                      maximum: 2147483647.0
                      minimum: 100.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.record.lock.duration.ms:
                      description: 'How long a member holds a record before it is delivered again. Default: 30000.'
                      maximum: 2147483647.0
                      minimum: 1000.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.renew.acknowledge.enable:
                      description: 'Let members renew the locks of records that they still work on. Default: true.'
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    share.session.timeout.ms:
                      description: 'A member that is not heard of for this long is given up. Default: 45000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.acceptable.recovery.lag:
                      description: 'How many offsets a task''s state may be behind and count as caught up. Default: 10000.'
                      maximum: 9.223372036854776e18
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.assignment.interval.ms:
                      description: 'Tasks are assigned again only so long after the last time. Default: 1000.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.assignor.name:
                      description: 'The group''s assignor. Default: sticky.'
                      enum:
                      - sticky
                      maxLength: 32767
                      type: string
                    streams.assignor.offload.enable:
                      description: 'Whether the assignor runs in a thread of its own. Without effect: the coordinator chooses where an assignor runs. Default: true.'
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    streams.heartbeat.interval.ms:
                      description: 'How often members are heard of. Default: 5000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.initial.rebalance.delay.ms:
                      description: 'How long a new group waits for more members before its first assignment. Default: 3000.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.num.standby.replicas:
                      description: 'Standby tasks for each task with state. Default: 0.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.num.warmup.replicas:
                      description: 'Most warm-up tasks at a time. Default: 2.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.rack.aware.assignment.tags:
                      description: Keys of the client tags that members are expected to have, for spreading standby tasks.
                      maxLength: 32767
                      type: string
                    streams.session.timeout.ms:
                      description: 'A member that is not heard of for this long is given up. Default: 45000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.task.offset.interval.ms:
                      description: 'How often members report the offsets of their tasks'' state. Default: 60000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                  type: object
                description: 'Settings of single groups of consumers, by group id: they go before those in config. kafka-configs.sh keeps them here.'
                type: object
                x-kubernetes-validations:
                - message: settings of one group stand under its id, which is not empty
                  rule: '!('''' in self)'
              copyOf:
                description: 'As restoreFrom, for a cluster that is thrown away: its topics, and all that it wrote to its own bucket, go with it.'
                properties:
                  excludeTopics:
                    description: Topics that are left out although they are among those.
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  moment:
                    description: 'A time such as 2026-03-01T12:00:00Z; `milena backup list` shows which there are. Default: the latest restore point.'
                    maxLength: 64
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)?(Z|[+-][0-9]{2}:[0-9]{2})$
                    type: string
                  topics:
                    description: 'Names of topics, in which * stands for anything. Left out: all.'
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  url:
                    description: The objectStorage.url of that cluster. Endpoint and credentials are those of this cluster's objectStorage.
                    maxLength: 512
                    pattern: ^((s3|gs|az)://[A-Za-z0-9][A-Za-z0-9/_.=-]*|file:///.+)$
                    type: string
                required:
                - url
                type: object
              image:
                description: 'Image of the brokers. Left out: the one that the operator was installed with.'
                maxLength: 1024
                minLength: 1
                type: string
              listeners:
                description: 'Where and how clients connect. Left out: at port 9092, in plain text, from inside the Kubernetes cluster.'
                items:
                  description: An address of every broker, under which clients connect in one way.
                  properties:
                    authentication:
                      description: 'How clients say who they are. Left out: they are anonymous.'
                      properties:
                        allowPlainText:
                          description: |-
                            plain, serviceaccount, oauth: whether passwords and tokens may be sent without `tls`, where everybody on their way can
                            read them.
                          type: boolean
                        audience:
                          description: |-
                            serviceaccount, oauth: the audience that a token must have. Left out: `milena`; a token of oauth that names none is taken
                            then, too.
                          maxLength: 1024
                          minLength: 1
                          type: string
                        jwksEndpointUri:
                          description: 'oauth: where the issuer''s keys are, where it does not tell.'
                          maxLength: 1024
                          minLength: 1
                          type: string
                        maxSecondsWithoutReauthentication:
                          description: After so many seconds a client has to log in again (connections.max.reauth.ms); with tokens it has to when they end.
                          format: int32
                          minimum: 1.0
                          type: integer
                        principalMappingRules:
                          description: 'tls: rules by which a certificate''s subject becomes the user''s name (ssl.principal.mapping.rules).'
                          maxLength: 8192
                          minLength: 1
                          type: string
                        tlsTrustedCertificates:
                          description: |-
                            oauth: certificates that the issuer's HTTPS endpoint is trusted by. Left out: those that every machine has. tls:
                            authorities of clients, besides the cluster's own.
                          items:
                            description: A certificate in a Secret of the cluster's namespace.
                            properties:
                              certificate:
                                description: Its key with the certificates, in PEM.
                                maxLength: 253
                                minLength: 1
                                type: string
                              secretName:
                                description: Name of the Secret.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - certificate
                            - secretName
                            type: object
                          maxItems: 16
                          type: array
                        type:
                          description: The way.
                          enum:
                          - serviceaccount
                          - oauth
                          - scram-sha-512
                          - scram-sha-256
                          - plain
                          - tls
                          type: string
                        userNameClaim:
                          description: 'oauth: the claim with the user''s name. Left out: `sub`.'
                          maxLength: 256
                          minLength: 1
                          type: string
                        validIssuerUri:
                          description: 'oauth: who issues the tokens. The issuer''s keys are found from there (OpenID Connect Discovery).'
                          maxLength: 1024
                          minLength: 1
                          type: string
                      required:
                      - type
                      type: object
                    configuration:
                      description: Certificates and addresses of its own.
                      properties:
                        bootstrap:
                          description: Where clients begin.
                          properties:
                            alternativeNames:
                              description: Further names and addresses that the brokers' certificate is to have.
                              items:
                                type: string
                              maxItems: 100
                              type: array
                            annotations:
                              additionalProperties:
                                type: string
                              description: Annotations of the Service, by which load balancers are configured.
                              type: object
                            nodePort:
                              description: 'nodeport: the node port of the first connection. Left out: Kubernetes chooses.'
                              format: uint16
                              maximum: 65535.0
                              minimum: 1.0
                              type: integer
                          type: object
                        brokerCertChainAndKey:
                          description: |-
                            The brokers' certificate and key, for example of cert-manager. Left out: one of the cluster's own authority, whose
                            certificate is in the ConfigMap `<cluster>-ca`.
                          properties:
                            certificate:
                              default: tls.crt
                              description: Its key with the certificate and those that lead to the authority, in PEM.
                              maxLength: 253
                              minLength: 1
                              type: string
                            key:
                              default: tls.key
                              description: Its key with the private key, in PEM.
                              maxLength: 253
                              minLength: 1
                              type: string
                            secretName:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - secretName
                          type: object
                        brokers:
                          description: Addresses of single brokers, where the operator cannot find them out.
                          items:
                            description: Where clients reach one broker.
                            properties:
                              advertisedHost:
                                description: The host that clients are told.
                                maxLength: 253
                                minLength: 1
                                type: string
                              advertisedPort:
                                description: The port that clients are told.
                                format: uint16
                                maximum: 65535.0
                                minimum: 1.0
                                type: integer
                              broker:
                                description: Its id.
                                format: int32
                                minimum: 0.0
                                type: integer
                              nodePort:
                                description: 'nodeport: its node port. Left out: Kubernetes chooses.'
                                format: uint16
                                maximum: 65535.0
                                minimum: 1.0
                                type: integer
                            required:
                            - broker
                            type: object
                          maxItems: 1000
                          type: array
                          x-kubernetes-list-map-keys:
                          - broker
                          x-kubernetes-list-type: map
                        externalTrafficPolicy:
                          description: |-
                            nodeport, loadbalancer: with Local brokers see the addresses of clients. A listener of type loadbalancer then has a
                            load balancer for each broker.
                          enum:
                          - Cluster
                          - Local
                          type: string
                        ipFamilies:
                          description: 'Which families, the preferred one first: IPv4, IPv6.'
                          items:
                            pattern: ^IPv[46]$
                            type: string
                          maxItems: 2
                          type: array
                        ipFamilyPolicy:
                          description: Whether its Services have addresses of both families.
                          enum:
                          - SingleStack
                          - PreferDualStack
                          - RequireDualStack
                          type: string
                        loadBalancerClass:
                          description: 'loadbalancer: which controller makes the load balancer, for example service.k8s.aws/nlb.'
                          maxLength: 317
                          minLength: 1
                          type: string
                        loadBalancerSourceRanges:
                          description: 'loadbalancer: addresses from which clients may come, as `203.0.113.0/24`.'
                          items:
                            type: string
                          maxItems: 100
                          type: array
                      type: object
                    name:
                      description: 'Its name: lower-case letters and digits.'
                      maxLength: 11
                      minLength: 1
                      pattern: ^[a-z0-9]+$
                      type: string
                    port:
                      description: The port inside the cluster. Each listener has its own.
                      format: uint16
                      maximum: 65535.0
                      minimum: 1024.0
                      type: integer
                    tls:
                      default: false
                      description: Whether connections are encrypted.
                      type: boolean
                    type:
                      default: internal
                      description: From where clients reach it.
                      enum:
                      - internal
                      - nodeport
                      - loadbalancer
                      type: string
                  required:
                  - name
                  - port
                  type: object
                maxItems: 16
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
                x-kubernetes-validations:
                - message: each listener has a port of its own
                  rule: self.all(one, self.exists_one(other, other.port == one.port))
                - message: 'ports 9091 and 9404 are taken: brokers speak there with each other and with Kubernetes'
                  rule: self.all(one, one.port != 9091 && one.port != 9404)
                - message: 'authentication by plain, serviceaccount, oauth and tls needs tls: true: passwords and tokens would be sent readably. For the first three allowPlainText: true takes that into account'
                  rule: self.all(one, !has(one.authentication) || one.authentication.type.startsWith('scram-') || (has(one.tls) && one.tls) || (one.authentication.type != 'tls' && has(one.authentication.allowPlainText) && one.authentication.allowPlainText))
                - message: 'authentication by oauth needs validIssuerUri or jwksEndpointUri: whose tokens are to be taken'
                  rule: self.all(one, !has(one.authentication) || one.authentication.type != 'oauth' || has(one.authentication.validIssuerUri) || has(one.authentication.jwksEndpointUri))
                - message: validIssuerUri begins with https://
                  rule: self.all(one, !has(one.authentication) || !has(one.authentication.validIssuerUri) || has(one.authentication.jwksEndpointUri) || one.authentication.validIssuerUri.startsWith('https://'))
                - message: 'brokerCertChainAndKey needs tls: true'
                  rule: self.all(one, !has(one.configuration) || !has(one.configuration.brokerCertChainAndKey) || (has(one.tls) && one.tls))
                - message: 'a listener cannot be named bootstrap: a Service has that name'
                  rule: self.all(one, one.name != 'bootstrap')
              namespaces:
                description: 'Other namespaces that may have KafkaTopics and KafkaUsers of this cluster. Left out: none.'
                properties:
                  rights:
                    default: Own
                    description: Which rights and quotas those namespaces can give to their users.
                    enum:
                    - Own
                    - Any
                    type: string
                  selector:
                    description: |-
                      Labels of those namespaces; {} is all. Where a namespace is no longer among them, its topics stay and its users lose their
                      passwords and rights.
                    properties:
                      matchExpressions:
                        description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                        items:
                          description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                          properties:
                            key:
                              description: key is the label key that the selector applies to.
                              type: string
                            operator:
                              description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                              type: string
                            values:
                              description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                              items:
                                type: string
                              type: array
                          required:
                          - key
                          - operator
                          type: object
                        type: array
                      matchLabels:
                        additionalProperties:
                          type: string
                        description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                        type: object
                    type: object
                required:
                - selector
                type: object
                x-kubernetes-map-type: atomic
              objectStorage:
                description: The bucket for topics with remote.storage.enable, from which the cluster can be made anew. Brokers restart for a change.
                properties:
                  credentialsSecret:
                    description: 'A Secret with keys such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Left out: brokers use their pod''s identity.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  endpoint:
                    description: 'The server, where it is not the cloud''s own: http://minio.storage:9000. For Azure: https://ACCOUNT.blob.core.windows.net.'
                    maxLength: 512
                    pattern: ^https?://[^ @?]+$
                    type: string
                  region:
                    description: 'The region of an S3 bucket. Left out: that of the pod''s identity, else us-east-1.'
                    maxLength: 64
                    pattern: ^[A-Za-z0-9_-]+$
                    type: string
                  serviceAccountAnnotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the brokers' ServiceAccount that give it an identity, such as eks.amazonaws.com/role-arn.
                    type: object
                  url:
                    description: s3://bucket/prefix, gs://bucket/prefix or az://container/prefix. No other cluster may write there.
                    maxLength: 512
                    pattern: ^((s3|gs|az)://[A-Za-z0-9][A-Za-z0-9/_.=-]*|file:///.+)$
                    type: string
                required:
                - url
                type: object
              pod:
                description: Where the brokers' pods run and what they carry.
                properties:
                  affinity:
                    description: 'Affinity of the pods. Left out: brokers keep apart from each other by node where they can.'
                    properties:
                      nodeAffinity:
                        description: Describes node affinity scheduling rules for the pod.
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                            items:
                              description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                              properties:
                                preference:
                                  description: A node selector term, associated with the corresponding weight.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                            properties:
                              nodeSelectorTerms:
                                description: Required. A list of node selector terms. The terms are ORed.
                                items:
                                  description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and subtracting "weight" from the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations to add to the pods. Those that the operator sets win.
                    type: object
                  containerSecurityContext:
                    description: The securityContext of the broker's container, laid over the operator's.
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  env:
                    description: Further environment variables of the broker, as in a container's env.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  imagePullSecrets:
                    description: Secrets with which the image is pulled.
                    items:
                      description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                      properties:
                        name:
                          description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  initContainers:
                    description: Containers that run before the broker; with restartPolicy Always, also beside it and after it.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels to add to the pods. Those that the operator sets win.
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a node must have.
                    type: object
                  priorityClassName:
                    description: Priority class of the pods.
                    maxLength: 253
                    minLength: 1
                    type: string
                  securityContext:
                    description: The pod's securityContext, laid over the operator's. `{}` leaves user and groups to the platform.
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  sidecars:
                    description: Containers that run beside the broker.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  tolerations:
                    description: Taints of nodes that the pods tolerate.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    type: array
                  topologySpreadConstraints:
                    description: 'How the pods spread over the cluster. Left out: evenly over zones where there are zones.'
                    items:
                      description: TopologySpreadConstraint specifies how to spread matching pods among the given topology.
                      properties:
                        labelSelector:
                          description: LabelSelector is used to find matching pods. Pods that match this label selector are counted to determine the number of pods in their corresponding topology domain.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                        matchLabelKeys:
                          description: |-
                            MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                            This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                          items:
                            type: string
                          type: array
                        maxSkew:
                          description: 'MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It''s a required field. Default value is 1 and 0 is not allowed.'
                          format: int32
                          type: integer
                        minDomains:
                          description: |-
                            MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                            For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                          format: int32
                          type: integer
                        nodeAffinityPolicy:
                          description: |-
                            NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                            If this value is nil, the behavior is equivalent to the Honor policy.
                          type: string
                        nodeTaintsPolicy:
                          description: |-
                            NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                            If this value is nil, the behavior is equivalent to the Ignore policy.
                          type: string
                        topologyKey:
                          description: TopologyKey is the key of node labels. Nodes that have a label with this key and identical values are considered to be in the same topology. We consider each <key, value> as a "bucket", and try to put balanced number of pods into each bucket. We define a domain as a particular instance of a topology. Also, we define an eligible domain as a domain whose nodes meet the requirements of nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each Node is a domain of that topology. And, if TopologyKey is "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                          type: string
                        whenUnsatisfiable:
                          description: |-
                            WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                              but giving higher precedence to topologies that would help reduce the
                              skew.
                            A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                          type: string
                      required:
                      - maxSkew
                      - topologyKey
                      - whenUnsatisfiable
                      type: object
                    type: array
                  volumeMounts:
                    description: Where the broker's container has them, as in a container's volumeMounts.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  volumes:
                    description: Further volumes, as in a pod's volumes.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
              pools:
                description: Further brokers, with machines or volumes of their own. A pool that is taken out goes once its partitions have left.
                items:
                  description: Brokers that are alike, in a StatefulSet of their own.
                  properties:
                    brokers:
                      description: How many brokers it has. Scaling down takes the highest ids away, after their partitions have left.
                      format: int32
                      maximum: 1000.0
                      minimum: 0.0
                      type: integer
                    firstId:
                      description: 'The id of its first broker; the others follow. Leave room for the pools before it to grow: 100, 200, …'
                      format: int32
                      maximum: 999.0
                      minimum: 0.0
                      type: integer
                    name:
                      description: Its name. Its pods are named <cluster>-<pool>-<broker id>.
                      maxLength: 32
                      minLength: 1
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    pod:
                      description: Where its pods run and what they carry. Each field that is left out is as in spec.pod.
                      properties:
                        affinity:
                          description: 'Affinity of the pods. Left out: brokers keep apart from each other by node where they can.'
                          properties:
                            nodeAffinity:
                              description: Describes node affinity scheduling rules for the pod.
                              properties:
                                preferredDuringSchedulingIgnoredDuringExecution:
                                  description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                                  items:
                                    description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                                    properties:
                                      preference:
                                        description: A node selector term, associated with the corresponding weight.
                                        properties:
                                          matchExpressions:
                                            description: A list of node selector requirements by node's labels.
                                            items:
                                              description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: The label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                                  type: string
                                                values:
                                                  description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchFields:
                                            description: A list of node selector requirements by node's fields.
                                            items:
                                              description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: The label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                                  type: string
                                                values:
                                                  description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                        type: object
                                      weight:
                                        description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                                        format: int32
                                        type: integer
                                    required:
                                    - preference
                                    - weight
                                    type: object
                                  type: array
                                requiredDuringSchedulingIgnoredDuringExecution:
                                  description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                                  properties:
                                    nodeSelectorTerms:
                                      description: Required. A list of node selector terms. The terms are ORed.
                                      items:
                                        description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                                        properties:
                                          matchExpressions:
                                            description: A list of node selector requirements by node's labels.
                                            items:
                                              description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: The label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                                  type: string
                                                values:
                                                  description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchFields:
                                            description: A list of node selector requirements by node's fields.
                                            items:
                                              description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: The label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                                  type: string
                                                values:
                                                  description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                        type: object
                                      type: array
                                  required:
                                  - nodeSelectorTerms
                                  type: object
                              type: object
                            podAffinity:
                              description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                              properties:
                                preferredDuringSchedulingIgnoredDuringExecution:
                                  description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                                  items:
                                    description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                                    properties:
                                      podAffinityTerm:
                                        description: Required. A pod affinity term, associated with the corresponding weight.
                                        properties:
                                          labelSelector:
                                            description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                            properties:
                                              matchExpressions:
                                                description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                                items:
                                                  description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                                  properties:
                                                    key:
                                                      description: key is the label key that the selector applies to.
                                                      type: string
                                                    operator:
                                                      description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                      type: string
                                                    values:
                                                      description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                                type: object
                                            type: object
                                          matchLabelKeys:
                                            description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                            items:
                                              type: string
                                            type: array
                                          mismatchLabelKeys:
                                            description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                            items:
                                              type: string
                                            type: array
                                          namespaceSelector:
                                            description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                            properties:
                                              matchExpressions:
                                                description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                                items:
                                                  description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                                  properties:
                                                    key:
                                                      description: key is the label key that the selector applies to.
                                                      type: string
                                                    operator:
                                                      description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                      type: string
                                                    values:
                                                      description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                                type: object
                                            type: object
                                          namespaces:
                                            description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                            items:
                                              type: string
                                            type: array
                                          topologyKey:
                                            description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                            type: string
                                        required:
                                        - topologyKey
                                        type: object
                                      weight:
                                        description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                        format: int32
                                        type: integer
                                    required:
                                    - podAffinityTerm
                                    - weight
                                    type: object
                                  type: array
                                requiredDuringSchedulingIgnoredDuringExecution:
                                  description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                                  items:
                                    description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                                    properties:
                                      labelSelector:
                                        description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      matchLabelKeys:
                                        description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      mismatchLabelKeys:
                                        description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      namespaceSelector:
                                        description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      namespaces:
                                        description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                        items:
                                          type: string
                                        type: array
                                      topologyKey:
                                        description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                        type: string
                                    required:
                                    - topologyKey
                                    type: object
                                  type: array
                              type: object
                            podAntiAffinity:
                              description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                              properties:
                                preferredDuringSchedulingIgnoredDuringExecution:
                                  description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and subtracting "weight" from the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                                  items:
                                    description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                                    properties:
                                      podAffinityTerm:
                                        description: Required. A pod affinity term, associated with the corresponding weight.
                                        properties:
                                          labelSelector:
                                            description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                            properties:
                                              matchExpressions:
                                                description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                                items:
                                                  description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                                  properties:
                                                    key:
                                                      description: key is the label key that the selector applies to.
                                                      type: string
                                                    operator:
                                                      description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                      type: string
                                                    values:
                                                      description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                                type: object
                                            type: object
                                          matchLabelKeys:
                                            description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                            items:
                                              type: string
                                            type: array
                                          mismatchLabelKeys:
                                            description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                            items:
                                              type: string
                                            type: array
                                          namespaceSelector:
                                            description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                            properties:
                                              matchExpressions:
                                                description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                                items:
                                                  description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                                  properties:
                                                    key:
                                                      description: key is the label key that the selector applies to.
                                                      type: string
                                                    operator:
                                                      description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                      type: string
                                                    values:
                                                      description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                                type: object
                                            type: object
                                          namespaces:
                                            description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                            items:
                                              type: string
                                            type: array
                                          topologyKey:
                                            description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                            type: string
                                        required:
                                        - topologyKey
                                        type: object
                                      weight:
                                        description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                        format: int32
                                        type: integer
                                    required:
                                    - podAffinityTerm
                                    - weight
                                    type: object
                                  type: array
                                requiredDuringSchedulingIgnoredDuringExecution:
                                  description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                                  items:
                                    description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                                    properties:
                                      labelSelector:
                                        description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      matchLabelKeys:
                                        description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      mismatchLabelKeys:
                                        description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                        items:
                                          type: string
                                        type: array
                                      namespaceSelector:
                                        description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                        properties:
                                          matchExpressions:
                                            description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                            items:
                                              description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                              properties:
                                                key:
                                                  description: key is the label key that the selector applies to.
                                                  type: string
                                                operator:
                                                  description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                  type: string
                                                values:
                                                  description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                            type: object
                                        type: object
                                      namespaces:
                                        description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                        items:
                                          type: string
                                        type: array
                                      topologyKey:
                                        description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                        type: string
                                    required:
                                    - topologyKey
                                    type: object
                                  type: array
                              type: object
                          type: object
                        annotations:
                          additionalProperties:
                            type: string
                          description: Annotations to add to the pods. Those that the operator sets win.
                          type: object
                        containerSecurityContext:
                          description: The securityContext of the broker's container, laid over the operator's.
                          type: object
                          x-kubernetes-map-type: atomic
                          x-kubernetes-preserve-unknown-fields: true
                        env:
                          description: Further environment variables of the broker, as in a container's env.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        imagePullSecrets:
                          description: Secrets with which the image is pulled.
                          items:
                            description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                            properties:
                              name:
                                description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                                type: string
                            required:
                            - name
                            type: object
                          type: array
                        initContainers:
                          description: Containers that run before the broker; with restartPolicy Always, also beside it and after it.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        labels:
                          additionalProperties:
                            type: string
                          description: Labels to add to the pods. Those that the operator sets win.
                          type: object
                        nodeSelector:
                          additionalProperties:
                            type: string
                          description: Labels that a node must have.
                          type: object
                        priorityClassName:
                          description: Priority class of the pods.
                          maxLength: 253
                          minLength: 1
                          type: string
                        securityContext:
                          description: The pod's securityContext, laid over the operator's. `{}` leaves user and groups to the platform.
                          type: object
                          x-kubernetes-map-type: atomic
                          x-kubernetes-preserve-unknown-fields: true
                        sidecars:
                          description: Containers that run beside the broker.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        tolerations:
                          description: Taints of nodes that the pods tolerate.
                          items:
                            description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                            properties:
                              effect:
                                description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                                type: string
                              key:
                                description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                                type: string
                              operator:
                                description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                                type: string
                              tolerationSeconds:
                                description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                                format: int64
                                type: integer
                              value:
                                description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                                type: string
                            type: object
                          type: array
                        topologySpreadConstraints:
                          description: 'How the pods spread over the cluster. Left out: evenly over zones where there are zones.'
                          items:
                            description: TopologySpreadConstraint specifies how to spread matching pods among the given topology.
                            properties:
                              labelSelector:
                                description: LabelSelector is used to find matching pods. Pods that match this label selector are counted to determine the number of pods in their corresponding topology domain.
                                properties:
                                  matchExpressions:
                                    description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                    items:
                                      description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                      properties:
                                        key:
                                          description: key is the label key that the selector applies to.
                                          type: string
                                        operator:
                                          description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                          type: string
                                        values:
                                          description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                          items:
                                            type: string
                                          type: array
                                      required:
                                      - key
                                      - operator
                                      type: object
                                    type: array
                                  matchLabels:
                                    additionalProperties:
                                      type: string
                                    description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                    type: object
                                type: object
                              matchLabelKeys:
                                description: |-
                                  MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                                  This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                                items:
                                  type: string
                                type: array
                              maxSkew:
                                description: 'MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It''s a required field. Default value is 1 and 0 is not allowed.'
                                format: int32
                                type: integer
                              minDomains:
                                description: |-
                                  MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                                  For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                                format: int32
                                type: integer
                              nodeAffinityPolicy:
                                description: |-
                                  NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                                  If this value is nil, the behavior is equivalent to the Honor policy.
                                type: string
                              nodeTaintsPolicy:
                                description: |-
                                  NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                                  If this value is nil, the behavior is equivalent to the Ignore policy.
                                type: string
                              topologyKey:
                                description: TopologyKey is the key of node labels. Nodes that have a label with this key and identical values are considered to be in the same topology. We consider each <key, value> as a "bucket", and try to put balanced number of pods into each bucket. We define a domain as a particular instance of a topology. Also, we define an eligible domain as a domain whose nodes meet the requirements of nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each Node is a domain of that topology. And, if TopologyKey is "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                                type: string
                              whenUnsatisfiable:
                                description: |-
                                  WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                                    but giving higher precedence to topologies that would help reduce the
                                    skew.
                                  A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                                type: string
                            required:
                            - maxSkew
                            - topologyKey
                            - whenUnsatisfiable
                            type: object
                          type: array
                        volumeMounts:
                          description: Where the broker's container has them, as in a container's volumeMounts.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        volumes:
                          description: Further volumes, as in a pod's volumes.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                      type: object
                    resources:
                      description: 'CPU and memory of each. Left out: as spec.resources.'
                      properties:
                        claims:
                          description: |-
                            Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                            This field depends on the DynamicResourceAllocation feature gate.

                            This field is immutable. It can only be set for containers.
                          items:
                            description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                            properties:
                              name:
                                description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                                type: string
                              request:
                                description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                                type: string
                            required:
                            - name
                            type: object
                          type: array
                        limits:
                          additionalProperties:
                            description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                            x-kubernetes-int-or-string: true
                          description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                          type: object
                        requests:
                          additionalProperties:
                            description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                            x-kubernetes-int-or-string: true
                          description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                          type: object
                      type: object
                    storage:
                      description: 'The volumes of each. Left out: as spec.storage.'
                      properties:
                        deleteWithCluster:
                          default: false
                          description: Whether the volumes go when the KafkaCluster is deleted. By default they stay, with all records.
                          type: boolean
                        size:
                          description: Size of each volume, for example 10Gi. Volumes grow where the storage class allows it, and never shrink.
                          x-kubernetes-int-or-string: true
                        storageClassName:
                          description: |-
                            Storage class of the volumes. Left out: the default class of the Kubernetes cluster. Another one
                            holds for new volumes, and for those that the annotation milena.dev/replace-brokers replaces.
                          maxLength: 253
                          minLength: 1
                          type: string
                        volumes:
                          default: 1
                          description: |-
                            How many volumes each broker has, with a log directory on each (Kafka's log.dirs). More can be added, for which
                            the brokers restart one by one; none can be taken away.
                          format: int32
                          maximum: 16.0
                          minimum: 1.0
                          type: integer
                      required:
                      - size
                      type: object
                  required:
                  - brokers
                  - firstId
                  - name
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
                x-kubernetes-validations:
                - message: 'broker ids end at 999: firstId and brokers of a pool are 1000 at most together'
                  rule: self.all(one, one.firstId + one.brokers <= 1000)
                - message: 'two pools have the same broker id: each takes as many ids from its firstId on as it has brokers'
                  rule: self.all(one, self.all(other, one.name == other.name || one.brokers == 0 || other.brokers == 0 || one.firstId + one.brokers <= other.firstId || other.firstId + other.brokers <= one.firstId))
              quotas:
                description: How much clients may use who have no quotas of their own.
                properties:
                  clients:
                    additionalProperties:
                      description: How much may be used. What is left out is not limited.
                      properties:
                        consumerByteRate:
                          description: Bytes a second that may be read from each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        controllerMutationRate:
                          description: Partitions a second that may be made or deleted.
                          format: double
                          minimum: 0.0
                          type: number
                        producerByteRate:
                          description: Bytes a second that may be written to each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        requestPercentage:
                          description: Share of a broker's time, in percent of one thread.
                          format: double
                          minimum: 0.0
                          type: number
                      type: object
                    description: For clients, by client id; `<default>` for those that are not named.
                    type: object
                  clientsOfUsers:
                    additionalProperties:
                      description: How much may be used. What is left out is not limited.
                      properties:
                        consumerByteRate:
                          description: Bytes a second that may be read from each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        controllerMutationRate:
                          description: Partitions a second that may be made or deleted.
                          format: double
                          minimum: 0.0
                          type: number
                        producerByteRate:
                          description: Bytes a second that may be written to each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        requestPercentage:
                          description: Share of a broker's time, in percent of one thread.
                          format: double
                          minimum: 0.0
                          type: number
                      type: object
                    description: For clients of each user without quotas of their own, by client id; `<default>` for those that are not named.
                    type: object
                  users:
                    description: For each user without quotas of their own.
                    properties:
                      consumerByteRate:
                        description: Bytes a second that may be read from each broker.
                        format: int64
                        minimum: 1.0
                        type: integer
                      controllerMutationRate:
                        description: Partitions a second that may be made or deleted.
                        format: double
                        minimum: 0.0
                        type: number
                      producerByteRate:
                        description: Bytes a second that may be written to each broker.
                        format: int64
                        minimum: 1.0
                        type: integer
                      requestPercentage:
                        description: Share of a broker's time, in percent of one thread.
                        format: double
                        minimum: 0.0
                        type: number
                    type: object
                type: object
              resources:
                description: 'CPU and memory of each broker''s container. Left out: it requests 100m and 128Mi, and has no limits.'
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This field depends on the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                  requests:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                type: object
              restoreFrom:
                description: A new cluster begins with the topics, settings, rights, offsets and records in another cluster's bucket.
                properties:
                  excludeTopics:
                    description: Topics that are left out although they are among those.
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  moment:
                    description: 'A time such as 2026-03-01T12:00:00Z; `milena backup list` shows which there are. Default: the latest restore point.'
                    maxLength: 64
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)?(Z|[+-][0-9]{2}:[0-9]{2})$
                    type: string
                  topics:
                    description: 'Names of topics, in which * stands for anything. Left out: all.'
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  url:
                    description: The objectStorage.url of that cluster. Endpoint and credentials are those of this cluster's objectStorage.
                    maxLength: 512
                    pattern: ^((s3|gs|az)://[A-Za-z0-9][A-Za-z0-9/_.=-]*|file:///.+)$
                    type: string
                required:
                - url
                type: object
              schemaRegistry:
                description: With {} brokers serve a schema registry at the Service <name>-bootstrap. A change restarts them one by one.
                properties:
                  listener:
                    description: 'The listener whose encryption and login alone the registry takes. Left out: those of any listener.'
                    maxLength: 11
                    minLength: 1
                    type: string
                  port:
                    default: 8081
                    description: Its port.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    type: integer
                type: object
                x-kubernetes-map-type: atomic
              storage:
                description: The volumes of each broker.
                properties:
                  deleteWithCluster:
                    default: false
                    description: Whether the volumes go when the KafkaCluster is deleted. By default they stay, with all records.
                    type: boolean
                  size:
                    description: Size of each volume, for example 10Gi. Volumes grow where the storage class allows it, and never shrink.
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: must be a size above 0, for example 10Gi
                      rule: isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))
                  storageClassName:
                    description: |-
                      Storage class of the volumes. Left out: the default class of the Kubernetes cluster. Another one
                      holds for new volumes, and for those that the annotation milena.dev/replace-brokers replaces.
                    maxLength: 253
                    minLength: 1
                    type: string
                  volumes:
                    default: 1
                    description: |-
                      How many volumes each broker has, with a log directory on each (Kafka's log.dirs). More can be added, for which
                      the brokers restart one by one; none can be taken away.
                    format: int32
                    maximum: 16.0
                    minimum: 1.0
                    type: integer
                required:
                - size
                type: object
              upgrade:
                description: 'When brokers take a new image. Left out: at once.'
                properties:
                  maxClusters:
                    default: 1
                    description: How many of the operator's clusters may take a new image at a time, this one included.
                    format: uint32
                    minimum: 1.0
                    type: integer
                  syncTimeoutSeconds:
                    default: 600
                    description: The first broker goes back to the former image where it is not in sync after so many seconds.
                    format: uint32
                    minimum: 1.0
                    type: integer
                  timeZone:
                    description: 'The time zone of those hours, for example Europe/Berlin. Left out: UTC.'
                    maxLength: 64
                    minLength: 1
                    type: string
                  windows:
                    description: 'The hours in which brokers restart for a new image. Left out: any.'
                    items:
                      description: Hours of some days of the week.
                      properties:
                        days:
                          description: 'The days on which it begins: Mon, Tuesday, … Left out: every day.'
                          items:
                            pattern: ^(?i)(mon(day)?|tue(sday)?|wed(nesday)?|thu(rsday)?|fri(day)?|sat(urday)?|sun(day)?)$
                            type: string
                          maxItems: 7
                          type: array
                        from:
                          description: When it begins, for example "22:00".
                          pattern: ^([01]?[0-9]|2[0-3]):[0-5][0-9]$
                          type: string
                        to:
                          description: When it ends; on the next day where that is not later than `from`.
                          pattern: ^(([01]?[0-9]|2[0-3]):[0-5][0-9]|24:00)$
                          type: string
                      required:
                      - from
                      - to
                      type: object
                    maxItems: 32
                    type: array
                type: object
                x-kubernetes-map-type: atomic
              zones:
                description: 'How traffic is kept within zones. Left out: consumers read in their own zone, which nodes'' pod ranges say.'
                properties:
                  fromNodes:
                    default: true
                    description: Addresses and pod ranges of nodes say which zone a client is in.
                    type: boolean
                  leadNearProducers:
                    default: false
                    description: A partition is led in the zone that most of its records come from.
                    type: boolean
                  ranges:
                    additionalProperties:
                      items:
                        format: cidr
                        maxLength: 64
                        type: string
                      maxItems: 1024
                      type: array
                    description: 'Addresses of clients by zone, as in eu-west-1a: [10.0.0.0/19]. They go before those of nodes.'
                    maxProperties: 64
                    type: object
                  readNearby:
                    default: true
                    description: 'Consumers read from a replica in their own zone. false: replica.selector.class alone says where they read.'
                    type: boolean
                type: object
                x-kubernetes-map-type: atomic
              zookeeper:
                description: |-
                  Old tools that look for Kafka in ZooKeeper (`--zookeeper`) are answered at the Service <name>-zookeeper. Left out: they
                  are not. Switching it on or off restarts the brokers one by one.
                properties:
                  allowAnonymous:
                    description: |-
                      Whether these tools, which cannot log in, are answered although a listener asks its clients for a login. Left out: they
                      are not.
                    type: boolean
                  port:
                    default: 2181
                    description: The port of the Service.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                type: object
                x-kubernetes-map-type: atomic
            required:
            - storage
            type: object
            x-kubernetes-validations:
            - message: 'a pool begins below spec.brokers, which takes the ids from 0 on: give it a higher firstId, or set spec.brokers to 0'
              rule: '!has(self.pools) || self.pools.all(one, one.brokers == 0 || one.firstId >= self.brokers)'
            - message: 'spec.zookeeper and spec.authorization exclude each other: tools that ask ZooKeeper do not say who they are; use tools with --bootstrap-server'
              rule: '!has(self.zookeeper) || !has(self.authorization)'
            - message: beside spec.zookeeper no listener can be named zookeeper or have port 2181
              rule: '!has(self.zookeeper) || !has(self.listeners) || self.listeners.all(one, one.name != ''zookeeper'' && one.port != 2181)'
            - message: 'spec.schemaRegistry needs a port of its own: not that of a listener, nor 2181, 9091, 9092 or 9404'
              rule: '!has(self.schemaRegistry) || !(self.schemaRegistry.port in [2181, 9091, 9092, 9404]) && (!has(self.listeners) || self.listeners.all(one, one.port != self.schemaRegistry.port))'
            - message: spec.schemaRegistry.listener must be the name of one of spec.listeners
              rule: '!has(self.schemaRegistry) || !has(self.schemaRegistry.listener) || has(self.listeners) && self.listeners.exists(one, one.name == self.schemaRegistry.listener)'
            - message: 'spec.restoreFrom and spec.copyOf exclude each other: the first is for a cluster that stays'
              rule: '!has(self.restoreFrom) || !has(self.copyOf)'
            - message: 'spec.restoreFrom needs spec.objectStorage with another url: a restored cluster writes to a prefix of its own'
              rule: '!has(self.restoreFrom) || has(self.objectStorage) && self.objectStorage.url != self.restoreFrom.url'
            - message: 'spec.copyOf needs spec.objectStorage with another url: a copy writes to a prefix of its own'
              rule: '!has(self.copyOf) || has(self.objectStorage) && self.objectStorage.url != self.copyOf.url'
            - message: 'spec.copyOf needs storage.deleteWithCluster: true: its volumes are of no use once its objects are gone'
              rule: '!has(self.copyOf) || self.storage.deleteWithCluster'
          status:
            description: What the operator sees of a cluster.
            properties:
              brokers:
                default: 0
                description: Brokers that have a pod.
                format: int32
                type: integer
              bytesToMove:
                default: 0
                description: Bytes that replicas which are being added still lack, as leaders tell it; written every few seconds.
                format: int64
                type: integer
              carriedOut:
                additionalProperties:
                  items:
                    type: string
                  type: array
                description: |-
                  Requests that were carried out, by the annotation that asked for them. One that stands there still, or again, asks for
                  nothing new; with `#` and anything behind it, it does.
                type: object
              clusterId:
                description: The cluster id as Kafka clients see it.
                type: string
              conditions:
                description: Conditions; the one of type Ready says whether the cluster serves, and if not what to do.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              image:
                description: The image that all brokers run, or ran before an upgrade began; the condition Upgraded tells of that.
                type: string
              listeners:
                description: Where clients connect.
                items:
                  description: One address of the cluster.
                  properties:
                    bootstrapServers:
                      description: What clients take as bootstrap.servers.
                      type: string
                    certificates:
                      description: Certificates that clients trust the brokers by, in PEM, where connections are encrypted.
                      items:
                        type: string
                      type: array
                    name:
                      description: Name of the listener.
                      type: string
                    tokenEndpoint:
                      description: What clients of librdkafka take as sasl.oauthbearer.token.endpoint.url, where they log in with a token.
                      type: string
                  required:
                  - bootstrapServers
                  - name
                  type: object
                type: array
              missingTopics:
                description: |-
                  Topics whose KafkaTopic was found missing without its deletion having been seen. Their data is kept for
                  a day.
                items:
                  description: |-
                    A topic that has data but no KafkaTopic.

                    To adopt it, create a KafkaTopic with the annotation `milena.dev/topic-id: <topicId>`; to drop it, add its id
                    to the annotation `milena.dev/drop-topics` of the KafkaCluster.
                  properties:
                    keepUntil:
                      description: When its data goes if no KafkaTopic adopts it.
                      format: date-time
                      type: string
                    partitions:
                      description: How many of its partitions are known.
                      format: int32
                      type: integer
                    since:
                      description: When it was found missing.
                      format: date-time
                      type: string
                    topicId:
                      description: The topic's id.
                      type: string
                  required:
                  - keepUntil
                  - partitions
                  - since
                  - topicId
                  type: object
                type: array
              observedGeneration:
                description: The generation of the spec that this status speaks of.
                format: int64
                type: integer
              offlinePartitions:
                default: 0
                description: 'Partitions without a leader: clients can neither produce to them nor consume from them.'
                format: int32
                type: integer
              partitions:
                default: 0
                description: Partitions of those topics.
                format: int32
                type: integer
              partitionsMoved:
                default: 0
                description: Partitions that have moved since moves began; 0 once nothing is left to move.
                format: int32
                type: integer
              readyBrokers:
                default: 0
                description: Brokers that serve clients.
                format: int32
                type: integer
              reassigningPartitions:
                default: 0
                description: Partitions that move between brokers.
                format: int32
                type: integer
              replacing:
                description: The broker whose disks are being replaced.
                properties:
                  broker:
                    description: Its id.
                    format: int32
                    type: integer
                  claims:
                    default: []
                    description: Uids of the PersistentVolumeClaims that go.
                    items:
                      type: string
                    type: array
                  generation:
                    default: ''
                    description: Generation of its data directory before; empty where that was not known.
                    type: string
                  lostNode:
                    description: The node that is gone with those volumes; left out where the annotation asks for it.
                    type: string
                required:
                - broker
                type: object
              replicasToMove:
                default: 0
                description: |-
                  Replicas that are still to move, beyond those partitions: off brokers that are to have none, and to brokers that
                  have joined. A few move at a time.
                format: int32
                type: integer
              schemaRegistryUrl:
                description: What clients take as schema.registry.url, where spec.schemaRegistry is set.
                type: string
              selector:
                description: Label selector of the brokers' pods, for the scale subresource.
                type: string
              settledBrokers:
                description: |-
                  Brokers that have had their share of partitions. One that is not among them joins: it takes its
                  share by itself, and then belongs here.
                items:
                  format: int32
                  type: integer
                type: array
              topics:
                default: 0
                description: Topics of this cluster.
                format: int32
                type: integer
              underReplicatedPartitions:
                default: 0
                description: Partitions of which some replica is not in sync. They serve, but the loss of another broker may cost more.
                format: int32
                type: integer
              version:
                description: Version of Milena that every broker runs; left out while it differs between them.
                type: string
            type: object
        required:
        - spec
        title: KafkaCluster
        type: object
        x-kubernetes-validations:
        - message: 'the name of a KafkaCluster has at most 48 characters: lower-case letters, digits and "-", beginning with a letter'
          rule: size(self.metadata.name) <= 48 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'the name of a KafkaCluster must not end with -bootstrap: Services are named so'
          rule: '!self.metadata.name.endsWith(''-bootstrap'')'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.brokers
        statusReplicasPath: .status.brokers
      status: {}
