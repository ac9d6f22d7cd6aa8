# Default values of the milena chart. They are validated against values.schema.json.

# Objects are named RELEASE-milena, or RELEASE if the release name contains "milena". nameOverride replaces
# "milena" in this rule, and fullnameOverride replaces the whole name.
nameOverride: ""
fullnameOverride: ""

operator:
  image:
    repository: milena.dev/operator
    # Defaults to the chart's appVersion.
    tag: ""
    # Image digest (sha256:…). Takes precedence over the tag.
    digest: ""
    # Defaults to Never for images under milena.dev/, which are not published and must be loaded onto the
    # nodes, and to IfNotPresent for all others. Set it if your own registry mirror serves milena.dev.
    pullPolicy: ""
  # One replica holds the leader Lease, and another acquires it within 4 s if its node fails. Failover of
  # brokers on that node waits until then. With 1 replica it waits until Kubernetes reschedules the
  # operator, which takes 5 minutes by default.
  replicas: 2
  resources:
    requests: {cpu: 50m, memory: 32Mi}
    limits: {memory: 256Mi}
  log:
    # error, warn, info, debug or trace; also per module: "info,milena_operator::cluster=debug".
    level: info
    # text or json.
    format: text
  podAnnotations: {}
  podLabels: {}
  # Merged over runAsNonRoot and the RuntimeDefault seccomp profile. No user is set: the image runs as 65532,
  # and OpenShift assigns its own.
  podSecurityContext: {}
  nodeSelector: {}
  tolerations: []
  # Replaces the default, which prefers a different node and zone for each replica.
  affinity: {}
  priorityClassName: ""

broker:
  # Default image for KafkaClusters that do not set spec.image.
  image:
    repository: milena.dev/broker
    tag: ""
    digest: ""
    # Also applies to spec.image. The default depends on each cluster's image, as in operator.image.
    pullPolicy: ""
  log:
    # Broker log level and format, as in operator.log. A change causes a rolling restart.
    level: info
    format: text

# Image pull Secrets: [{name: registry}]. The operator and the brokers both use them, so they must exist in
# the release namespace and in every namespace with KafkaClusters.
imagePullSecrets: []

# Namespaces in which the operator manages KafkaClusters. Empty means all.
watchNamespaces: []

serviceAccount:
  # Defaults to the name of the chart's other objects.
  name: ""
  annotations: {}

rbac:
  # Create the roles and bindings. Set to false if you manage them yourself.
  create: true
  # Allow the operator to read nodes, which are cluster-scoped. It needs them to spread replicas across zones,
  # to let consumers fetch in their own zone, and to advertise node port addresses. If false, brokers learn
  # their zone only where Kubernetes exposes it to pods (1.35 and newer), and do not follow changed labels.
  nodes: true
  # Allow the operator to grant brokers TokenReview access (ClusterRole system:auth-delegator). If false,
  # brokers verify ServiceAccount tokens with the API server's keys and detect revoked tokens later.
  tokenReviews: true
  # Allow the operator to manage TLSRoutes and OpenShift Routes in an installation that creates no ClusterRoles.
  # Other installations always allow it.
  routes: false
  # Aggregate Milena's resources, and the Kafka operations that RBAC authorizes, into the view, edit and admin
  # roles. Also installs admission policies that restrict brokers to the objects of their own cluster.
  # Further policies reject unknown config keys.
  aggregate: true

crds:
  # Install the CRDs. Set to false if you manage them yourself. The CRDs are upgraded with the chart, and are
  # kept with all custom resources on uninstall. CRDs left behind by another release are adopted.
  install: true

# Two priority levels in the API server: one for Lease renewals, and one for elections and ISR changes.
flowControl:
  # true or false. null enables it if the chart also creates cluster-scoped roles, except on GKE, whose
  # admission webhook refuses these objects.
  enabled: null
  # Namespaces with KafkaClusters. Lease requests from all their ServiceAccounts get the priority level.
  # Defaults to watchNamespaces, or all namespaces if that is empty.
  namespaces: []
  # Concurrency shares of each priority level. Kubernetes' built-in levels total 245.
  shares: 20

# Serve external.metrics.k8s.io from the operator, so that HorizontalPodAutoscalers can scale on consumer
# group lag.
externalMetrics:
  # Kubernetes allows only one external metrics server. Leave this off if KEDA or another adapter is
  # installed.
  enabled: false
  # With networkPolicy.enabled: the source of the API server's requests, as in a NetworkPolicy's `from`, for
  # example [{ipBlock: {cidr: 10.0.0.0/28}}]. Empty allows any source. The API server's client certificate is
  # required either way.
  apiServers: []

# Integration with the Prometheus Operator and Grafana. Their CRDs must already be installed.
monitoring:
  # Create PodMonitors that scrape the operator and all brokers.
  podMonitors:
    enabled: false
    # Labels that your Prometheus selects PodMonitors by, for example {release: prometheus}.
    labels: {}
  # Metrics carry the KafkaCluster name in both `kafka_cluster` and `cluster`. Set this to true if you use
  # `cluster` for the Kubernetes cluster, through an external label or relabeling.
  dropClusterLabel: false
  # Create a PrometheusRule with critical and warning alerts.
  alerts:
    enabled: false
    labels: {}
    # URL of your copy of docs/production/troubleshooting.md. Each alert's runbook_url links to its entry there.
    runbookUrl: ""
  dashboard:
    enabled: false
    # Labels by which Grafana's sidecar discovers the dashboard.
    labels: {grafana_dashboard: "1"}

# Restrict ingress to the pods, if the cluster enforces NetworkPolicies. Brokers and the operator can reach
# each other, and all other peers must be listed here. Kubelet probes and kubectl port-forward come from the
# pod's own node and need no rule.
networkPolicy:
  enabled: false
  # Namespaces with KafkaClusters. Defaults to watchNamespaces, or the release namespace if that is empty.
  namespaces: []
  # Kafka clients, as in a NetworkPolicy's `from`. This example allows the brokers' namespace and one other:
  # [{podSelector: {}}, {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}}]
  clients: []
  # More ports to open to clients: a service mesh's tunnel port or, if the network plugin ignores endPort, listener
  # ports other than 2181, 8081, 8082 and 9092 to 9099.
  extraClientPorts: []
  # Peers that may scrape metrics and open the web console, in the same format.
  monitoring: []
