# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kafkatopics.milena.dev
spec:
  group: milena.dev
  names:
    categories:
    - milena
    kind: KafkaTopic
    plural: kafkatopics
    shortNames:
    - kt
    - mkt
    singular: kafkatopic
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Name of the KafkaCluster
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Desired number of partitions
      jsonPath: .spec.partitions
      name: Partitions
      type: integer
    - description: Replicas of each partition
      jsonPath: .status.replicas
      name: Replicas
      type: integer
    - description: Whether every partition has a leader
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Partitions without a leader
      jsonPath: .status.offlinePartitions
      name: Offline
      type: integer
    - description: Partitions with an out-of-sync replica
      jsonPath: .status.underReplicatedPartitions
      name: Under-Replicated
      type: integer
    - description: Reason of the Ready condition
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - description: Why the spec cannot be applied
      jsonPath: .status.conditions[?(@.type=="SpecApplied")].reason
      name: Differs
      priority: 1
      type: string
    - description: Whether partition creation and reassignment are paused
      jsonPath: .status.conditions[?(@.type=="Paused")].status
      name: Paused
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A topic of a KafkaCluster. Topics that Kafka clients create appear here too.
        properties:
          spec:
            description: The desired state of a topic.
            properties:
              cluster:
                description: |-
                  Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
                  It cannot be changed after the partitions are created.
                maxLength: 253
                minLength: 1
                type: string
              config:
                description: Topic configuration, with Kafka's config keys. A removed key reverts to the cluster's default.
                properties:
                  cleanup.policy:
                    description: 'Cleanup policy for old records: `delete` removes segments past the retention, and `compact` keeps the latest record per key. Both can be combined. An empty list keeps everything. Default: delete.'
                    maxLength: 32767
                    pattern: ^((compact|delete)( *, *(compact|delete))*)?$
                    type: string
                  compression.gzip.level:
                    description: 'Compression level if compression.type is gzip; -1 is gzip''s default. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: -1 to 9, not 0'
                      rule: int(self) >= -1 && int(self) <= 9 && int(self) != 0
                  compression.lz4.level:
                    description: 'Compression level if compression.type is lz4. Default: 9.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 17'
                      rule: int(self) >= 1 && int(self) <= 17
                  compression.type:
                    description: 'Compression codec on disk. `producer` keeps the producer''s codec, which is cheapest. Default: producer.'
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
                    description: 'Compression level if compression.type is zstd. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: -131072 to 22'
                      rule: int(self) >= -131072 && int(self) <= 22
                  confluent.key.schema.validation:
                    description: 'Reject records whose key lacks the id of a schema registered under its subject in the cluster''s registry. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  confluent.key.subject.name.strategy:
                    description: 'How the schema registry subject for record keys is named. Default: io.confluent.kafka.serializers.subject.TopicNameStrategy.'
                    enum:
                    - io.confluent.kafka.serializers.subject.TopicNameStrategy
                    - io.confluent.kafka.serializers.subject.RecordNameStrategy
                    - io.confluent.kafka.serializers.subject.TopicRecordNameStrategy
                    maxLength: 32767
                    type: string
                  confluent.value.schema.validation:
                    description: 'Reject records whose value lacks the id of a schema registered under its subject in the cluster''s registry. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  confluent.value.subject.name.strategy:
                    description: 'How the schema registry subject for record values is named. Default: io.confluent.kafka.serializers.subject.TopicNameStrategy.'
                    enum:
                    - io.confluent.kafka.serializers.subject.TopicNameStrategy
                    - io.confluent.kafka.serializers.subject.RecordNameStrategy
                    - io.confluent.kafka.serializers.subject.TopicRecordNameStrategy
                    maxLength: 32767
                    type: string
                  delete.retention.ms:
                    description: 'How long a compacted topic keeps tombstones. A consumer that reads the whole log within this time sees every deletion. Default: 86400000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  errors.deadletterqueue.group.enable:
                    description: 'Let share groups use this topic as their dead-letter topic. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  file.delete.delay.ms:
                    description: 'Delay before the file of a deleted segment is removed from disk. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  flush.messages:
                    description: 'Sync to disk after this many records; 1 syncs every write. A partition whose in-sync replicas do not span two zones syncs every write anyway, unless milena.acks.mode is kafka. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  flush.ms:
                    description: 'Sync records to disk after at most this time. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  follower.replication.throttled.replicas:
                    description: Replicas that are throttled on the follower side, as partition:broker, or * for all.
                    maxLength: 32767
                    pattern: ^([*]|[0-9]+:[0-9]+( *, *[0-9]+:[0-9]+)*)?$
                    type: string
                  index.interval.bytes:
                    description: 'Bytes of records between index entries. Lower values let reads start closer to their offset but make indexes larger. Default: 4096.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  leader.replication.throttled.replicas:
                    description: Replicas that are throttled on the leader side, as partition:broker, or * for all.
                    maxLength: 32767
                    pattern: ^([*]|[0-9]+:[0-9]+( *, *[0-9]+:[0-9]+)*)?$
                    type: string
                  local.retention.bytes:
                    description: 'Size of a tiered partition that is kept on the broker''s disk; -2 means retention.bytes. Default: -2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2'
                      rule: int(self) >= -2
                  local.retention.ms:
                    description: 'How long a tiered topic''s records are kept on the broker''s disk; -2 means retention.ms. Default: -2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2'
                      rule: int(self) >= -2
                  max.compaction.lag.ms:
                    description: 'Maximum time that a record stays uncompacted. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  max.decompressed.message.bytes:
                    description: 'Maximum size of a record in a compressed batch, after decompression. Default: 2147483639.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 2147483639'
                      rule: int(self) >= 1 && int(self) <= 2147483639
                  max.message.bytes:
                    description: 'Maximum size of a record batch, after compression and including its header. Default: 1048588.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  message.timestamp.after.max.ms:
                    description: 'How far a producer''s record timestamp may be ahead of the broker''s clock. Default: 3600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  message.timestamp.before.max.ms:
                    description: 'How far a producer''s record timestamp may be behind the broker''s clock. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  message.timestamp.type:
                    description: 'Whether record timestamps are set by the producer (`CreateTime`) or by the broker on append (`LogAppendTime`). Default: CreateTime.'
                    enum:
                    - CreateTime
                    - LogAppendTime
                    maxLength: 32767
                    type: string
                  milena.acks.mode:
                    description: 'When a write is acknowledged. `durable` treats acks=1 as acks=all, and syncs every write to disk unless the in-sync replicas span two zones. `kafka` does neither, so a leader change or a power loss can lose acknowledged records. Default: durable.'
                    enum:
                    - durable
                    - kafka
                    maxLength: 32767
                    type: string
                  milena.replica.skip.history:
                    description: 'When a new replica skips the records that the bucket has. The partition then keeps only its last 2 minutes on disk. `moves` covers new brokers, drains and requested reassignments, and `moves-and-rebuilds` also replaced volumes. Applies only to tiered, uncompacted topics whose local retention is below their retention. Default: moves.'
                    enum:
                    - moves
                    - moves-and-rebuilds
                    - never
                    maxLength: 32767
                    type: string
                  milena.replication.transport:
                    description: 'How records travel between zones: from broker to broker (`direct`), or through the cluster''s bucket (`object-storage`), which avoids cross-zone charges and adds several hundred milliseconds of latency. Default: direct.'
                    enum:
                    - direct
                    - object-storage
                    maxLength: 32767
                    type: string
                  milena.retention.mode:
                    description: 'How retention.ms treats a segment whose records had expired over an hour before they were written. `durable` counts from the write, so that consumers can read replayed records. `kafka` counts from the records'' timestamps, so the next retention check deletes them. Default: durable.'
                    enum:
                    - durable
                    - kafka
                    maxLength: 32767
                    type: string
                  min.cleanable.dirty.ratio:
                    description: 'Minimum uncompacted fraction of a log at which it is compacted. Default: 0.5.'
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
                  min.compaction.lag.ms:
                    description: 'Minimum time that a record stays uncompacted. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  min.insync.replicas:
                    description: 'Minimum number of replicas that must have a record before it is acknowledged. With fewer in-sync replicas, writes are rejected. It applies to acks=all, and to acks=1 unless milena.acks.mode is kafka. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  preallocate:
                    description: 'Allocate a segment''s full size on disk at its first write. Unused space is released when the segment is rolled. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  remote.copy.lag.bytes:
                    description: 'A closed segment is uploaded once this many bytes follow it, or when remote.copy.lag.ms is reached; -1 means local.retention.bytes. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  remote.copy.lag.ms:
                    description: 'A closed segment is uploaded once its last record is this old, or when remote.copy.lag.bytes is reached; -1 means local.retention.ms. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  remote.log.copy.disable:
                    description: 'Stop uploading to the bucket. Uploaded records remain readable. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  remote.log.delete.on.disable:
                    description: 'Allow turning off remote.storage.enable, and delete the topic''s data in the bucket when it is turned off. A compacted topic keeps its records in the bucket. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  remote.storage.enable:
                    description: 'Keep closed segments in the cluster''s bucket. Default: false.'
                    enum:
                    - false
                    - 'false'
                    - true
                    - 'true'
                    maxItems: 0
                    maxLength: 64
                    maxProperties: 0
                    x-kubernetes-preserve-unknown-fields: true
                  retention.bytes:
                    description: 'Maximum size of a partition before its oldest segments are deleted; -1 means no limit. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  retention.ms:
                    description: 'How long records are kept; -1 means forever. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  segment.bytes:
                    description: 'Size of a segment file. Retention deletes whole segments, so smaller segments make it more precise. Default: 1073741824.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1048576, at most 2147483647'
                      rule: int(self) >= 1048576 && int(self) <= 2147483647
                  segment.index.bytes:
                    description: 'Maximum size of a segment''s index. A full index rolls the segment. Default: 10485760.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 4, at most 2147483647'
                      rule: int(self) >= 4 && int(self) <= 2147483647
                  segment.jitter.ms:
                    description: 'Maximum random jitter subtracted from segment.ms, so that many partitions do not roll at once. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  segment.ms:
                    description: 'A segment is rolled after this time even if it is not full. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  unclean.leader.election.enable:
                    description: 'As a last resort, elect a replica that may lack acknowledged records. Each such election is reported. Default: false.'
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
              partitions:
                default: 1
                description: Number of partitions. It can be increased but not decreased.
                format: int32
                maximum: 10000.0
                minimum: 1.0
                type: integer
              replicas:
                description: |-
                  Replication factor. Changing it adds or removes replicas. If omitted, the topic rises to the cluster's
                  default.replication.factor, and loses replicas only in a confirmed scale-down.
                format: int32
                maximum: 64.0
                minimum: 1.0
                type: integer
              topicName:
                description: |-
                  Kafka topic name, if it differs from the name of this object (`Orders.v1`). It cannot be changed after
                  the partitions are created.
                maxLength: 249
                type: string
                x-kubernetes-validations:
                - message: 'Topic name is invalid: it must not be empty, "." or ".."'
                  rule: self != '' && self != '.' && self != '..'
                - message: 'Topic name is invalid: it contains one or more characters other than ASCII alphanumerics, ".", "_" and "-"'
                  rule: self.matches('^[a-zA-Z0-9._-]*$')
            required:
            - cluster
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of a topic.
            properties:
              carriedOut:
                additionalProperties:
                  items:
                    type: string
                  type: array
                description: |-
                  Completed one-time requests, keyed by annotation. A completed request is ignored if it stays in the
                  annotation or is re-applied. To repeat it, append `#` and any text.
                type: object
              cluster:
                description: The KafkaCluster that has the topic's partitions.
                type: string
              conditions:
                description: Conditions. Ready reports whether every partition has a leader and, if not, what to do.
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
              observedGeneration:
                default: -1
                description: The spec generation that this status describes, or -1 until the operator has reconciled the resource.
                format: int64
                type: integer
              offlinePartitions:
                default: 0
                description: Partitions without a leader.
                format: int32
                type: integer
              partitions:
                default: 0
                description: Partitions that exist.
                format: int32
                type: integer
              reassigningPartitions:
                default: 0
                description: Partitions that are being reassigned, including changes of the replication factor.
                format: int32
                type: integer
              replicas:
                default: 0
                description: Replicas of each partition.
                format: int32
                type: integer
              topicId:
                description: The topic id. A topic that is re-created under the same name gets a new id.
                type: string
              topicName:
                description: Kafka topic name.
                type: string
              underReplicatedPartitions:
                default: 0
                description: Partitions with an out-of-sync replica.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: KafkaTopic
        type: object
        x-kubernetes-validations:
        - message: 'Topic name is invalid: the length of metadata.name is longer than the max allowed length 249; use a shorter name or set spec.topicName'
          rule: has(self.spec.topicName) || size(self.metadata.name) <= 249
    selectableFields:
    - jsonPath: .spec.cluster
    served: true
    storage: true
    subresources:
      status: {}
