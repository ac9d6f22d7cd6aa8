apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaMirrorMaker2
metadata: {name: from-east}
spec:
  replicas: 2
  connectCluster: west
  clusters:
  - alias: east
    bootstrapServers: east-kafka-bootstrap:9093
    tls:
      trustedCertificates: [{secretName: east-cluster-ca-cert, certificate: ca.crt}]
    authentication:
      type: scram-sha-512
      username: mm2
      passwordSecret: {secretName: mm2, password: password}
  - {alias: west, bootstrapServers: "west-kafka-bootstrap:9092"}
  mirrors:
  - sourceCluster: east
    targetCluster: west
    sourceConnector: {tasksMax: 4}
    topicsPattern: 'orders\..*|payments-(eu|us), audit-\d+'
    topicsExcludePattern: '.*[\-\.]internal'
    groupsPattern: .*
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaMirrorMaker2
metadata: {name: from-cloud}
spec:
  target: {alias: west, bootstrapServers: "west-kafka-bootstrap:9092", groupId: mm2}
  mirrors:
  - source:
      alias: cloud
      bootstrapServers: cloud.example:9092
      tls: {trustedCertificates: []}
      authentication:
        type: plain
        username: KEY
        passwordSecret: {secretName: cloud, password: api-secret}
    topicsPattern: clicks
    groupsPattern: '[a-z]+'
---
apiVersion: v1
kind: Secret
metadata: {name: cloud}
stringData: {api-secret: cloud-secret}
