# The resources whose records are in records.jsonl, in the same order. Do not change them.
# A cluster with nearly every field set.
- apiVersion: milena.dev/v1alpha1
  kind: KafkaCluster
  metadata: &metadata {name: demo, uid: original, generation: 3}
  spec: &full
    brokers: 3
    storage: {size: 10Gi, volumes: 2, storageClassName: fast, deleteWithCluster: true}
    config: {min.insync.replicas: 2, auto.create.topics.enable: false, log.cleaner.min.cleanable.ratio: 0.25, compression.type: zstd}
    configByBroker: {"1": {log.cleaner.threads: 2}}
    configByGroup: {billing: {consumer.session.timeout.ms: 50000}}
    listeners:
      - name: external
        port: 9094
        type: loadbalancer
        tls: true
        authentication:
          type: oauth
          allowPlainText: true
          audience: kafka
          groupsClaim: groups
          groupsClaimDelimiter: ","
          jwksEndpointUri: https://issuer.example/keys
          maxSecondsWithoutReauthentication: 3600
          principalMappingRules: DEFAULT
          tlsTrustedCertificates: [{secretName: issuer, certificate: ca.crt}]
          userNameClaim: email
          validIssuerUri: https://issuer.example
        configuration:
          advertisedPort: 443
          bootstrap: {alternativeNames: [kafka.example], annotations: {a: b}, host: bootstrap.example, nodePort: 30000}
          brokerCertChainAndKey: {secretName: server, certificate: chain.pem, key: key.pem}
          brokers: [{broker: 0, advertisedHost: zero.example, advertisedPort: 444, host: route.example, nodePort: 30001}]
          externalTrafficPolicy: Local
          hostTemplate: broker-{nodeId}.example
          ipFamilies: [IPv4]
          ipFamilyPolicy: SingleStack
          loadBalancerClass: example.com/balancer
          loadBalancerSourceRanges: [10.0.0.0/8]
          parentRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge, namespace: net, port: 443, sectionName: tls}]
          routeLabels: {c: d}
    authorization: {type: simple, superUsers: [admin]}
    quotas: {users: {producerByteRate: 1000}}
    zookeeper: {port: 2182, allowAnonymous: true}
    schemaRegistry: {port: 8091, listener: external}
    restApi: {port: 8092, listener: external}
    serviceAccountAnnotations: {e: f}
    resources: {requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 2Gi}}
    pod:
      labels: {g: h}
      annotations: {i: j}
      nodeSelector: {disk: ssd}
      tolerations: [{key: kafka, operator: Exists, effect: NoSchedule}]
      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
      priorityClassName: high
      imagePullSecrets: [{name: registry}]
      securityContext: {fsGroup: 1000}
      containerSecurityContext: {runAsUser: 1000}
      env: [{name: K, value: l}]
      volumes: [{name: scratch, emptyDir: {}}]
      volumeMounts: [{name: scratch, mountPath: /scratch}]
      sidecars: [{name: agent, image: "agent:1"}]
      initContainers: [{name: prepare, image: "prepare:1"}]
    image: "broker:1"
    upgrade: {maxClusters: 2, syncTimeoutSeconds: 900, timeZone: Europe/Prague, windows: [{days: [Sat], from: "02:00", to: "04:00"}]}
    pools:
      - {name: large, firstId: 100, brokers: 2, storage: {size: 1Ti}, resources: {requests: {cpu: "2"}}, pod: {labels: {m: o}}}
    namespaces: {selector: {matchLabels: {team: a}}, rights: Any}
    balance: {enabled: false, afterSeconds: 60, diskFloorPercent: 40, diskTolerancePercent: 20, movesAtATime: 5,
              trafficFloorBytesPerSecond: 1024, trafficTolerancePercent: 50}
    zones: {fromNodes: false, leadNearProducers: true, readNearby: false, ranges: {a: [10.1.0.0/16]}}
    objectStorage: {url: "s3://bucket/demo", credentialsSecret: keys, endpoint: "https://s3.example", region: eu, serviceAccountAnnotations: {p: q}}
    restoreFrom: {url: "s3://bucket/old", moment: "2026-01-01T00:00:00Z", topics: [orders], excludeTopics: [logs]}
    copyOf: {url: "s3://bucket/other"}
