# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kafkausers.milena.dev
spec:
  group: milena.dev
  names:
    categories:
    - milena
    kind: KafkaUser
    plural: kafkausers
    shortNames:
    - ku
    singular: kafkauser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Its KafkaCluster
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: How the user logs in
      jsonPath: .spec.authentication.type
      name: Authentication
      type: string
    - description: Whether the user can log in
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A user of a KafkaCluster: how they log in, what they may do, how much they may use. What kafka-acls.sh and kafka-configs.sh set for users appears here too.'
        properties:
          spec:
            description: What a user of a KafkaCluster logs in with and may do.
            properties:
              authentication:
                description: |-
                  What the operator is to make for the user to log in with. Left out: nothing, for ServiceAccounts and others that have
                  something.
                properties:
                  password:
                    description: 'A password that is there already. Left out: the operator makes one.'
                    properties:
                      valueFrom:
                        description: Where it is.
                        properties:
                          secretKeyRef:
                            description: A Secret of the same namespace.
                            properties:
                              key:
                                description: The key.
                                maxLength: 253
                                minLength: 1
                                type: string
                              name:
                                description: Name of the Secret.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - key
                            - name
                            type: object
                        required:
                        - secretKeyRef
                        type: object
                    required:
                    - valueFrom
                    type: object
                  type:
                    description: The way. The operator puts a password or a certificate into a Secret of the object's name.
                    enum:
                    - scram-sha-512
                    - scram-sha-256
                    - tls
                    - tls-external
                    type: string
                required:
                - type
                type: object
              authorization:
                description: What the user may do, and may not.
                properties:
                  acls:
                    default: []
                    description: The lists.
                    items:
                      description: One rule of a user's rights.
                      properties:
                        host:
                          default: '*'
                          description: From which address; `*` for any.
                          maxLength: 253
                          minLength: 1
                          type: string
                        operations:
                          description: What.
                          items:
                            description: What can be done with a resource, in Kafka's words.
                            enum:
                            - All
                            - Read
                            - Write
                            - Create
                            - Delete
                            - Alter
                            - Describe
                            - ClusterAction
                            - DescribeConfigs
                            - AlterConfigs
                            - IdempotentWrite
                            - TwoPhaseCommit
                            type: string
                          minItems: 1
                          type: array
                        resource:
                          description: On what.
                          properties:
                            name:
                              description: Its name; `*` for all. A cluster has none.
                              maxLength: 1024
                              minLength: 1
                              type: string
                            patternType:
                              default: literal
                              description: Whether names that begin so are meant, too.
                              enum:
                              - literal
                              - prefix
                              type: string
                            type:
                              description: Its kind.
                              enum:
                              - topic
                              - group
                              - cluster
                              - transactionalId
                              type: string
                          required:
                          - type
                          type: object
                        type:
                          default: allow
                          description: Whether it allows or denies. What one rule denies no other allows.
                          enum:
                          - allow
                          - deny
                          type: string
                      required:
                      - operations
                      - resource
                      type: object
                    type: array
                    x-kubernetes-validations:
                    - message: 'a rule about topics, groups or transactional ids needs resource.name: a name, or * for all'
                      rule: self.all(one, one.resource.type == 'cluster' || has(one.resource.name))
                  type:
                    default: simple
                    description: Kafka's access control lists.
                    enum:
                    - simple
                    type: string
                type: object
              cluster:
                description: |-
                  Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
                  A user who is there stays in that cluster: for another one make a new KafkaUser.
                maxLength: 253
                minLength: 1
                type: string
              quotas:
                description: How much the user may use.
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
              quotasByClient:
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
                description: How much the user may use by single clients, by client id; `<default>` for those that are not named.
                type: object
              userName:
                description: |-
                  Kafka's name of the user, where it is not the name of this object: `system:serviceaccount:shop:orders`, `CN=alice`, or
                  `*` for everybody. A user who is there keeps that name: for another one make a new KafkaUser.
                maxLength: 1024
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'userName is the name alone, without User: before it'
                  rule: '!self.startsWith(''User:'')'
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: 'authentication.password is for users with a password: type scram-sha-512 or scram-sha-256'
              rule: '!has(self.authentication) || !has(self.authentication.password) || self.authentication.type.startsWith(''scram-'')'
          status:
            description: What the operator sees of a user.
            properties:
              cluster:
                description: The KafkaCluster that the user belongs to, since they could log in there.
                type: string
              conditions:
                description: Conditions; the one of type Ready says whether the user can log in, and if not what to do.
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
              secret:
                description: The Secret with what the user logs in with.
                type: string
              username:
                description: Kafka's name of the user.
                type: string
            type: object
        required:
        - spec
        title: KafkaUser
        type: object
    selectableFields:
    - jsonPath: .spec.cluster
    served: true
    storage: true
    subresources:
      status: {}
