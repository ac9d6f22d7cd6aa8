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
    - mkc
    singular: kafkacluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Brokers that have a pod
      jsonPath: .status.brokers
      name: Brokers
      type: integer
    - description: Whether the cluster is serving clients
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
    - description: Partitions with an out-of-sync replica
      jsonPath: .status.underReplicatedPartitions
      name: Under-Replicated
      type: integer
    - description: Reason of the most important condition that is false
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    - description: Image that all brokers run, or ran before the current upgrade
      jsonPath: .status.image
      name: Image
      type: string
    - description: Progress of the image upgrade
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
            description: The desired state of a Kafka cluster.
            properties:
              authorization:
                description: Enables authorization. If omitted, every client is allowed every operation.
                properties:
                  superUsers:
                    description: |-
                      Users who are allowed every operation, such as `alice`, `CN=alice` or
                      `system:serviceaccount:shop:admin`.
                    items:
                      type: string
                    type: array
                  type:
                    default: simple
                    description: Authorization type.
                    enum:
                    - simple
                    type: string
                type: object
                x-kubernetes-map-type: atomic
              balance:
                description: |-
                  Moves leaders and replicas when disk usage or traffic stays uneven between brokers. Enabled by
                  default.
                properties:
                  afterSeconds:
                    default: 900
                    description: How long an imbalance must last before partitions move, in seconds.
                    format: int32
                    maximum: 604800.0
                    minimum: 10.0
                    type: integer
                  diskFloorPercent:
                    default: 30
                    description: Disk usage, in percent, below which no replica is moved off a broker to free space.
                    format: int32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                  diskTolerancePercent:
                    default: 15
                    description: |-
                      Tolerated disk usage above that of the emptiest broker, in percentage points. 100 disables balancing
                      by disk usage.
                    format: int32
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                  enabled:
                    default: true
                    description: Whether partitions are moved to balance load.
                    type: boolean
                  movesAtATime:
                    default: 3
                    description: Maximum number of partitions that move concurrently.
                    format: int32
                    maximum: 32.0
                    minimum: 1.0
                    type: integer
                  trafficFloorBytesPerSecond:
                    default: 1048576
                    description: |-
                      Traffic difference between brokers below which nothing moves, in bytes per second, produced and
                      consumed combined.
                    format: int64
                    minimum: 1.0
                    type: integer
                  trafficTolerancePercent:
                    default: 30
                    description: |-
                      Tolerated traffic difference between the least busy broker and another broker, in percent of the
                      busier broker's traffic. 100 disables balancing by traffic.
                    format: int32
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                type: object
              brokers:
                default: 1
                description: Number of brokers, not counting pools. Their ids are 0, 1, 2, …; scaling down removes the highest ids.
                format: int32
                maximum: 1000.0
                minimum: 0.0
                type: integer
              config:
                description: Broker configuration, with Kafka's config keys. Includes the defaults for topics.
                properties:
                  allow.everyone.if.no.acl.found:
                    description: 'If spec.authorization is set, allow all operations on resources that have no ACL. Default: false.'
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
                    description: 'Create a topic automatically when a client requests one that does not exist. Default: true.'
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
                    description: 'Return leadership to each partition''s preferred replica once it is in sync again, and at the end of a reassignment. Default: true.'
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
                    description: 'Threads for background work. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 10.'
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
                    description: 'Delay before responding to a failed authentication. Default: 100.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  connections.max.idle.ms:
                    description: 'Idle connections are closed after this time. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  connections.max.reauth.ms:
                    description: 'Time after which a client must re-authenticate on its connection; 0 means when its token expires. A listener can override it. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  controlled.shutdown.enable:
                    description: 'Move leadership away before a broker stops. Restricted: controlled shutdown is always enabled; remove this config. Default: true.'
                    enum:
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  default.replication.factor:
                    description: 'Replication factor of topics that specify none. Existing topics rise to it. The default is the number of brokers, up to 3. Default: 1.'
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
                    description: 'Create a share group''s dead-letter topic if it does not exist. Default: false.'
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
                    description: 'Required prefix of dead-letter topic names; empty allows any name. Default: dlq..'
                    maxLength: 32767
                    type: string
                  fetch.max.bytes:
                    description: 'Maximum size of a fetch response. Default: 57671680.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1024, at most 2147483647'
                      rule: int(self) >= 1024 && int(self) <= 2147483647
                  fetch.purgatory.purge.interval.requests:
                    description: 'Purge interval of the fetch purgatory. Ignored: Milena has no request purgatory to purge. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  follower.replication.throttled.rate:
                    description: 'Maximum bytes per second that a broker receives for out-of-sync replicas listed in follower.replication.throttled.replicas. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  group.consumer.assignment.interval.ms:
                    description: 'Minimum interval between assignments in a consumer protocol group. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.consumer.assignor.offload.enable:
                    description: 'Whether the assignor runs in a background thread. Ignored: assignors always run in a background thread. Default: true.'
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
                    description: 'Assignors that consumer protocol (KIP-848) members can request. The first is the default. Default: uniform,range.'
                    maxLength: 32767
                    pattern: ^((uniform|range)( *, *(uniform|range))*)?$
                    type: string
                  group.consumer.heartbeat.interval.ms:
                    description: 'Heartbeat interval of consumer protocol members. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.max.assignment.interval.ms:
                    description: 'Maximum consumer.assignment.interval.ms that a group can set. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.consumer.max.heartbeat.interval.ms:
                    description: 'Maximum consumer.heartbeat.interval.ms that a group can set. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.max.session.timeout.ms:
                    description: 'Maximum consumer.session.timeout.ms that a group can set. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.max.size:
                    description: 'Maximum number of members in a consumer protocol group. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.migration.policy:
                    description: 'Whether an active group is upgraded when its first consumer protocol member joins, and downgraded when the last one leaves. Default: bidirectional.'
                    enum:
                    - bidirectional
                    - upgrade
                    - downgrade
                    - disabled
                    maxLength: 32767
                    type: string
                  group.consumer.min.assignment.interval.ms:
                    description: 'Minimum consumer.assignment.interval.ms that a group can set. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.consumer.min.heartbeat.interval.ms:
                    description: 'Minimum consumer.heartbeat.interval.ms that a group can set. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.min.session.timeout.ms:
                    description: 'Minimum consumer.session.timeout.ms that a group can set. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.consumer.regex.refresh.interval.ms:
                    description: 'Interval at which regex subscriptions are re-evaluated even if there are no new topics. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 10000, at most 2147483647'
                      rule: int(self) >= 10000 && int(self) <= 2147483647
                  group.consumer.session.timeout.ms:
                    description: 'A consumer protocol member is removed if it sends no heartbeat for this long. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.coordinator.append.linger.ms:
                    description: 'How long the coordinator accumulates records before a write. Ignored: coordinators write pending records immediately. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  group.coordinator.background.threads:
                    description: 'Threads for assignors and regular expressions. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.coordinator.cached.buffer.max.bytes:
                    description: 'Maximum size of a buffer that the group coordinator keeps for reuse. Ignored: buffers are sized automatically. Default: 1048588.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 524288, at most 2147483647'
                      rule: int(self) >= 524288 && int(self) <= 2147483647
                  group.coordinator.threads:
                    description: 'Threads of the group coordinator. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 4.'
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
                    description: 'Maximum session timeout that a group member can request. Default: 1800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.max.size:
                    description: 'Maximum number of members in a group. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.min.session.timeout.ms:
                    description: 'Minimum session timeout that a group member can request. Default: 6000.'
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
                    description: 'The default of share.assignor.offload.enable for groups that do not set it. Ignored: the coordinator decides by itself whether an assignor runs in a background thread. Default: true.'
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
                    description: 'Interval at which the group coordinator retries initializing a share partition''s state. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.assignment.interval.ms:
                    description: 'Maximum share.assignment.interval.ms that a group can set. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.share.max.delivery.count.limit:
                    description: 'Maximum share.delivery.count.limit that a group can set. Default: 10.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 5 to 25'
                      rule: int(self) >= 5 && int(self) <= 25
                  group.share.max.heartbeat.interval.ms:
                    description: 'Maximum share.heartbeat.interval.ms that a group can set. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.partition.max.record.locks:
                    description: 'Maximum share.partition.max.record.locks that a group can set. Default: 4000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 2000 to 10000'
                      rule: int(self) >= 2000 && int(self) <= 10000
                  group.share.max.record.lock.duration.ms:
                    description: 'Maximum share.record.lock.duration.ms that a group can set. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 30000 to 3600000'
                      rule: int(self) >= 30000 && int(self) <= 3600000
                  group.share.max.session.timeout.ms:
                    description: 'Maximum share.session.timeout.ms that a group can set. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.share.sessions:
                    description: 'Maximum number of share sessions per broker. Each share consumer that fetches from the broker uses one. Default: 2000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.max.size:
                    description: 'Maximum number of members in a share group. Default: 200.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 1000'
                      rule: int(self) >= 1 && int(self) <= 1000
                  group.share.min.assignment.interval.ms:
                    description: 'Minimum share.assignment.interval.ms that a group can set. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.share.min.delivery.count.limit:
                    description: 'Minimum share.delivery.count.limit that a group can set. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 2 to 5'
                      rule: int(self) >= 2 && int(self) <= 5
                  group.share.min.heartbeat.interval.ms:
                    description: 'Minimum share.heartbeat.interval.ms that a group can set. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.share.min.partition.max.record.locks:
                    description: 'Minimum share.partition.max.record.locks that a group can set. Default: 100.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 100 to 2000'
                      rule: int(self) >= 100 && int(self) <= 2000
                  group.share.min.record.lock.duration.ms:
                    description: 'Minimum share.record.lock.duration.ms that a group can set. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1000 to 30000'
                      rule: int(self) >= 1000 && int(self) <= 30000
                  group.share.min.session.timeout.ms:
                    description: 'Minimum share.session.timeout.ms that a group can set. Default: 45000.'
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
                    description: 'The default of streams.assignor.offload.enable for groups that do not set it. Ignored: the coordinator decides by itself whether an assignor runs in a background thread. Default: true.'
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
                    description: 'Assignors that Streams groups can use. The first is the default. Default: sticky.'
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
                    description: 'Maximum streams.assignment.interval.ms that a group can set. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.max.heartbeat.interval.ms:
                    description: 'Maximum streams.heartbeat.interval.ms that a group can set. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.max.session.timeout.ms:
                    description: 'Maximum streams.session.timeout.ms that a group can set. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.max.size:
                    description: 'Maximum number of members in a Streams group. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.max.standby.replicas:
                    description: 'Maximum streams.num.standby.replicas that a group can set. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.max.warmup.replicas:
                    description: 'Maximum streams.num.warmup.replicas that a group can set. Default: 20.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.min.assignment.interval.ms:
                    description: 'Minimum streams.assignment.interval.ms that a group can set. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  group.streams.min.heartbeat.interval.ms:
                    description: 'Minimum streams.heartbeat.interval.ms that a group can set. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.min.session.timeout.ms:
                    description: 'Minimum streams.session.timeout.ms that a group can set. Default: 45000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  group.streams.min.task.offset.interval.ms:
                    description: 'Minimum streams.task.offset.interval.ms that a group can set. Default: 15000.'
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
                    description: If set to Kafka's in-memory plugin, coordinators keep Streams topology descriptions in memory.
                    enum:
                    - ''
                    - org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin
                    maxLength: 32767
                    type: string
                  leader.imbalance.check.interval.seconds:
                    description: 'Interval between leadership checks for auto.leader.rebalance.enable. The election at the end of a reassignment does not wait for it. Default: 300.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  leader.replication.throttled.rate:
                    description: 'Maximum bytes per second that a broker sends to out-of-sync replicas listed in leader.replication.throttled.replicas. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.cleaner.backoff.ms:
                    description: 'How long the cleaner sleeps when nothing needs compaction. It checks at most once per second. Default: 15000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.cleaner.dedupe.buffer.size:
                    description: 'Total memory of the cleaner threads for deduplication, at 24 bytes per key. A log with more new keys is compacted in several passes. Default: 134217728.'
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
                    description: 'Compact topics whose cleanup.policy includes compact. Default: true.'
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
                    description: 'Maximum load factor of the deduplication buffer. Default: 0.9.'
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
                    description: 'Total memory of the cleaner threads for I/O buffers. Default: 524288.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.cleaner.io.max.bytes.per.second:
                    description: 'Maximum average bytes per second that all cleaner threads read and write. Default: 1.7976931348623157E308.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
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
                    description: 'Number of logs that are compacted concurrently. Default: 1.'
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
                    description: 'Milena-specific: space reserved in each log directory for committed offsets, checkpoints and compaction. Produce requests that would use it fail with the retriable KAFKA_STORAGE_ERROR until space is freed. -1 means 5% of the file system, at most 1 GiB. On a Kubernetes node''s file system, -1 adds that to the kubelet''s eviction threshold of 10% or 15%. Default: -1.'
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
                    description: 'Interval between checkpoints of the recovery points. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  log.flush.scheduler.interval.ms:
                    description: 'Interval at which logs are checked against flush.ms. Also the fallback default of flush.ms. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  log.flush.start.offset.checkpoint.interval.ms:
                    description: 'Interval between checkpoints of the log start offsets. Ignored: log start offsets are checkpointed together with the recovery points. Default: 60000.'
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
                    description: 'Interval between checks for expired segments. Default: 300000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  log.retention.hours:
                    description: 'The default of retention.ms, in hours, if neither log.retention.minutes nor log.retention.ms is set. Default: 168.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  log.retention.minutes:
                    description: The default of retention.ms, in minutes, if log.retention.ms is not set.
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
                    description: 'The default of segment.ms, in hours, if log.roll.ms is not set. Default: 168.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  log.roll.jitter.hours:
                    description: 'The default of segment.jitter.ms, in hours, if log.roll.jitter.ms is not set. Default: 0.'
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
                    description: 'Maximum new client connections per second per broker. Further connections wait. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  max.connections:
                    description: 'Maximum number of connections per broker. Default: 2147483647.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  max.connections.per.ip:
                    description: 'Maximum number of connections per broker from one IP address. Default: 2147483647.'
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
                    description: 'Maximum number of fetch sessions per broker. Further consumers send full fetch requests. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  max.request.partition.size.limit:
                    description: 'Maximum number of partitions in a DescribeTopicPartitions response. Ignored: DescribeTopicPartitions always returns all partitions of a topic. Default: 2000.'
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
                  milena.acks.mode:
                    description: 'The default of milena.acks.mode for topics that do not set it. Default: durable.'
                    enum:
                    - durable
                    - kafka
                    maxLength: 32767
                    type: string
                  milena.backup.interval.ms:
                    description: 'Interval between restore points. Each one uploads the new records of tiered topics, group offsets, configuration and ACLs. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 100'
                      rule: int(self) >= 100
                  milena.backup.retention.ms:
                    description: 'How long restore points stay in the bucket, with their records, even if those were deleted from the topic since. Of the restore points older than an hour, one per hour is kept. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.connection.creation.rate.per.ip:
                    description: 'IP quotas: new connections per second per broker, as ADDRESS=RATE items. The address * is the default.'
                    maxLength: 32767
                    type: string
                  milena.deleted.topics.retention.ms:
                    description: 'How long a deleted topic can be restored; 0 deletes it immediately. Its logs are deleted earlier if a disk needs the space, or if Kafka clients delete more than 10,000 partitions in that time. Default: 86400000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.disk.failover.enable:
                    description: 'In Kubernetes, probe the volumes. A broker whose volume hangs, or is much slower than the others, gives up its leaderships and leaves the ISRs. Default: true.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  milena.fetch.session.cache.partitions:
                    description: 'Maximum number of partitions in all fetch sessions of a broker, at about 200 bytes each. Further consumers send full fetch requests. Unused capacity caches the partitions of such requests. Default: 1000000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  milena.fetch.tail.bytes:
                    description: 'Cache size for recently appended records. Ignored: recent records are served from the operating system''s page cache. Default: 4194304.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.log.scrub.interval.ms:
                    description: 'Longest interval at which each segment and its indexes are verified. A topic with a short retention is verified more often. 0 disables the scan, but damage that a read finds is still repaired. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.log.scrub.max.bytes.per.second:
                    description: 'Maximum rate at which a broker reads segments to verify them, also for `milena topics verify`. Default: 16777216.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 65536'
                      rule: int(self) >= 65536
                  milena.log.writeback.inflight.bytes:
                    description: 'Maximum bytes per disk that the broker has asked the kernel to write out early, before any fsync. The broker uses more than 1 MiB only if that raises the throughput. 0 leaves writeback to the kernel. Default: 268435456.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.login.max.connections:
                    description: 'Number of unauthenticated connections per broker above which those that are silent for 5 seconds are closed. Logins that make progress are not interrupted. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  milena.login.timeout.ms:
                    description: 'A connection is closed if its client does not authenticate within this time. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  milena.max.share.version:
                    description: 'Maximum level of share.version: 0 disables share groups, and 1 disables their dead-letter topics. kafka-features.sh sets it. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 0 to 2'
                      rule: int(self) >= 0 && int(self) <= 2
                  milena.max.streams.version:
                    description: 'Maximum level of streams.version: 0 disables Streams groups. kafka-features.sh sets it. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 0 to 1'
                      rule: int(self) >= 0 && int(self) <= 1
                  milena.page.changes:
                    description: 'Allow changes in the web console, subject to the user''s ACLs: producing and deleting records, managing topics, groups, schemas and access. In standalone mode it is `true` if the console listens on loopback. Default: false.'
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
                    description: Comma-separated host names under which browsers reach the web console. IP addresses, localhost and Service names are always allowed.
                    maxLength: 32767
                    type: string
                  milena.price.bucket.get:
                    description: 'Price of 1,000 GET requests to the bucket, for cost estimates. The default is the AWS list price in US dollars. Default: 0.0004.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1000000.0
                    minimum: 0.0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  milena.price.bucket.put:
                    description: 'Price of 1,000 PUT requests to the bucket, for cost estimates. Default: 0.005.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1000000.0
                    minimum: 0.0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  milena.price.cross.zone:
                    description: 'Price of 1 GiB that crosses zones, for cost estimates. It is the sum of the sender''s and the receiver''s charge. Default: 0.02.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    maximum: 1000000.0
                    minimum: 0.0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  milena.queued.max.response.bytes:
                    description: 'Bytes of unread responses in a broker''s memory. At the limit, fetches are sent from disk, and large responses wait. Heartbeats and Metadata for up to 2,000 partitions never wait. Default: 67108864.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.queued.max.unsent.bytes:
                    description: 'Total unsent response bytes that the kernel buffers for all connections. A new connection gets at most an equal share, and at least 16 KiB (see milena.socket.unsent.bytes). Default: 67108864.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.reassignment.max.bytes.per.second:
                    description: 'Maximum rate at which a broker sends existing records to replicas that copy a whole log, for a reassignment or after a start on an empty disk. A broker receives at most twice this rate from all leaders together. Newly produced records do not count, so every replica catches up. Manual reassignments can set their own limit (kafka-reassign-partitions.sh --throttle). Default: 52428800.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.remote.delete.delay.ms:
                    description: 'How long an object stays in the bucket after it is removed from its manifest. Default: 3600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  milena.remote.segment.ms:
                    description: 'A tiered topic''s segment is rolled this long after its first record. Unless this is set, a slow partition''s segment stays open for up to a day while restore points save its records. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.replica.silence.max.ms:
                    description: 'A follower that has been both unresponsive and behind for this long is removed from the ISR if min.insync.replicas replicas remain in it. Otherwise replica.lag.time.max.ms applies. Default: 4000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 500'
                      rule: int(self) >= 500
                  milena.replica.skip.history:
                    description: 'The default of milena.replica.skip.history for topics that do not set it. Default: moves.'
                    enum:
                    - moves
                    - moves-and-rebuilds
                    - never
                    maxLength: 32767
                    type: string
                  milena.replication.transport:
                    description: 'The default of milena.replication.transport for topics that do not set it. Default: direct.'
                    enum:
                    - direct
                    - object-storage
                    maxLength: 32767
                    type: string
                  milena.replication.transport.linger.ms:
                    description: 'Maximum time for which a broker collects records of `object-storage` topics before it writes them to the bucket as one object. A shorter time lowers latency and needs more requests. Default: 250.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 5000'
                      rule: int(self) >= 1 && int(self) <= 5000
                  milena.replication.transport.retention.ms:
                    description: 'Minimum time for which an object that carried records between zones stays in the bucket. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 100 to 86400000'
                      rule: int(self) >= 100 && int(self) <= 86400000
                  milena.replication.transport.timeout.ms:
                    description: 'Time in which the bucket must complete a write or read for an `object-storage` topic. Otherwise, the broker falls back to direct replication. Keep it below a third of the producers'' request timeout. Default: 2000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 600000'
                      rule: int(self) >= 1 && int(self) <= 600000
                  milena.request.progress.ms:
                    description: 'Time in which a client must send the next 64 KiB of a request that it has begun. Otherwise, the broker closes the connection, because the request holds memory that others need. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  milena.restore.without.authorization:
                    description: 'Allow restoring or copying a cluster that enforced ACLs into a cluster without authorization, in which every client can read everything. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  milena.retention.mode:
                    description: 'The default of milena.retention.mode for topics that do not set it. Default: durable.'
                    enum:
                    - durable
                    - kafka
                    maxLength: 32767
                    type: string
                  milena.socket.unsent.bytes:
                    description: 'Maximum unsent response bytes that the kernel buffers per connection. 0 uses the kernel''s default, which is several megabytes per slow client. milena.queued.max.unsent.bytes limits the total. Default: 262144.'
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
                    description: 'Threads for requests. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 8.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.network.threads:
                    description: 'Threads for connections. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.partitions:
                    description: 'Default partition count of new topics. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.recovery.threads.per.data.dir:
                    description: 'Threads that open logs at startup. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  num.replica.fetchers:
                    description: 'Number of replica fetchers per leader. Ignored: leaders stream records as they arrive, over connections whose number is chosen automatically. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offset.metadata.max.bytes:
                    description: 'Maximum size of the metadata of a committed offset. Default: 4096.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  offsets.commit.timeout.ms:
                    description: 'How long an offset commit waits for replication. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.load.buffer.size:
                    description: 'Read buffer size for loading group offsets. Ignored: buffers are sized automatically. Default: 5242880.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.retention.check.interval.ms:
                    description: 'Interval between checks for expired offsets. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  offsets.retention.minutes:
                    description: 'How long offsets are kept after a group became empty. If unset, the most recently active groups keep them longer. Default: 10080.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.topic.num.partitions:
                    description: 'Partition count of __consumer_offsets at creation. Do not change it afterward. Default: 50.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  offsets.topic.replication.factor:
                    description: 'Replication factor to which __consumer_offsets and _schemas rise, capped at the number of brokers. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  offsets.topic.segment.bytes:
                    description: 'segment.bytes of __consumer_offsets at creation. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  producer.id.expiration.check.interval.ms:
                    description: 'Interval between checks for expired producer ids. Default: 600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  producer.id.expiration.ms:
                    description: 'A producer id expires after this long without a write. Default: 86400000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  producer.purgatory.purge.interval.requests:
                    description: 'Purge interval of the produce purgatory. Ignored: Milena has no request purgatory to purge. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  queued.max.request.bytes:
                    description: 'Maximum bytes of in-flight requests per broker; -1 means a quarter of the broker''s memory limit. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  queued.max.requests:
                    description: 'Maximum number of requests that wait for a thread. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 500.'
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
                    description: 'How long an offset lookup by timestamp waits for the bucket. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.index.file.cache.total.size.bytes:
                    description: 'Maximum size of a broker''s disk cache for indexes and records from the bucket. Default: 1073741824.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.manager.copier.thread.pool.size:
                    description: 'Maximum number of concurrent segment uploads per broker. Default: 10.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  remote.log.manager.copy.max.bytes.per.second:
                    description: 'Maximum bytes per second that a broker copies to the bucket. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.manager.fetch.max.bytes.per.second:
                    description: 'Maximum bytes per second that a broker reads from the bucket for consumers. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.manager.task.interval.ms:
                    description: 'Interval between checks for segments to upload or delete. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  remote.log.reader.threads:
                    description: 'Maximum number of concurrent bucket reads per broker. Default: 10.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  remote.log.storage.system.enable:
                    description: 'Whether tiered storage is enabled. Ignored: tiered storage is enabled by spec.objectStorage or --object-storage. Default: false.'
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
                    description: 'Maximum bytes per second that a broker copies from one of its log directories to another. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  replica.fetch.max.bytes:
                    description: 'Maximum bytes per partition in a follower fetch. Default: 1048576.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  replica.fetch.min.bytes:
                    description: 'Minimum bytes that a follower''s fetch waits for. Ignored: leaders stream records as they arrive, over connections whose number is chosen automatically. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  replica.fetch.response.max.bytes:
                    description: 'Maximum total bytes in a follower fetch. Default: 10485760.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  replica.fetch.wait.max.ms:
                    description: 'How long a follower''s fetch waits. Ignored: leaders stream records as they arrive, over connections whose number is chosen automatically. Default: 500.'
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
                    description: 'Which replica consumers fetch from: the leader, or an in-sync replica in their own rack. If it is not set and client zones are known, spec.zones.readNearby decides. Default: org.apache.kafka.common.replica.LeaderSelector.'
                    enum:
                    - org.apache.kafka.common.replica.LeaderSelector
                    - org.apache.kafka.common.replica.RackAwareReplicaSelector
                    maxLength: 32767
                    type: string
                  request.timeout.ms:
                    description: 'Timeout of inter-broker requests. Ignored: each inter-broker request has its own timeout. Default: 30000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  sasl.kerberos.min.time.before.relogin:
                    description: 'Minimum interval between Kerberos ticket refresh attempts. Ignored: Kerberos is not supported. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  sasl.kerberos.ticket.renew.jitter:
                    description: 'Random jitter added to the renewal time of Kerberos tickets. Ignored: Kerberos is not supported. Default: 0.05.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  sasl.kerberos.ticket.renew.window.factor:
                    description: 'Fraction of its lifetime after which a Kerberos ticket is renewed. Ignored: Kerberos is not supported. Default: 0.8.'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    not:
                      enum:
                      - true
                      - false
                    pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                    x-kubernetes-preserve-unknown-fields: true
                  sasl.server.max.receive.size:
                    description: 'Maximum size of a SASL message, in bytes. Tokens can be large. Default: 524288.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  security.inter.broker.protocol:
                    description: Whether replication traffic is plaintext or encrypted. By default it is encrypted if any client listener is. Brokers authenticate each other in both cases.
                    enum:
                    - PLAINTEXT
                    - SSL
                    maxLength: 32767
                    type: string
                  share.coordinator.append.linger.ms:
                    description: 'How long the coordinator accumulates records before a write. Ignored: coordinators write pending records immediately. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  share.coordinator.cached.buffer.max.bytes:
                    description: 'Maximum size of a buffer that the share coordinator keeps for reuse. Ignored: buffers are sized automatically. Default: 1048588.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 524288, at most 2147483647'
                      rule: int(self) >= 524288 && int(self) <= 2147483647
                  share.coordinator.cold.partition.snapshot.interval.ms:
                    description: 'Interval between snapshots of idle share partitions, which allow old records to be deleted. Default: 300000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.load.buffer.size:
                    description: 'Read buffer size for loading share state. Ignored: buffers are sized automatically. Default: 5242880.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.snapshot.update.records.per.snapshot:
                    description: 'Number of updates between snapshots of a share partition''s state. Default: 500.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 0 to 500'
                      rule: int(self) >= 0 && int(self) <= 500
                  share.coordinator.state.topic.compression.codec:
                    description: 'Codec of __share_group_state. Ignored: coordinator records are not compressed. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  share.coordinator.state.topic.min.isr:
                    description: 'min.insync.replicas of __share_group_state at creation. If it is not set, the topic uses the cluster''s default. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  share.coordinator.state.topic.num.partitions:
                    description: 'Partition count of __share_group_state at creation. Do not change it afterward. Default: 50.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.state.topic.prune.interval.ms:
                    description: 'Interval at which obsolete records of __share_group_state are deleted. Default: 300000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.state.topic.replication.factor:
                    description: 'Replication factor to which __share_group_state rises, capped at the number of brokers. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  share.coordinator.state.topic.segment.bytes:
                    description: 'segment.bytes of __share_group_state at creation. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.threads:
                    description: 'Threads of the share coordinator. Ignored: Milena has no such thread pool; connections run as async tasks on all CPUs. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.coordinator.write.timeout.ms:
                    description: 'How long the share coordinator waits for a write to __share_group_state to be replicated. Default: 5000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  share.fetch.purgatory.purge.interval.requests:
                    description: 'Purge interval of the share fetch purgatory. Ignored: Milena has no request purgatory to purge. Default: 1000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2147483648, at most 2147483647'
                      rule: int(self) >= -2147483648 && int(self) <= 2147483647
                  socket.listen.backlog.size:
                    description: 'Length of a client listener''s accept queue. The kernel caps it at net.core.somaxconn. Kafka''s default is 50. Default: 4096.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  socket.receive.buffer.bytes:
                    description: 'Socket receive buffer (SO_RCVBUF) of new connections; -1 lets the kernel tune it. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  socket.request.max.bytes:
                    description: 'Maximum size of a request. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  socket.send.buffer.bytes:
                    description: 'Socket send buffer (SO_SNDBUF) of new connections; -1 lets the kernel tune it. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1, at most 2147483647'
                      rule: int(self) >= -1 && int(self) <= 2147483647
                  transaction.max.timeout.ms:
                    description: 'Maximum transaction timeout that a producer can request. Default: 900000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.partition.verification.enable:
                    description: 'Verify that a partition was added to a transaction before accepting its records. Default: true.'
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
                    description: 'min.insync.replicas of __transaction_state at creation. If it is not set, the topic uses the cluster''s default. Default: 2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.state.log.num.partitions:
                    description: 'Partition count of __transaction_state at creation. Default: 50.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.state.log.replication.factor:
                    description: 'Replication factor to which __transaction_state rises, capped at the number of brokers. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 32767'
                      rule: int(self) >= 1 && int(self) <= 32767
                  transaction.state.log.segment.bytes:
                    description: 'segment.bytes of __transaction_state at creation. Default: 104857600.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  transaction.two.phase.commit.enable:
                    description: 'Allow producers to take part in an external two-phase commit. Such transactions have no timeout (KIP-939). Default: false.'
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
                    description: 'A transactional id expires after this long without a transaction. Default: 604800000.'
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
                    description: 'Advertise API versions that Apache Kafka may still change: InitProducerId v6, which two-phase commit needs. Default: false.'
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
                    description: 'Advertise feature levels that Apache Kafka may still change. Ignored: Milena has no unstable feature levels. Default: false.'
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
                x-kubernetes-preserve-unknown-fields: true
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
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.backoff.ms:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.dedupe.buffer.size:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.cleaner.delete.retention.ms:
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
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    log.cleaner.max.compaction.lag.ms:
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
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.flush.interval.messages:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.flush.interval.ms:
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
                      minimum: -2.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.local.retention.ms:
                      minimum: -2.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.message.timestamp.after.max.ms:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.message.timestamp.before.max.ms:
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
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.remote.copy.lag.ms:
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
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.retention.ms:
                      minimum: -1.0
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.roll.jitter.ms:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.roll.ms:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.segment.bytes:
                      maximum: 2147483647.0
                      minimum: 1048576.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    log.segment.delete.delay.ms:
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
                    milena.acks.mode:
                      enum:
                      - durable
                      - kafka
                      maxLength: 32767
                      type: string
                    milena.backup.interval.ms:
                      minimum: 100.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.backup.retention.ms:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.deleted.topics.retention.ms:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.fetch.tail.bytes:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.log.scrub.interval.ms:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.log.scrub.max.bytes.per.second:
                      minimum: 65536.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.log.writeback.inflight.bytes:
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
                    milena.price.bucket.get:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1000000.0
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    milena.price.bucket.put:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1000000.0
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    milena.price.cross.zone:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      maximum: 1000000.0
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$
                      x-kubernetes-preserve-unknown-fields: true
                    milena.queued.max.unsent.bytes:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.reassignment.max.bytes.per.second:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.remote.delete.delay.ms:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.remote.segment.ms:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.replica.silence.max.ms:
                      minimum: 500.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.replica.skip.history:
                      enum:
                      - moves
                      - moves-and-rebuilds
                      - never
                      maxLength: 32767
                      type: string
                    milena.replication.transport:
                      enum:
                      - direct
                      - object-storage
                      maxLength: 32767
                      type: string
                    milena.replication.transport.linger.ms:
                      maximum: 5000.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.replication.transport.retention.ms:
                      maximum: 86400000.0
                      minimum: 100.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.replication.transport.timeout.ms:
                      maximum: 600000.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.request.progress.ms:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    milena.restore.without.authorization:
                      enum:
                      - false
                      - 'false'
                      - true
                      - 'true'
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
                      x-kubernetes-preserve-unknown-fields: true
                    milena.retention.mode:
                      enum:
                      - durable
                      - kafka
                      maxLength: 32767
                      type: string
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
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.index.file.cache.total.size.bytes:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.manager.copier.thread.pool.size:
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.manager.copy.max.bytes.per.second:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    remote.log.manager.fetch.max.bytes.per.second:
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    replica.alter.log.dirs.io.max.bytes.per.second:
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    sasl.kerberos.min.time.before.relogin:
                      pattern: ^[+-]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    sasl.kerberos.ticket.renew.jitter:
                      maxItems: 0
                      maxLength: 64
                      maxProperties: 0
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
                  x-kubernetes-preserve-unknown-fields: true
                description: |-
                  Overrides of config for individual brokers, by broker id. Only dynamic configs are allowed.
                  kafka-configs.sh stores its changes here.
                maxProperties: 1000
                type: object
                x-kubernetes-validations:
                - message: 'each key must be a broker id: 0, 1, 2, …'
                  rule: self.all(id, id.matches('^(0|[1-9][0-9]*)$'))
              configByGroup:
                additionalProperties:
                  properties:
                    consumer.assignment.interval.ms:
                      description: 'Minimum interval between partition assignments. Default: 1000.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    consumer.assignor.offload.enable:
                      description: 'Whether the assignor runs in a background thread. Ignored: assignors always run in a background thread. Default: true.'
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
                      description: 'Heartbeat interval of the group''s members. Default: 5000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    consumer.session.timeout.ms:
                      description: 'A member is removed if it sends no heartbeat for this long. Default: 45000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    errors.deadletterqueue.copy.record.enable:
                      description: 'Copy the original key and value into each dead-letter record, in addition to the headers that locate the original. Default: false.'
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
                      description: The share group's dead-letter topic, for records that are rejected or delivered too often. If empty, the group has none.
                      maxLength: 32767
                      type: string
                    milena.restart.grace.ms:
                      description: 'How long the coordinator waits to pair a leaving consumer with a joining one, which takes over its partitions without a rebalance. Meant for rolling restarts, with the classic or the consumer protocol; 0 behaves like Kafka. Default: 0.'
                      maximum: 1800000.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.assignment.interval.ms:
                      description: 'Minimum interval between partition assignments. Default: 1000.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.assignor.offload.enable:
                      description: 'Whether the assignor runs in a background thread. Ignored: the coordinator decides by itself whether an assignor runs in a background thread. Default: true.'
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
                      description: 'Maximum number of delivery attempts per record. Default: 5.'
                      maximum: 2147483647.0
                      minimum: 2.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    share.heartbeat.interval.ms:
                      description: 'Heartbeat interval of the group''s members. Default: 5000.'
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
                      description: 'Maximum number of in-flight records per partition. Default: 2000.'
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
                      description: 'A member is removed if it sends no heartbeat for this long. Default: 45000.'
                      maximum: 2147483647.0
                      minimum: 1.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.acceptable.recovery.lag:
                      description: 'Maximum lag, in offsets, at which a task''s state counts as caught up. Default: 10000.'
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.assignment.interval.ms:
                      description: 'Minimum interval between task assignments. Default: 1000.'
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
                      description: 'Whether the assignor runs in a background thread. Ignored: the coordinator decides by itself whether an assignor runs in a background thread. Default: true.'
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
                      description: 'Heartbeat interval of the group''s members. Default: 5000.'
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
                      description: 'Maximum number of concurrent warm-up tasks. Default: 2.'
                      maximum: 2147483647.0
                      minimum: 0.0
                      pattern: ^[+]?[0-9]{1,19}$
                      x-kubernetes-int-or-string: true
                    streams.rack.aware.assignment.tags:
                      description: Keys of the client tags that members are expected to have, for spreading standby tasks.
                      maxLength: 32767
                      type: string
                    streams.session.timeout.ms:
                      description: 'A member is removed if it sends no heartbeat for this long. Default: 45000.'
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
                  x-kubernetes-preserve-unknown-fields: true
                description: Overrides of config for individual groups, by group id. kafka-configs.sh stores its changes here.
                type: object
                x-kubernetes-validations:
                - message: each key must be a non-empty group id
                  rule: '!('''' in self)'
              copyOf:
                description: |-
                  Like restoreFrom, but creates a disposable copy of the other cluster. Deleting the copy also deletes
                  its topics and everything that it wrote to its own bucket.
                properties:
                  excludeTopics:
                    description: Topics to skip even if the topics field selects them.
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  moment:
                    description: |-
                      The restore point, such as 2026-03-01T12:00:00Z. `milena backup list` shows the available ones.
                      Default: the latest consistent one.
                    maxLength: 64
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)?(Z|[+-][0-9]{2}:[0-9]{2})$
                    type: string
                  topics:
                    description: |-
                      Topics to restore, with * as a wildcard. Default: all. The topic _schemas is always restored unless
                      excludeTopics names it.
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  url:
                    description: |-
                      The objectStorage.url of the source cluster. It is read with the endpoint and credentials of this
                      cluster's objectStorage.
                    maxLength: 512
                    pattern: ^((s3|gs|az)://[A-Za-z0-9][A-Za-z0-9/_.=-]*|file:///.+)$
                    type: string
                required:
                - url
                type: object
              hibernate:
                description: |-
                  Stops the brokers of all pools, and keeps their volumes and addresses. Local volumes also need the annotation
                  milena.dev/hibernate-local-volumes. Default: false.
                type: boolean
              image:
                description: 'Broker image. Default: the image that the operator was installed with.'
                maxLength: 1024
                minLength: 1
                type: string
              listeners:
                description: |-
                  Client listeners. Default: one plaintext listener on port 9092, reachable inside the Kubernetes
                  cluster.
                items:
                  description: An endpoint on every broker, with its own encryption and authentication.
                  properties:
                    authentication:
                      description: How clients authenticate. If omitted, clients are anonymous.
                      properties:
                        allowPlainText:
                          description: |-
                            For types `plain`, `serviceaccount` and `oauth`: allows passwords and tokens on a listener without
                            TLS. Anyone on the network path can then read them.
                          type: boolean
                        audience:
                          description: |-
                            For types `serviceaccount` and `oauth`: the audience that tokens must have. If omitted, the audience
                            is `milena`, and `oauth` also accepts tokens without an audience.
                          maxLength: 1024
                          minLength: 1
                          type: string
                        groupsClaim:
                          description: |-
                            For type `oauth`: the token claim that lists the user's groups, such as `groups` or
                            `realm_access.roles`. ACLs name them as `Group:NAME`.
                          maxLength: 256
                          minLength: 1
                          type: string
                        groupsClaimDelimiter:
                          description: 'For type `oauth`: the separator of group names if the claim is a string. Default: a comma.'
                          maxLength: 8
                          minLength: 1
                          type: string
                        jwksEndpointUri:
                          description: 'For type `oauth`: the URL of the issuer''s keys (JWKS), if the issuer lacks OpenID Connect Discovery.'
                          maxLength: 1024
                          minLength: 1
                          type: string
                        maxSecondsWithoutReauthentication:
                          description: |-
                            Seconds after which a client must re-authenticate (connections.max.reauth.ms). It also must when its
                            token expires.
                          format: int32
                          minimum: 1.0
                          type: integer
                        principalMappingRules:
                          description: 'For type `tls`: rules that map a certificate''s subject to a user name (ssl.principal.mapping.rules).'
                          maxLength: 8192
                          minLength: 1
                          type: string
                        tlsTrustedCertificates:
                          description: |-
                            For type `oauth`: the CAs to trust for the issuer's HTTPS endpoint, by default the standard root CAs.
                            For type `tls`: the CAs to trust for client certificates, in addition to the cluster's own.
                          items:
                            description: A certificate in a Secret of the cluster's namespace.
                            properties:
                              certificate:
                                description: The Secret key that contains the PEM certificates.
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
                          description: Authentication mechanism.
                          enum:
                          - serviceaccount
                          - oauth
                          - scram-sha-512
                          - scram-sha-256
                          - plain
                          - tls
                          type: string
                        userNameClaim:
                          description: 'For type `oauth`: the token claim that contains the user name. Default: `sub`.'
                          maxLength: 256
                          minLength: 1
                          type: string
                        validIssuerUri:
                          description: 'For type `oauth`: the URL of the token issuer. Its keys are found through OpenID Connect Discovery.'
                          maxLength: 1024
                          minLength: 1
                          type: string
                      required:
                      - type
                      type: object
                    configuration:
                      description: Custom certificates and addresses.
                      properties:
                        advertisedPort:
                          description: 'For a `tlsroute` or `route` listener: the port of the gateway or router. Default: 443.'
                          format: uint16
                          maximum: 65535.0
                          minimum: 1.0
                          type: integer
                        bootstrap:
                          description: Options for the bootstrap address.
                          properties:
                            alternativeNames:
                              description: Additional host names and IP addresses for the brokers' certificate.
                              items:
                                type: string
                              maxItems: 100
                              type: array
                            annotations:
                              additionalProperties:
                                type: string
                              description: Annotations of the Services or routes, for example to configure a load balancer.
                              type: object
                            host:
                              description: 'For a `tlsroute` or `route` listener: the bootstrap host name.'
                              maxLength: 253
                              minLength: 1
                              type: string
                            nodePort:
                              description: 'For a `nodeport` listener: the bootstrap node port. Default: assigned by Kubernetes.'
                              format: uint16
                              maximum: 65535.0
                              minimum: 1.0
                              type: integer
                          type: object
                        brokerCertChainAndKey:
                          description: |-
                            The brokers' certificate and key, for example from cert-manager. Default: a certificate from the
                            cluster CA, whose own certificate is in the ConfigMap `<cluster>-ca`.
                          properties:
                            certificate:
                              default: tls.crt
                              description: The Secret key that contains the PEM certificate chain.
                              maxLength: 253
                              minLength: 1
                              type: string
                            key:
                              default: tls.key
                              description: The Secret key that contains the PEM private key.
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
                          description: Addresses of individual brokers, if the operator cannot discover them.
                          items:
                            description: Where clients reach one broker.
                            properties:
                              advertisedHost:
                                description: The host advertised to clients.
                                maxLength: 253
                                minLength: 1
                                type: string
                              advertisedPort:
                                description: The port advertised to clients.
                                format: uint16
                                maximum: 65535.0
                                minimum: 1.0
                                type: integer
                              broker:
                                description: Broker id.
                                format: int32
                                minimum: 0.0
                                type: integer
                              host:
                                description: 'For a `tlsroute` or `route` listener: the broker''s host name. Overrides hostTemplate.'
                                maxLength: 253
                                minLength: 1
                                type: string
                              nodePort:
                                description: 'For a `nodeport` listener: the broker''s node port. Default: assigned by Kubernetes.'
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
                            For a `nodeport` or `loadbalancer` listener: the externalTrafficPolicy of its Services. `Local`
                            preserves client addresses, and gives a `loadbalancer` listener one load balancer per broker.
                          enum:
                          - Cluster
                          - Local
                          type: string
                        hostTemplate:
                          description: |-
                            For a `tlsroute` or `route` listener: the brokers' host names, such as `kafka-{nodeId}.example.com`.
                            `{nodeId}` is the broker id, and `{nodePodName}` is the name of its pod.
                          maxLength: 253
                          minLength: 1
                          type: string
                        ipFamilies:
                          description: 'IP families in order of preference: IPv4, IPv6.'
                          items:
                            pattern: ^IPv[46]$
                            type: string
                          maxItems: 2
                          type: array
                        ipFamilyPolicy:
                          description: Whether the listener's Services are dual-stack.
                          enum:
                          - SingleStack
                          - PreferDualStack
                          - RequireDualStack
                          type: string
                        loadBalancerClass:
                          description: 'For a `loadbalancer` listener: the load balancer class, for example service.k8s.aws/nlb.'
                          maxLength: 317
                          minLength: 1
                          type: string
                        loadBalancerSourceRanges:
                          description: 'For a `loadbalancer` listener: CIDRs that clients may connect from, such as `203.0.113.0/24`.'
                          items:
                            type: string
                          maxItems: 100
                          type: array
                        parentRefs:
                          description: 'For a `tlsroute` listener: the Gateways that the routes attach to.'
                          items:
                            description: A Gateway, or one of its listeners, as in a TLSRoute's spec.parentRefs.
                            properties:
                              group:
                                description: 'API group of the parent. Default: gateway.networking.k8s.io.'
                                type: string
                              kind:
                                description: 'Kind of the parent. Default: Gateway.'
                                type: string
                              name:
                                description: Name of the Gateway.
                                maxLength: 253
                                minLength: 1
                                type: string
                              namespace:
                                description: 'Namespace of the Gateway. Default: the KafkaCluster''s namespace.'
                                type: string
                              port:
                                description: Port of the Gateway's listener.
                                format: uint16
                                maximum: 65535.0
                                minimum: 0.0
                                type: integer
                              sectionName:
                                description: Name of the Gateway's listener.
                                type: string
                            required:
                            - name
                            type: object
                          maxItems: 32
                          type: array
                        routeLabels:
                          additionalProperties:
                            type: string
                          description: 'For a `tlsroute` or `route` listener: labels of all routes, for example to select a router shard.'
                          type: object
                      type: object
                    name:
                      description: 'Name of the listener: lowercase letters and digits.'
                      maxLength: 11
                      minLength: 1
                      pattern: ^[a-z0-9]+$
                      type: string
                    port:
                      description: Port inside the Kubernetes cluster. Must be unique among the listeners.
                      format: uint16
                      maximum: 65535.0
                      minimum: 1024.0
                      type: integer
                    tls:
                      default: false
                      description: Whether connections use TLS.
                      type: boolean
                    type:
                      default: internal
                      description: How the listener is exposed.
                      enum:
                      - internal
                      - nodeport
                      - loadbalancer
                      - tlsroute
                      - route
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
                - message: 'a listener of type tlsroute or route needs tls: true, because it is routed by TLS server name'
                  rule: self.all(one, !(one.type in ['tlsroute', 'route']) || one.tls)
                - message: each listener must have a unique port
                  rule: self.all(one, self.exists_one(other, other.port == one.port))
                - message: ports 9091 and 9404 are reserved for inter-broker traffic, probes and metrics
                  rule: self.all(one, one.port != 9091 && one.port != 9404)
                - message: 'a listener with authentication type plain, serviceaccount, oauth or tls needs tls: true. Without TLS, passwords and tokens are sent unencrypted; to accept that for plain, serviceaccount or oauth, set allowPlainText: true'
                  rule: self.all(one, !has(one.authentication) || one.authentication.type.startsWith('scram-') || (has(one.tls) && one.tls) || (one.authentication.type != 'tls' && has(one.authentication.allowPlainText) && one.authentication.allowPlainText))
                - message: authentication type oauth needs validIssuerUri or jwksEndpointUri to identify the token issuer
                  rule: self.all(one, !has(one.authentication) || one.authentication.type != 'oauth' || has(one.authentication.validIssuerUri) || has(one.authentication.jwksEndpointUri))
                - message: validIssuerUri must start with https://
                  rule: self.all(one, !has(one.authentication) || !has(one.authentication.validIssuerUri) || has(one.authentication.jwksEndpointUri) || one.authentication.validIssuerUri.startsWith('https://'))
                - message: 'brokerCertChainAndKey needs tls: true'
                  rule: self.all(one, !has(one.configuration) || !has(one.configuration.brokerCertChainAndKey) || (has(one.tls) && one.tls))
                - message: 'a listener cannot be named bootstrap: the name is reserved for the bootstrap Service'
                  rule: self.all(one, one.name != 'bootstrap')
              minReadySeconds:
                description: |-
                  Seconds for which a restarted broker must be ready before the operator restarts the next one, or returns
                  its leaderships to it. Raise it if a load balancer needs longer to register a new pod. A change restarts
                  no broker. Default: 10.
                format: int32
                maximum: 86400.0
                minimum: 0.0
                type: integer
              namespaces:
                description: 'Other namespaces that may contain KafkaTopics and KafkaUsers for this cluster. Default: none.'
                properties:
                  rights:
                    default: Own
                    description: Which ACLs and quotas those namespaces can grant to their users.
                    enum:
                    - Own
                    - Any
                    type: string
                  selector:
                    description: |-
                      Label selector for the namespaces; {} selects all. If a namespace stops matching, its topics are kept
                      and its users lose their credentials and ACLs.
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
                description: |-
                  The bucket for topics with remote.storage.enable. The cluster can be restored from it. A change
                  restarts the brokers.
                properties:
                  credentialsSecret:
                    description: |-
                      A Secret with keys such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. If omitted, brokers use their
                      pod's identity.
                    maxLength: 253
                    minLength: 1
                    type: string
                  endpoint:
                    description: 'Custom endpoint, such as http://minio.storage:9000. For Azure: https://ACCOUNT.blob.core.windows.net.'
                    maxLength: 512
                    pattern: ^https?://[^ @?]+$
                    type: string
                  region:
                    description: 'Region of an S3 bucket. Default: the region of the pod''s identity, or else us-east-1.'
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
                description: Scheduling and customization of the broker pods.
                properties:
                  affinity:
                    description: 'Affinity of the pods. Default: preferred anti-affinity between brokers, by node.'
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
                    description: Annotations to add to the pods. The operator's own take precedence.
                    type: object
                  containerSecurityContext:
                    description: The broker container's securityContext, merged over the operator's defaults.
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  env:
                    description: Additional environment variables of the broker, as in a container's env.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  imagePullSecrets:
                    description: Secrets for pulling the image.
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
                    description: Init containers. With restartPolicy Always, they run as native sidecars.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels to add to the pods. The operator's own take precedence.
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
                    description: |-
                      The pod's securityContext, merged over the operator's defaults. `{}` lets the platform choose the
                      user and groups.
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  sidecars:
                    description: Sidecar containers.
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
                    description: 'Topology spread constraints. Default: spread evenly across zones, if there are any.'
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
                    description: Additional mounts of the broker container, as in a container's volumeMounts.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  volumes:
                    description: Additional volumes, as in a pod's volumes.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
              pools:
                description: |-
                  Additional groups of brokers with their own nodes or volumes. A removed pool is deleted after its
                  partitions have moved off.
                items:
                  description: A group of identically configured brokers with their own StatefulSet.
                  properties:
                    brokers:
                      description: Number of brokers. Scaling down removes the highest ids after their partitions have moved off.
                      format: int32
                      maximum: 1000.0
                      minimum: 0.0
                      type: integer
                    firstId:
                      description: |-
                        Id of the pool's first broker; ids are consecutive. Leave gaps so that other pools can grow: 100, 200,
                        …
                      format: int32
                      maximum: 999.0
                      minimum: 0.0
                      type: integer
                    name:
                      description: Name of the pool. Its pods are named <cluster>-<pool>-<broker id>.
                      maxLength: 32
                      minLength: 1
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    pod:
                      description: Scheduling and customization of the pool's pods. Each omitted field defaults to its value in spec.pod.
                      properties:
                        affinity:
                          description: 'Affinity of the pods. Default: preferred anti-affinity between brokers, by node.'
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
                          description: Annotations to add to the pods. The operator's own take precedence.
                          type: object
                        containerSecurityContext:
                          description: The broker container's securityContext, merged over the operator's defaults.
                          type: object
                          x-kubernetes-map-type: atomic
                          x-kubernetes-preserve-unknown-fields: true
                        env:
                          description: Additional environment variables of the broker, as in a container's env.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        imagePullSecrets:
                          description: Secrets for pulling the image.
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
                          description: Init containers. With restartPolicy Always, they run as native sidecars.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        labels:
                          additionalProperties:
                            type: string
                          description: Labels to add to the pods. The operator's own take precedence.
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
                          description: |-
                            The pod's securityContext, merged over the operator's defaults. `{}` lets the platform choose the
                            user and groups.
                          type: object
                          x-kubernetes-map-type: atomic
                          x-kubernetes-preserve-unknown-fields: true
                        sidecars:
                          description: Sidecar containers.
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
                          description: 'Topology spread constraints. Default: spread evenly across zones, if there are any.'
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
                          description: Additional mounts of the broker container, as in a container's volumeMounts.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        volumes:
                          description: Additional volumes, as in a pod's volumes.
                          items:
                            type: object
                            x-kubernetes-map-type: atomic
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                      type: object
                    resources:
                      description: 'CPU and memory of each broker. Default: spec.resources.'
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
                      description: 'The volumes of each broker. Default: spec.storage.'
                      properties:
                        deleteWithCluster:
                          default: false
                          description: Whether the volumes are deleted with the KafkaCluster. By default they are kept, with all records.
                          type: boolean
                        size:
                          description: |-
                            Size of each volume, for example 10Gi. Volumes can grow if the storage class allows expansion. They
                            never shrink.
                          x-kubernetes-int-or-string: true
                        storageClassName:
                          description: |-
                            Storage class of the volumes. Default: the Kubernetes cluster's default class. A change applies to new
                            volumes, including those replaced through the annotation milena.dev/replace-brokers.
                          maxLength: 253
                          minLength: 1
                          type: string
                        volumes:
                          default: 1
                          description: |-
                            Number of volumes per broker, each with one log directory (Kafka's log.dirs). Adding volumes causes a
                            rolling restart. Volumes cannot be removed.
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
                - message: 'broker ids end at 999: firstId + brokers of a pool must not exceed 1000'
                  rule: self.all(one, one.firstId + one.brokers <= 1000)
                - message: 'the broker ids of two pools overlap: a pool uses the ids firstId to firstId + brokers - 1'
                  rule: self.all(one, self.all(other, one.name == other.name || one.brokers == 0 || other.brokers == 0 || one.firstId + one.brokers <= other.firstId || other.firstId + other.brokers <= one.firstId))
              quotas:
                description: Default quotas, for clients that have no quota of their own.
                properties:
                  clients:
                    additionalProperties:
                      description: Client quotas. An omitted quota is unlimited.
                      properties:
                        consumerByteRate:
                          description: Maximum bytes per second fetched from each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        controllerMutationRate:
                          description: Maximum partitions created or deleted per second.
                          format: double
                          minimum: 0.0
                          type: number
                        producerByteRate:
                          description: Maximum bytes per second produced to each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        requestPercentage:
                          description: Maximum request handling time on a broker, in percent of one thread.
                          format: double
                          minimum: 0.0
                          type: number
                      type: object
                    description: Quotas by client id. `<default>` applies to unlisted client ids.
                    type: object
                  clientsOfUsers:
                    additionalProperties:
                      description: Client quotas. An omitted quota is unlimited.
                      properties:
                        consumerByteRate:
                          description: Maximum bytes per second fetched from each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        controllerMutationRate:
                          description: Maximum partitions created or deleted per second.
                          format: double
                          minimum: 0.0
                          type: number
                        producerByteRate:
                          description: Maximum bytes per second produced to each broker.
                          format: int64
                          minimum: 1.0
                          type: integer
                        requestPercentage:
                          description: Maximum request handling time on a broker, in percent of one thread.
                          format: double
                          minimum: 0.0
                          type: number
                      type: object
                    description: |-
                      Quotas by client id for each user without their own quotas. `<default>` applies to unlisted client
                      ids.
                    type: object
                  users:
                    description: Default quotas for each user.
                    properties:
                      consumerByteRate:
                        description: Maximum bytes per second fetched from each broker.
                        format: int64
                        minimum: 1.0
                        type: integer
                      controllerMutationRate:
                        description: Maximum partitions created or deleted per second.
                        format: double
                        minimum: 0.0
                        type: number
                      producerByteRate:
                        description: Maximum bytes per second produced to each broker.
                        format: int64
                        minimum: 1.0
                        type: integer
                      requestPercentage:
                        description: Maximum request handling time on a broker, in percent of one thread.
                        format: double
                        minimum: 0.0
                        type: number
                    type: object
                type: object
              resources:
                description: 'CPU and memory of each broker container. Default: requests of 100m and 128Mi, no limits.'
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
              restApi:
                description: |-
                  Set to {} to produce and read records over HTTP at the Service <name>-bootstrap. A change causes a
                  rolling restart.
                properties:
                  listener:
                    description: |-
                      Name of the listener whose TLS and authentication HTTP clients must use. By default, they can use
                      those of any listener.
                    maxLength: 11
                    minLength: 1
                    type: string
                  port:
                    default: 8082
                    description: Port of the API.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    type: integer
                type: object
                x-kubernetes-map-type: atomic
              restoreFrom:
                description: |-
                  Initializes a new cluster with the topics, configs, ACLs, offsets and records in another cluster's
                  bucket.
                properties:
                  excludeTopics:
                    description: Topics to skip even if the topics field selects them.
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  moment:
                    description: |-
                      The restore point, such as 2026-03-01T12:00:00Z. `milena backup list` shows the available ones.
                      Default: the latest consistent one.
                    maxLength: 64
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)?(Z|[+-][0-9]{2}:[0-9]{2})$
                    type: string
                  topics:
                    description: |-
                      Topics to restore, with * as a wildcard. Default: all. The topic _schemas is always restored unless
                      excludeTopics names it.
                    items:
                      pattern: ^[A-Za-z0-9._*-]+$
                      type: string
                    maxItems: 1000
                    type: array
                  url:
                    description: |-
                      The objectStorage.url of the source cluster. It is read with the endpoint and credentials of this
                      cluster's objectStorage.
                    maxLength: 512
                    pattern: ^((s3|gs|az)://[A-Za-z0-9][A-Za-z0-9/_.=-]*|file:///.+)$
                    type: string
                required:
                - url
                type: object
              schemaRegistry:
                description: |-
                  Set to {} to serve a schema registry at the Service <name>-bootstrap. A change causes a rolling
                  restart.
                properties:
                  listener:
                    description: |-
                      Name of a listener. Registry clients must then use that listener's TLS and authentication. By default,
                      they can use those of any listener.
                    maxLength: 11
                    minLength: 1
                    type: string
                  port:
                    default: 8081
                    description: Port of the registry.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    type: integer
                type: object
                x-kubernetes-map-type: atomic
              serviceAccountAnnotations:
                additionalProperties:
                  type: string
                description: |-
                  Annotations of the brokers' ServiceAccount, such as eks.amazonaws.com/role-arn for a mirror of Amazon
                  MSK. A change causes a rolling restart.
                type: object
              storage:
                description: The volumes of each broker.
                properties:
                  deleteWithCluster:
                    default: false
                    description: Whether the volumes are deleted with the KafkaCluster. By default they are kept, with all records.
                    type: boolean
                  size:
                    description: |-
                      Size of each volume, for example 10Gi. Volumes can grow if the storage class allows expansion. They
                      never shrink.
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: must be a size above 0, for example 10Gi
                      rule: isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))
                  storageClassName:
                    description: |-
                      Storage class of the volumes. Default: the Kubernetes cluster's default class. A change applies to new
                      volumes, including those replaced through the annotation milena.dev/replace-brokers.
                    maxLength: 253
                    minLength: 1
                    type: string
                  volumes:
                    default: 1
                    description: |-
                      Number of volumes per broker, each with one log directory (Kafka's log.dirs). Adding volumes causes a
                      rolling restart. Volumes cannot be removed.
                    format: int32
                    maximum: 16.0
                    minimum: 1.0
                    type: integer
                required:
                - size
                type: object
              upgrade:
                description: 'When brokers are upgraded to a new image. Default: immediately.'
                properties:
                  maxClusters:
                    default: 1
                    description: Maximum number of KafkaClusters, including this one, that the operator upgrades at the same time.
                    format: uint32
                    minimum: 1.0
                    type: integer
                  syncTimeoutSeconds:
                    default: 600
                    description: |-
                      Seconds that the first upgraded broker has to get in sync before it is rolled back to the previous
                      image.
                    format: uint32
                    minimum: 1.0
                    type: integer
                  timeZone:
                    description: 'Time zone of the windows, for example Europe/Berlin. Default: UTC.'
                    maxLength: 64
                    minLength: 1
                    type: string
                  windows:
                    description: 'Maintenance windows in which brokers may restart for a new image. Default: any time.'
                    items:
                      description: A weekly maintenance window.
                      properties:
                        days:
                          description: 'Days on which the window starts: Mon, Tuesday, … Default: every day.'
                          items:
                            pattern: ^(?i)(mon(day)?|tue(sday)?|wed(nesday)?|thu(rsday)?|fri(day)?|sat(urday)?|sun(day)?)$
                            type: string
                          maxItems: 7
                          type: array
                        from:
                          description: Start time, for example "22:00".
                          pattern: ^([01]?[0-9]|2[0-3]):[0-5][0-9]$
                          type: string
                        to:
                          description: End time. If it is not later than `from`, the window ends on the next day.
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
                description: |-
                  Reduces cross-zone traffic. Default: consumers fetch in their own zone, which is derived from the
                  nodes' pod CIDRs.
                properties:
                  fromNodes:
                    default: true
                    description: Whether a client's zone is derived from the addresses and pod CIDRs of nodes.
                    type: boolean
                  leadNearProducers:
                    default: false
                    description: Whether a partition's leader moves to the zone that produces most of its records.
                    type: boolean
                  ranges:
                    additionalProperties:
                      items:
                        format: cidr
                        maxLength: 64
                        type: string
                      maxItems: 1024
                      type: array
                    description: 'Client CIDRs by zone, as in eu-west-1a: [10.0.0.0/19]. They take precedence over those of nodes.'
                    maxProperties: 64
                    type: object
                  readNearby:
                    default: true
                    description: |-
                      Whether consumers fetch from a replica in their own zone. If false, only replica.selector.class
                      decides.
                    type: boolean
                type: object
                x-kubernetes-map-type: atomic
              zookeeper:
                description: |-
                  Serves legacy tools that use `--zookeeper` at the Service <name>-zookeeper. Disabled if omitted.
                  Enabling or disabling it causes a rolling restart.
                properties:
                  allowAnonymous:
                    description: |-
                      Serves ZooKeeper clients, which cannot authenticate, even if a listener requires authentication.
                      Default: false.
                    type: boolean
                  port:
                    default: 2181
                    description: Port of the Service for ZooKeeper clients.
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
            - message: 'the broker ids of a pool overlap those of spec.brokers, which start at 0: increase its firstId, or set spec.brokers to 0'
              rule: '!has(self.pools) || self.pools.all(one, one.brokers == 0 || one.firstId >= self.brokers)'
            - message: 'spec.zookeeper and spec.authorization exclude each other: ZooKeeper-based tools cannot authenticate; use tools with --bootstrap-server'
              rule: '!has(self.zookeeper) || !has(self.authorization)'
            - message: with spec.zookeeper, no listener can be named zookeeper or have port 2181
              rule: '!has(self.zookeeper) || !has(self.listeners) || self.listeners.all(one, one.name != ''zookeeper'' && one.port != 2181)'
            - message: spec.restApi.port must differ from the ports of listeners and the schema registry, and from 2181, 9091, 9092 and 9404
              rule: '!has(self.restApi) || !(self.restApi.port in [2181, 9091, 9092, 9404]) && (!has(self.schemaRegistry) || self.schemaRegistry.port != self.restApi.port) && (!has(self.listeners) || self.listeners.all(one, one.port != self.restApi.port))'
            - message: spec.restApi.listener must be the name of one of spec.listeners
              rule: '!has(self.restApi) || !has(self.restApi.listener) || has(self.listeners) && self.listeners.exists(one, one.name == self.restApi.listener)'
            - message: 'spec.schemaRegistry needs a port of its own: not that of a listener, nor 2181, 9091, 9092 or 9404'
              rule: '!has(self.schemaRegistry) || !(self.schemaRegistry.port in [2181, 9091, 9092, 9404]) && (!has(self.listeners) || self.listeners.all(one, one.port != self.schemaRegistry.port))'
            - message: spec.schemaRegistry.listener must be the name of one of spec.listeners
              rule: '!has(self.schemaRegistry) || !has(self.schemaRegistry.listener) || has(self.listeners) && self.listeners.exists(one, one.name == self.schemaRegistry.listener)'
            - message: 'spec.restoreFrom and spec.copyOf exclude each other: use restoreFrom for a permanent cluster and copyOf for a disposable one'
              rule: '!has(self.restoreFrom) || !has(self.copyOf)'
            - message: 'spec.restoreFrom needs spec.objectStorage with another url: a restored cluster writes to a prefix of its own'
              rule: '!has(self.restoreFrom) || has(self.objectStorage) && self.objectStorage.url != self.restoreFrom.url'
            - message: 'spec.copyOf needs spec.objectStorage with another url: a copy writes to a prefix of its own'
              rule: '!has(self.copyOf) || has(self.objectStorage) && self.objectStorage.url != self.copyOf.url'
            - message: 'spec.copyOf needs storage.deleteWithCluster: true: the volumes of a copy are unusable after its data in the bucket is deleted'
              rule: '!has(self.copyOf) || self.storage.deleteWithCluster'
          status:
            default:
              observedGeneration: -1
            description: The observed state of a cluster.
            properties:
              brokers:
                default: 0
                description: Brokers that have a pod.
                format: int32
                type: integer
              bytesToMove:
                default: 0
                description: Bytes that new replicas still have to copy, as reported by leaders. Updated every few seconds.
                format: int64
                type: integer
              carriedOut:
                additionalProperties:
                  items:
                    type: string
                  type: array
                description: |-
                  Completed one-time requests, keyed by annotation. A completed request is ignored if it stays in the
                  annotation or is re-applied. To repeat it, append `#` and any text.
                type: object
              clusterId:
                description: The cluster id as Kafka clients see it.
                type: string
              conditions:
                description: Conditions. Ready reports whether the cluster is serving clients and, if not, what to do.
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
                description: The image that all brokers run, or ran before the current upgrade. See the Upgraded condition.
                type: string
              listeners:
                description: Where clients connect.
                items:
                  description: The address of one listener.
                  properties:
                    bootstrapServers:
                      description: The value for the clients' bootstrap.servers.
                      type: string
                    certificates:
                      description: PEM certificates for clients to trust, if the listener uses TLS.
                      items:
                        type: string
                      type: array
                    name:
                      description: Name of the listener.
                      type: string
                    routes:
                      description: The routes of a `tlsroute` or `route` listener.
                      items:
                        description: The state of one TLSRoute or OpenShift Route.
                        properties:
                          accepted:
                            description: Whether the gateway or router has accepted the route.
                            type: boolean
                          host:
                            description: The route's host name.
                            type: string
                          kind:
                            description: TLSRoute or Route.
                            type: string
                          message:
                            description: Why the route is not accepted.
                            type: string
                          name:
                            description: Name of the route.
                            type: string
                        required:
                        - accepted
                        - kind
                        - name
                        type: object
                      type: array
                    tokenEndpoint:
                      description: |-
                        The value for librdkafka's sasl.oauthbearer.token.endpoint.url, if the listener uses token
                        authentication.
                      type: string
                  required:
                  - bootstrapServers
                  - name
                  type: object
                type: array
              missingTopics:
                description: |-
                  Topics whose KafkaTopic disappeared without the operator observing a deletion. Their data is kept for
                  a day.
                items:
                  description: |-
                    A topic that has data but no KafkaTopic.

                    To adopt it, create a KafkaTopic with the annotation `milena.dev/topic-id: <topicId>`; to drop it, add its id
                    to the annotation `milena.dev/drop-topics` of the KafkaCluster.
                  properties:
                    keepUntil:
                      description: When the topic's data will be deleted, unless a new KafkaTopic adopts it before then.
                      format: date-time
                      type: string
                    partitions:
                      description: Number of the topic's partitions that the cluster knows of.
                      format: int32
                      type: integer
                    since:
                      description: When the operator found that the KafkaTopic was missing.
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
                default: -1
                description: The spec generation that this status describes, or -1 until the operator has reconciled the resource.
                format: int64
                type: integer
              offlinePartitions:
                default: 0
                description: 'Partitions without a leader: clients can neither produce to them nor consume from them.'
                format: int32
                type: integer
              partitions:
                default: 0
                description: Number of partitions.
                format: int32
                type: integer
              partitionsMoved:
                default: 0
                description: |-
                  Partitions whose reassignment has completed since the current moves began. Resets to 0 when nothing is
                  left to move.
                format: int32
                type: integer
              readyBrokers:
                default: 0
                description: Brokers that serve clients.
                format: int32
                type: integer
              reassigningPartitions:
                default: 0
                description: Partitions that are being reassigned.
                format: int32
                type: integer
              replacing:
                description: The broker whose disks are being replaced.
                properties:
                  broker:
                    description: Broker id.
                    format: int32
                    type: integer
                  claims:
                    default: []
                    description: UIDs of the broker's old PersistentVolumeClaims, which the operator deletes.
                    items:
                      type: string
                    type: array
                  generation:
                    default: ''
                    description: |-
                      Identifies the data directory that the broker had before the replacement (its log generation). Empty
                      if unknown.
                    type: string
                  lostNode:
                    description: |-
                      The node that was lost together with the broker's volumes. Absent if a user requested the replacement
                      with the annotation milena.dev/replace-brokers.
                    type: string
                required:
                - broker
                type: object
              replicasToMove:
                default: 0
                description: |-
                  Replicas that are queued to move off drained brokers or onto new brokers, not counting
                  reassigningPartitions.
                format: int32
                type: integer
              returningBrokers:
                description: The drained brokers that restore the partitions' spread over the zones when they return.
                items:
                  description: A drained broker whose zone had a replica of nearly every partition.
                  properties:
                    id:
                      description: Broker id.
                      format: int32
                      type: integer
                    zone:
                      description: The broker's zone before the drain. In another zone, the broker gets only its share.
                      type: string
                  required:
                  - id
                  - zone
                  type: object
                type: array
              schemaRegistryUrl:
                description: The value for the clients' schema.registry.url, if spec.schemaRegistry is set.
                type: string
              selector:
                description: Label selector of the brokers' pods, for the scale subresource.
                type: string
              settledBrokers:
                description: |-
                  Ids of the brokers that have received their share of the partitions. The operator moves partitions
                  onto a new broker automatically and then adds it here.
                items:
                  format: int32
                  type: integer
                type: array
              topics:
                default: 0
                description: Number of topics.
                format: int32
                type: integer
              underReplicatedPartitions:
                default: 0
                description: Partitions with an out-of-sync replica. They are available, but tolerate fewer broker failures.
                format: int32
                type: integer
              version:
                description: Version of Milena that every broker runs. Absent while brokers run different versions.
                type: string
            type: object
        required:
        - spec
        title: KafkaCluster
        type: object
        x-kubernetes-validations:
        - message: 'the name of a KafkaCluster has at most 48 characters: lower-case letters, digits and "-", beginning with a letter'
          rule: size(self.metadata.name) <= 48 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'the name of a KafkaCluster must not end with -bootstrap: that suffix is reserved for Services'
          rule: '!self.metadata.name.endsWith(''-bootstrap'')'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.brokers
        statusReplicasPath: .status.brokers
      status: {}