# The same with a field that the checksum does not cover.
- apiVersion: milena.dev/v1alpha1
  kind: KafkaCluster
  metadata: *metadata
  spec: {<<: *full, minReadySeconds: 30}
# A cluster that relies on the defaults at the top level.
- apiVersion: milena.dev/v1alpha1
  kind: KafkaCluster
  metadata: *metadata
  spec: {storage: {size: 1Gi}}
# A cluster that relies on the defaults of the nested fields.
- apiVersion: milena.dev/v1alpha1
  kind: KafkaCluster
  metadata: *metadata
  spec:
    storage: {size: 1Gi}
    listeners:
      - {name: plain, port: 9092}
      - {name: tls, port: 9093, authentication: {type: tls}, configuration: {bootstrap: {}, brokers: [{broker: 0}], brokerCertChainAndKey: {secretName: server}, parentRefs: [{name: edge}]}}
    authorization: {}
    zookeeper: {}
    schemaRegistry: {}
    restApi: {}
    upgrade: {windows: [{from: "02:00", to: "04:00"}]}
    pools: [{name: large, firstId: 100, brokers: 2}]
    namespaces: {selector: {}}
    balance: {}
    zones: {}
    objectStorage: {url: "s3://bucket/demo"}
    restoreFrom: {url: "s3://bucket/old"}
- apiVersion: milena.dev/v1alpha1
  kind: KafkaTopic
  metadata: *metadata
  spec: {cluster: demo, partitions: 6, replicas: 5, config: {retention.ms: 1000, preallocate: true, cleanup.policy: compact}}
- apiVersion: milena.dev/v1alpha1
  kind: KafkaTopic
  metadata: *metadata
  spec: {cluster: demo, config: {retention.ms: soon}}
- apiVersion: milena.dev/v1alpha1
  kind: KafkaConnect
  metadata: *metadata
  spec:
    cluster: demo
    listener: tls
    bootstrapServers: "kafka.example:9092"
    user: connect
    replicas: 2
    image: "connect:1"
    groupId: workers
    configStorageTopic: configs
    offsetStorageTopic: offsets
    statusStorageTopic: statuses
    config: {offset.flush.interval.ms: 1000, key.converter.schemas.enable: false}
    jvmOptions: [-Xmx1g]
    loggers: {root: WARN}
    acls:
      - {resource: {type: topic, name: orders, patternType: prefix}, operations: [Read, Write], host: 10.0.0.1, type: deny}
      - {resource: {type: cluster}, operations: [Describe]}
    networkPolicyPeers: [{podSelector: {matchLabels: {a: b}}}]
    plugins:
      - {name: jdbc, artifacts: [{type: copy, reference: "jdbc:1", path: /plugins, pullPolicy: Always}, {reference: "driver:1"}]}
    resources: {limits: {memory: 2Gi}}
    pod:
      labels: {c: d}
      annotations: {e: f}
      nodeSelector: {disk: ssd}
      tolerations: [{key: kafka, operator: Exists}]
      affinity: {nodeAffinity: {}}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
      priorityClassName: high
      serviceAccountName: connect
      imagePullPolicy: Never
      imagePullSecrets: [{name: registry}]
      securityContext: {fsGroup: 1000}
      containerSecurityContext: {runAsUser: 1000}
      env: [{name: G, value: h}]
      volumes: [{name: scratch, emptyDir: {}}]
      volumeMounts: [{name: scratch, mountPath: /scratch}]
      sidecars: [{name: agent, image: "agent:1"}]
      initContainers: [{name: prepare, image: "prepare:1"}]
- apiVersion: milena.dev/v1alpha1
  kind: KafkaConnect
  metadata: *metadata
  spec: {cluster: demo, image: "connect:1"}
