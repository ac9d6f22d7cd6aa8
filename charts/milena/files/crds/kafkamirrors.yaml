# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kafkamirrors.milena.dev
spec:
  group: milena.dev
  names:
    categories:
    - milena
    kind: KafkaMirror
    plural: kafkamirrors
    shortNames:
    - km
    singular: kafkamirror
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Its KafkaCluster
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Which cluster takes records
      jsonPath: .status.serving
      name: Serving
      type: string
    - description: Whether it does what its spec says
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Records that only the source has
      jsonPath: .status.recordsBehind
      name: Records-Behind
      type: integer
    - description: Of the topic that is furthest behind
      jsonPath: .status.secondsBehind
      name: Seconds-Behind
      type: integer
    - description: Why, in one word
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - description: How many topics it has
      jsonPath: .status.topicCount
      name: Topics
      type: integer
    - description: The first of status.topics
      jsonPath: .status.topics[0].name
      name: Furthest-Behind
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Keeps topics and groups of another Kafka cluster in step with their offsets, and moves them here.
        properties:
          spec:
            description: What the user wants of a mirror.
            properties:
              bytesPerSecond:
                description: 'Most bytes a second that all brokers together fetch from the source. Left out: no limit.'
                format: int64
                minimum: 1.0
                type: integer
              cluster:
                description: Name of the KafkaCluster, in this namespace.
                maxLength: 253
                minLength: 1
                type: string
              groups:
                default:
                - '*'
                description: Groups whose offsets follow, and whose requests go to the source while it serves. Patterns as for topics.
                items:
                  type: string
                type: array
              keepSourceInStep:
                description: Whether what is written here after the cut is written to the source, too, so that it can serve again.
                type: boolean
              serving:
                default: Source
                description: Which cluster takes records. A change to Here is the cut.
                enum:
                - Source
                - Here
                type: string
              skipChecks:
                description: |-
                  Failed checks that do not block a cutover or a failback, by the names in the conditions: a config key, `group/NAME` or
                  `topic/NAME`. Patterns as for topics.
                items:
                  type: string
                type: array
              source:
                description: How the other cluster is reached.
                properties:
                  bootstrapServers:
                    description: host:port of some of its brokers, with commas between them.
                    maxLength: 4096
                    minLength: 1
                    type: string
                  config:
                    additionalProperties:
                      x-kubernetes-preserve-unknown-fields: true
                    description: 'Settings of Kafka''s clients under their own names: security.protocol, sasl.mechanism and others.'
                    type: object
                  secrets:
                    description: |-
                      Secrets in this namespace; a later one goes before an earlier one. Keys that are read: ca.crt; tls.crt and tls.key,
                      or user.crt and user.key; username and password; sasl.jaas.config; client.properties.
                    items:
                      type: string
                    type: array
                required:
                - bootstrapServers
                type: object
              topics:
                default:
                - '*'
                description: Names of topics. `*` stands for any text, and a leading `!` leaves out. Kafka's internal topics are never mirrored.
                items:
                  type: string
                type: array
              transactionalIds:
                default:
                - '*'
                description: Transactional ids whose requests go to the source while it serves. Patterns as for topics.
                items:
                  type: string
                type: array
            required:
            - cluster
            - source
            type: object
          status:
            description: What the operator sees of a mirror.
            properties:
              conditions:
                description: Conditions; the one of type Ready says whether the mirror does what its spec says, and if not what to do.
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
              mayBeMissing:
                description: 'After a cut without the source: what only the source may have, of the 200 topics that were furthest behind.'
                items:
                  description: Records of one topic that a cut without the source may have left there.
                  properties:
                    fromOffsets:
                      description: 'The first offset that may be missing, by partition: 0:120,1:98. Left out where the status has no room for it.'
                      type: string
                    records:
                      default: 0
                      description: How many records are known to be missing.
                      format: int64
                      type: integer
                    since:
                      description: Whatever the source took after this time may be missing. Left out where no broker could say.
                      format: date-time
                      type: string
                    topic:
                      default: ''
                      description: Kafka's name of the topic.
                      type: string
                  type: object
                type: array
              observedGeneration:
                description: The generation of the spec that this status speaks of.
                format: int64
                type: integer
              phase:
                default: Following
                description: How far a cut, or the way back, has come.
                enum:
                - Following
                - Draining
                - Holding
                - Here
                - Returning
                type: string
              recordsBehind:
                default: 0
                description: Records that only the source has.
                format: int64
                type: integer
              secondsBehind:
                default: 0
                description: How long ago the topic that is furthest behind had all that the source had.
                format: int64
                type: integer
              serving:
                default: Source
                description: Which cluster takes records now.
                enum:
                - Source
                - Here
                type: string
              topicCount:
                default: 0
                description: How many topics the mirror has.
                format: int32
                type: integer
              topics:
                description: The 200 topics that are furthest behind, in that order.
                items:
                  description: How far one topic is behind.
                  properties:
                    name:
                      default: ''
                      description: Kafka's name of the topic.
                      type: string
                    recordsBehind:
                      default: 0
                      description: Records that only the source has.
                      format: int64
                      type: integer
                    secondsBehind:
                      default: 0
                      description: How long ago it had all that the source had.
                      format: int64
                      type: integer
                  type: object
                type: array
            type: object
        required:
        - spec
        title: KafkaMirror
        type: object
    selectableFields:
    - jsonPath: .spec.cluster
    served: true
    storage: true
    subresources:
      status: {}
