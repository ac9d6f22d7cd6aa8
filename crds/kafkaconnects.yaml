# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kafkaconnects.milena.dev
spec:
  group: milena.dev
  names:
    categories:
    - milena
    kind: KafkaConnect
    plural: kafkaconnects
    shortNames:
    - kcon
    singular: kafkaconnect
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Its KafkaCluster
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Workers that serve
      jsonPath: .status.readyReplicas
      name: Workers
      type: integer
    - description: Whether all workers serve as the spec says
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Why, in one word
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Workers of Apache Kafka Connect, which run the KafkaConnectors that name them.
        properties:
          spec:
            description: What the user wants of a group of workers.
            properties:
              acls:
                description: |-
                  What the KafkaUser <name>-connect may do beyond what workers need for themselves, as in a KafkaUser. Left out: read,
                  write and make all topics, and use all groups.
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
              bootstrapServers:
                description: 'Instead of cluster: host:port of brokers of any Kafka. config then says how workers encrypt and log in.'
                maxLength: 4096
                minLength: 1
                type: string
              cluster:
                description: Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
                maxLength: 253
                minLength: 1
                type: string
              config:
                additionalProperties:
                  x-kubernetes-preserve-unknown-fields: true
                description: |-
                  Worker settings under Kafka Connect's own names. ${secrets:NAME:KEY} stands for a key of a Secret in this namespace.
                  Workers restart one by one for a change.
                type: object
              configStorageTopic:
                description: 'The topic with the connectors'' settings. Left out: <groupId>-configs.'
                maxLength: 249
                minLength: 1
                type: string
              groupId:
                description: 'The workers'' group. Left out: <name>-connect, behind "<namespace>." where the cluster is in another namespace.'
                maxLength: 240
                minLength: 1
                type: string
              image:
                description: 'An image with Apache Kafka Connect, Java and a shell: Apache Kafka''s, Strimzi''s, Debezium''s, Confluent''s, or one built on these.'
                maxLength: 1024
                minLength: 1
                type: string
              jvmOptions:
                description: Options of the JVM, for example -Xmx2g. The heap is otherwise 70% of the memory limit, or 1 GB without a limit.
                items:
                  type: string
                type: array
              listener:
                description: 'The listener of the KafkaCluster at which workers connect. Left out: one inside Kubernetes, with a login if there is one.'
                maxLength: 11
                minLength: 1
                type: string
              loggers:
                additionalProperties:
                  type: string
                description: 'Log levels by logger, for example io.debezium: DEBUG. That of root is INFO unless it is set here.'
                type: object
              networkPolicyPeers:
                description: Pods that may reach the workers' REST interface beside the operator, as in `from` of a NetworkPolicy.
                items:
                  type: object
                  x-kubernetes-map-type: atomic
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              offsetStorageTopic:
                description: 'The topic with the offsets of source connectors. Left out: <groupId>-offsets.'
                maxLength: 249
                minLength: 1
                type: string
              plugins:
                description: Connectors, converters and transformations from other images.
                items:
                  description: Classes that are loaded together, and apart from those of other plugins.
                  properties:
                    artifacts:
                      description: The images with its jars.
                      items:
                        description: An image with jars.
                        properties:
                          path:
                            description: 'The folder in the image that has the jars. Left out: the whole image, which only the type image can take.'
                            maxLength: 1024
                            minLength: 1
                            type: string
                          pullPolicy:
                            description: When the image is pulled.
                            enum:
                            - Always
                            - IfNotPresent
                            - Never
                            type: string
                          reference:
                            description: The image.
                            maxLength: 1024
                            minLength: 1
                            type: string
                          type:
                            default: image
                            description: How workers get its files.
                            enum:
                            - image
                            - copy
                            type: string
                        required:
                        - reference
                        type: object
                      maxItems: 16
                      minItems: 1
                      type: array
                    name:
                      description: Its name.
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-zA-Z0-9][-a-zA-Z0-9_.]*$
                      type: string
                  required:
                  - artifacts
                  - name
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
                x-kubernetes-validations:
                - message: 'an artifact of type copy needs a path: the folder of the image that has the jars'
                  rule: self.all(plugin, plugin.artifacts.all(one, one.type != 'copy' || has(one.path)))
              pod:
                description: Where the workers' pods run and what they carry.
                properties:
                  affinity:
                    description: Affinity of the pods.
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations to add to the pods.
                    type: object
                  containerSecurityContext:
                    description: The securityContext of the worker's container, laid over the operator's.
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  env:
                    description: Environment variables of the worker, as in a container's env.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  imagePullPolicy:
                    description: When the workers' image is pulled.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    type: string
                  imagePullSecrets:
                    description: 'Secrets with which images are pulled, each as {name: …}.'
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  initContainers:
                    description: Containers that run before the worker.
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
                    type: string
                  securityContext:
                    description: The pod's securityContext, laid over the operator's. `{}` leaves user and groups to the platform.
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-preserve-unknown-fields: true
                  serviceAccountName:
                    description: 'The pods'' ServiceAccount. Left out: <name>-connect, which the operator makes.'
                    type: string
                  sidecars:
                    description: Containers that run beside the worker.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  tolerations:
                    description: Taints of nodes that the pods tolerate.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  topologySpreadConstraints:
                    description: How the pods spread over the cluster.
                    items:
                      type: object
                      x-kubernetes-map-type: atomic
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  volumeMounts:
                    description: Where the worker's container has them, as in a container's volumeMounts.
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
              replicas:
                default: 1
                description: How many workers run.
                format: int32
                maximum: 1000.0
                minimum: 0.0
                type: integer
              resources:
                description: 'CPU and memory of each worker, as in a container''s resources. Left out: it requests 100m and 512Mi, and has no limits.'
                type: object
                x-kubernetes-map-type: atomic
                x-kubernetes-preserve-unknown-fields: true
              statusStorageTopic:
                description: 'The topic with the states of connectors and tasks. Left out: <groupId>-status.'
                maxLength: 249
                minLength: 1
                type: string
              user:
                description: 'The KafkaUser in this namespace as which workers log in. Left out: the operator makes <name>-connect where one is needed.'
                maxLength: 253
                minLength: 1
                type: string
            required:
            - image
            type: object
            x-kubernetes-validations:
            - message: give either spec.cluster, the name of a KafkaCluster, or spec.bootstrapServers for another Kafka
              rule: has(self.cluster) != has(self.bootstrapServers)
            - message: 'spec.listener, spec.user and spec.acls need spec.cluster: for another Kafka the login stands in spec.config'
              rule: has(self.cluster) || !has(self.listener) && !has(self.user) && !has(self.acls)
            - message: 'spec.user and spec.acls exclude each other: that KafkaUser has its own rights'
              rule: '!has(self.user) || !has(self.acls)'
          status:
            description: What the operator sees of the workers.
            properties:
              conditions:
                description: Conditions; the one of type Ready says whether all workers serve as the spec says, and if not what to do.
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
              connectorPlugins:
                description: The connector classes that workers have.
                items:
                  description: A class that a KafkaConnector can name.
                  properties:
                    class:
                      default: ''
                      description: The class.
                      type: string
                    type:
                      default: ''
                      description: source or sink.
                      type: string
                    version:
                      description: Its version.
                      type: string
                  type: object
                type: array
              observedGeneration:
                description: The generation of the spec that this status speaks of.
                format: int64
                type: integer
              readyReplicas:
                default: 0
                description: Workers that serve.
                format: int32
                type: integer
              replicas:
                default: 0
                description: Workers that have a pod.
                format: int32
                type: integer
              selector:
                default: ''
                description: Label selector of the workers' pods, for the scale subresource.
                type: string
              url:
                default: ''
                description: The workers' REST interface.
                type: string
            type: object
        required:
        - spec
        title: KafkaConnect
        type: object
        x-kubernetes-validations:
        - message: 'the name of a KafkaConnect has at most 44 characters: lower-case letters, digits and "-", beginning with a letter'
          rule: size(self.metadata.name) <= 44 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
