# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kafkapartitions.milena.dev
spec:
  group: milena.dev
  names:
    kind: KafkaPartitions
    plural: kafkapartitions
    shortNames:
    - kp
    - mkp
    singular: kafkapartitions
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Name of the KafkaCluster
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: State of partitions, written only by the operator and partition leaders. To inspect a topic, use its KafkaTopic.
        properties:
          spec:
            description: The state of partitions, and the ids of topics that were deleted.
            properties:
              brokerEpochs:
                additionalProperties:
                  format: int64
                  type: integer
                description: |-
                  By broker id: the broker's epoch when it was last elected for a partition in this object. If that
                  epoch has changed, the broker has restarted and needs a new leader epoch to lead again.
                type: object
                x-kubernetes-map-type: atomic
              cluster:
                description: Name of the KafkaCluster.
                type: string
              deleted:
                additionalProperties:
                  type: string
                default: {}
                description: Ids of deleted topics, with the time of the deletion. Brokers drop their data.
                type: object
                x-kubernetes-map-type: atomic
              held:
                additionalProperties:
                  type: string
                description: |-
                  Partitions whose stored state may be outdated, such as after an etcd restore, with the reason. They
                  have no leader until the operator has recovered their newest state from the replicas.
                type: object
                x-kubernetes-map-type: atomic
              moves:
                additionalProperties:
                  type: string
                description: Cause and start time of each reassignment that adds replicas, by `<topic id>/<partition>`. Written by the operator.
                type: object
                x-kubernetes-map-type: atomic
              partitions:
                additionalProperties:
                  type: string
                default: {}
                description: |-
                  State by partition, `<topic id>/<partition>`: replicas, leader, leader epoch, partition epoch, in-sync
                  replicas, eligible leader replicas.
                type: object
                x-kubernetes-map-type: atomic
              remote:
                additionalProperties:
                  type: string
                description: Whether a partition has records in the bucket, by `<topic id>/<partition>`. Written by the partition's leader.
                type: object
                x-kubernetes-map-type: atomic
              restorable:
                additionalProperties:
                  type: string
                description: Soft-deleted topics by id. Each value contains the KafkaTopic's spec and the states of its partitions.
                type: object
                x-kubernetes-map-type: atomic
              restored:
                description: |-
                  Id of the last etcd restore that the operator has processed for this object, from the KafkaCluster's
                  milena.dev/restored annotation. Partitions not in `held` are up to date.
                type: string
            required:
            - cluster
            type: object
        required:
        - spec
        title: KafkaPartitions
        type: object
    selectableFields:
    - jsonPath: .spec.cluster
    served: true
    storage: true
