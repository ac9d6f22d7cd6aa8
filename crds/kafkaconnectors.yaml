# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kafkaconnectors.milena.dev
spec:
  group: milena.dev
  names:
    categories:
    - milena
    kind: KafkaConnector
    plural: kafkaconnectors
    shortNames:
    - kctr
    singular: kafkaconnector
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Its KafkaConnect
      jsonPath: .spec.connect
      name: Connect
      type: string
    - description: Whether it and its tasks are as the spec says
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: How it fares, in one word
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - description: Tasks that run
      jsonPath: .status.runningTasks
      name: Tasks
      type: integer
    - description: Records that a sink has yet to commit
      jsonPath: .status.lag
      name: Lag
      type: integer
    - description: Restarts since it last ran well
      jsonPath: .status.restarts
      name: Restarts
      type: integer
    - description: Its class
      jsonPath: .spec.class
      name: Class
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A connector of Apache Kafka Connect, with the name of this object, on the workers of a KafkaConnect.
        properties:
          spec:
            description: What the user wants of a connector.
            properties:
              autoRestart:
                description: 'Whether what has failed is restarted. Left out: it is, with growing pauses and without end.'
                properties:
                  enabled:
                    default: true
                    description: With false it stays as it is.
                    type: boolean
                  maxRestarts:
                    description: 'After so many restarts in a row it stays as it is. Left out: no limit.'
                    format: int32
                    minimum: 0.0
                    type: integer
                type: object
              class:
                description: 'The connector''s class: one of status.connectorPlugins of the KafkaConnect.'
                maxLength: 1024
                minLength: 1
                type: string
              config:
                additionalProperties:
                  x-kubernetes-preserve-unknown-fields: true
                description: The connector's settings. ${secrets:NAME:KEY} stands for a key of a Secret in this namespace.
                type: object
              connect:
                description: Name of the KafkaConnect, in this namespace.
                maxLength: 253
                minLength: 1
                type: string
              state:
                default: running
                description: Whether it runs. Paused tasks keep their connections; a stopped connector has no tasks.
                enum:
                - running
                - paused
                - stopped
                type: string
              tasksMax:
                description: 'Most tasks that it may have. Left out: one.'
                format: int32
                minimum: 1.0
                type: integer
              version:
                description: The version of the class, where workers have several (Kafka 4.1 and newer).
                maxLength: 253
                minLength: 1
                type: string
            required:
            - class
            - connect
            type: object
          status:
            description: What the operator sees of a connector.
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
              conditions:
                description: Conditions; the one of type Ready says whether connector and tasks are as the spec says, and if not why.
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
              lag:
                description: 'Of a sink on a KafkaCluster: records behind its committed offsets.'
                format: int64
                type: integer
              lastRestart:
                description: When it did so last.
                format: date-time
                type: string
              nextRestart:
                description: When it does so next.
                format: date-time
                type: string
              observedGeneration:
                description: The generation of the spec that this status speaks of.
                format: int64
                type: integer
              offsets:
                description: Its committed offsets, each with partition and offset as the connector defines them; up to 32 KB of them.
                items:
                  type: object
                  x-kubernetes-map-type: atomic
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              restarts:
                default: 0
                description: How often the operator has restarted it since it last ran well, or since its spec changed.
                format: int32
                type: integer
              runningTasks:
                default: 0
                description: Tasks that run.
                format: int32
                type: integer
              state:
                description: 'The state of the connector itself, as Kafka Connect says it: RUNNING, PAUSED, STOPPED, FAILED, UNASSIGNED, RESTARTING.'
                type: string
              tasks:
                description: Its first 200 tasks.
                items:
                  description: How one task fares.
                  properties:
                    error:
                      description: Why it has failed. The pod's log has the stack trace.
                      type: string
                    id:
                      default: 0
                      description: Its number.
                      format: int32
                      type: integer
                    state:
                      default: ''
                      description: Its state, as Kafka Connect says it.
                      type: string
                    worker:
                      default: ''
                      description: The pod in which it runs.
                      type: string
                  type: object
                type: array
              topics:
                description: The first 200 topics that it has used.
                items:
                  type: string
                type: array
              type:
                description: source or sink.
                type: string
            type: object
        required:
        - spec
        title: KafkaConnector
        type: object
    selectableFields:
    - jsonPath: .spec.connect
    served: true
    storage: true
    subresources:
      status: {}
