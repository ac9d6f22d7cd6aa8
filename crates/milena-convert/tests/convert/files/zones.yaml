# Pools that differ, and a listener with tokens.
apiVersion: kafka.strimzi.io/v1beta2
kind: Kafka
metadata:
  name: zones
  annotations: {strimzi.io/kraft: enabled, strimzi.io/node-pools: enabled}
spec:
  kafka:
    replicas: 1
    listeners:
    - {name: plain, port: 9092, type: internal, tls: false}
    - name: oauth
      port: 9404
      type: loadbalancer
      tls: true
      authentication:
        type: oauth
        validIssuerUri: https://login.example/realms/kafka
        jwksEndpointUri: https://login.example/realms/kafka/certs
        userNameClaim: preferred_username
        checkAudience: true
        clientId: kafka
      configuration:
        class: service.k8s.aws/nlb
        loadBalancerSourceRanges: [203.0.113.0/24]
        brokers: [{broker: 0, advertisedHost: b0.example}]
    authorization: {type: keycloak, tokenEndpointUri: "https://login.example/token"}
    template:
      pod: {priorityClassName: high, terminationGracePeriodSeconds: 120}
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaNodePool
metadata: {name: zone-a, labels: {strimzi.io/cluster: zones}}
spec: {replicas: 1, roles: [controller, broker], storage: {type: persistent-claim, size: 100Gi, class: zone-a, deleteClaim: true}}
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaNodePool
metadata: {name: zone-b, labels: {strimzi.io/cluster: zones}}
spec: {replicas: 1, roles: [broker], storage: {type: persistent-claim, size: 100Gi, class: zone-b}}
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaNodePool
metadata: {name: more-of-b, labels: {strimzi.io/cluster: zones}}
spec: {replicas: 1, roles: [broker], storage: {type: persistent-claim, size: 100Gi, class: zone-b}}
