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
    singular: kafkatopic
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Its KafkaCluster
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Partitions wanted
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
    - description: Partitions of which some replica is not in sync
      jsonPath: .status.underReplicatedPartitions
      name: Under-Replicated
      type: integer
    - description: Why, in one word
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - description: What the object says and the topic cannot follow
      jsonPath: .status.conditions[?(@.type=="SpecApplied")].reason
      name: Differs
      priority: 1
      type: string
    - description: Whether no partition is made or moved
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
            description: What the user wants of a topic.
            properties:
              cluster:
                description: |-
                  Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
                  A topic that has partitions stays in its cluster.
                maxLength: 253
                minLength: 1
                type: string
              config:
                description: Topic settings under Kafka's own names. A setting that is taken out goes back to the cluster's default.
                properties:
                  cleanup.policy:
                    description: 'What happens to old records: `delete` drops segments beyond the retention, `compact` keeps the last record of each key, both together do both, an empty list keeps everything. Default: delete.'
                    maxLength: 32767
                    pattern: ^((compact|delete)( *, *(compact|delete))*)?$
                    type: string
                  compression.gzip.level:
                    description: 'Level of gzip where compression.type is gzip; -1 is gzip''s own default. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: -1 to 9, not 0'
                      rule: int(self) >= -1 && int(self) <= 9 && int(self) != 0
                  compression.lz4.level:
                    description: 'Level of lz4 where compression.type is lz4. Default: 9.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 17'
                      rule: int(self) >= 1 && int(self) <= 17
                  compression.type:
                    description: 'How records are compressed on disk. `producer` keeps what the producer sent, which costs least. Default: producer.'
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
                    description: 'Level of zstd where compression.type is zstd. Default: 3.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: -131072 to 22'
                      rule: int(self) >= -131072 && int(self) <= 22
                  confluent.key.schema.validation:
                    description: 'Refuse records whose key does not carry the id of a schema that its subject has in the cluster''s registry. Default: false.'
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
                    description: 'How the subject of a key is named. Default: io.confluent.kafka.serializers.subject.TopicNameStrategy.'
                    enum:
                    - io.confluent.kafka.serializers.subject.TopicNameStrategy
                    - io.confluent.kafka.serializers.subject.RecordNameStrategy
                    - io.confluent.kafka.serializers.subject.TopicRecordNameStrategy
                    maxLength: 32767
                    type: string
                  confluent.value.schema.validation:
                    description: 'Refuse records whose value does not carry the id of a schema that its subject has in the cluster''s registry. Default: false.'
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
                    description: 'How the subject of a value is named. Default: io.confluent.kafka.serializers.subject.TopicNameStrategy.'
                    enum:
                    - io.confluent.kafka.serializers.subject.TopicNameStrategy
                    - io.confluent.kafka.serializers.subject.RecordNameStrategy
                    - io.confluent.kafka.serializers.subject.TopicRecordNameStrategy
                    maxLength: 32767
                    type: string
                  delete.retention.ms:
                    description: 'How long a compacted topic keeps the marker of a deleted key. A consumer that reads from the start within this time sees every deletion. Default: 86400000.'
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
                    description: 'How long the file of a dropped segment stays on disk. Default: 60000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  flush.messages:
                    description: 'Sync to disk after this many records. By default the operating system decides; 1 syncs every write. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  flush.ms:
                    description: 'Sync to disk what is unsynced for this long. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  follower.replication.throttled.replicas:
                    description: Replicas whose fetching is throttled, as partition:broker; * is all.
                    maxLength: 32767
                    pattern: ^([*]|[0-9]+:[0-9]+( *, *[0-9]+:[0-9]+)*)?$
                    type: string
                  index.interval.bytes:
                    description: 'An index entry follows after this many bytes of records: fewer make reads start closer to their offset, and indexes larger. Default: 4096.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  leader.replication.throttled.replicas:
                    description: Replicas whose sending is throttled, as partition:broker; * is all.
                    maxLength: 32767
                    pattern: ^([*]|[0-9]+:[0-9]+( *, *[0-9]+:[0-9]+)*)?$
                    type: string
                  local.retention.bytes:
                    description: 'Size that a tiered topic keeps on the broker; -2 stands for retention.bytes. Default: -2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2'
                      rule: int(self) >= -2
                  local.retention.ms:
                    description: 'Time that a tiered topic keeps on the broker; -2 stands for retention.ms. Default: -2.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -2'
                      rule: int(self) >= -2
                  max.compaction.lag.ms:
                    description: 'A record is compacted at the latest after this time. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  max.decompressed.message.bytes:
                    description: 'Largest record that is taken in a compressed batch, in bytes after decompression. Default: 2147483639.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: 1 to 2147483639'
                      rule: int(self) >= 1 && int(self) <= 2147483639
                  max.message.bytes:
                    description: 'Largest batch of records that is taken, after compression, with its header. Default: 1048588.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0, at most 2147483647'
                      rule: int(self) >= 0 && int(self) <= 2147483647
                  message.timestamp.after.max.ms:
                    description: 'How far the time of a record may be ahead of the broker''s clock, where the producer gives the time. Default: 3600000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  message.timestamp.before.max.ms:
                    description: 'How far the time of a record may be behind the broker''s clock, where the producer gives the time. Default: 9223372036854775807.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  message.timestamp.type:
                    description: 'Whose time a record carries: the producer''s (`CreateTime`) or the broker''s at the append (`LogAppendTime`). Default: CreateTime.'
                    enum:
                    - CreateTime
                    - LogAppendTime
                    maxLength: 32767
                    type: string
                  min.cleanable.dirty.ratio:
                    description: 'Share of a log that is not compacted yet from which on compaction is worth while. Default: 0.5.'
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
                    description: 'A record stays as it is for at least this time before it is compacted. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  min.insync.replicas:
                    description: 'How many replicas must have a record before a producer with acks=all hears that it is safe. With fewer in sync such writes are refused. Default: 1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1, at most 2147483647'
                      rule: int(self) >= 1 && int(self) <= 2147483647
                  preallocate:
                    description: 'Take all of a segment''s space on disk with its first records, rather than bit by bit as it grows. What is not used is given back when the segment is complete. Default: false.'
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
                    description: 'A closed segment goes to the bucket once so many bytes follow it, or by remote.copy.lag.ms; -1 stands for local.retention.bytes. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  remote.copy.lag.ms:
                    description: 'A closed segment goes to the bucket once its last record is so old, or by remote.copy.lag.bytes; -1 stands for local.retention.ms. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  remote.log.copy.disable:
                    description: 'Copy nothing more to the bucket; what is there is still read. Default: false.'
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
                    description: 'Delete what the bucket has of the topic when remote.storage.enable is switched off, which is refused otherwise. A compacted topic keeps its records in the bucket. Default: false.'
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
                    description: 'How large a partition grows before its oldest segments are dropped; -1 is without limit. Default: -1.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                  retention.ms:
                    description: 'How long records are kept; -1 is for ever. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least -1'
                      rule: int(self) >= -1
                  segment.bytes:
                    description: 'Size of a segment''s file. Retention drops whole segments, so smaller ones follow it more closely. Default: 1073741824.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1048576, at most 2147483647'
                      rule: int(self) >= 1048576 && int(self) <= 2147483647
                  segment.index.bytes:
                    description: 'Largest index of a segment; a full index begins a new segment. Default: 10485760.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 4, at most 2147483647'
                      rule: int(self) >= 4 && int(self) <= 2147483647
                  segment.jitter.ms:
                    description: 'Up to this much is taken off segment.ms at random, so that segments of many partitions do not end together. Default: 0.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 0'
                      rule: int(self) >= 0
                  segment.ms:
                    description: 'After this time a new segment begins even if the last is not full. Default: 604800000.'
                    pattern: ^[+-]?[0-9]{1,19}$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'allowed: at least 1'
                      rule: int(self) >= 1
                  unclean.leader.election.enable:
                    description: 'Let a replica lead that may lack acknowledged records, when no other is left. Each such election is reported. Default: false.'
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
              partitions:
                default: 1
                description: How many partitions the topic has. More are made; none is taken away.
                format: int32
                maximum: 10000.0
                minimum: 1.0
                type: integer
              replicas:
                description: |-
                  How many brokers hold a copy of each partition. Where it changes, replicas are added or removed. Left out: the
                  cluster's default.replication.factor when the topic is made, and then what the topic has.
                format: int32
                maximum: 64.0
                minimum: 1.0
                type: integer
              topicName:
                description: |-
                  Kafka's name of the topic, where it is not the name of this object (`Orders.v1`). A topic that has
                  partitions keeps its name.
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
            description: What the operator sees of a topic.
            properties:
              carriedOut:
                additionalProperties:
                  items:
                    type: string
                  type: array
                description: |-
                  Requests that were carried out, by the annotation that asked for them. One that stands there still, or again, asks for
                  nothing new; with `#` and anything behind it, it does.
                type: object
              cluster:
                description: The KafkaCluster that has the topic's partitions.
                type: string
              conditions:
                description: Conditions; the one of type Ready says whether every partition has a leader, and if not what to do.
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
                description: The generation of the spec that this status speaks of.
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
                description: Partitions that move to other brokers, or to more or fewer of them.
                format: int32
                type: integer
              replicas:
                default: 0
                description: Replicas of each partition.
                format: int32
                type: integer
              topicId:
                description: The topic's id. A topic made anew under an old name has another one.
                type: string
              topicName:
                description: Kafka's name of the topic.
                type: string
              underReplicatedPartitions:
                default: 0
                description: Partitions of which some replica is not in sync.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: KafkaTopic
        type: object
        x-kubernetes-validations:
        - message: 'Topic name is invalid: the length of metadata.name is longer than the max allowed length 249; give a shorter name or spec.topicName'
          rule: has(self.spec.topicName) || size(self.metadata.name) <= 249
    selectableFields:
    - jsonPath: .spec.cluster
    served: true
    storage: true
    subresources:
      status: {}
