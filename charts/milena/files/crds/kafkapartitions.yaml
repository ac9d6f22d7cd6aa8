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
                  By broker id: the broker epoch in which the broker was last elected for partitions in this object. A
                  broker with a different epoch has restarted since, and can lead again only in a new leader epoch.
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
                  Partitions whose state may be older than one that brokers have acted on, with the reason. They have no
                  leader until the newest state that a replica remembers is restored.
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
                  The etcd restore, as declared in the KafkaCluster's annotation, that this object has processed.
                  Partitions that are not held are up to date.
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
