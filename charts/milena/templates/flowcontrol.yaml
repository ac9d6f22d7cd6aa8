{{- $values := .Values.flowControl | default dict }}
{{- if kindIs "bool" $values.enabled | ternary $values.enabled (include "milena.isClusterWide" .) }}
{{- $name := printf "%s-%s" .Release.Namespace (include "milena.name" .) }}
{{- $namespaces := $values.namespaces | default .Values.watchNamespaces }}
# A dedicated priority level, so that Lease renewals and elections do not queue behind other workloads' list
# requests.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: {{ $name }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: {{ $values.shares | default 20 }}
    lendablePercent: 0
    limitResponse:
      type: Queue
      queuing: {queues: 64, handSize: 6, queueLengthLimit: 50}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: {{ $name }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  priorityLevelConfiguration: {name: {{ $name }}}
  # After Kubernetes' own components (up to 900), before all other ServiceAccounts (9000).
  matchingPrecedence: 1000
  distinguisherMethod: {type: ByUser}
  rules:
  - subjects:
    - kind: ServiceAccount
      serviceAccount: {name: {{ include "milena.serviceAccount" . }}, namespace: {{ .Release.Namespace }}}
    resourceRules:
    - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: ["*"], namespaces: ["*"], clusterScope: true}
    - {apiGroups: [milena.dev], resources: [kafkapartitions], verbs: ["*"], namespaces: ["*"], clusterScope: true}
  # Brokers. Their ServiceAccounts are named after their clusters, and a subject can only match one name or a
  # whole namespace.
  - subjects:
    {{- range $namespaces }}
    - kind: ServiceAccount
      serviceAccount: {name: "*", namespace: {{ . | quote }}}
    {{- else }}
    - kind: Group
      group: {name: "system:serviceaccounts"}
    {{- end }}
    resourceRules:
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      verbs: [get, create, update, watch]
      namespaces: {{ $namespaces | default (list "*") | toJson }}
    - apiGroups: [milena.dev]
      resources: [kafkapartitions]
      verbs: [get, patch, watch]
      namespaces: {{ $namespaces | default (list "*") | toJson }}
{{- end }}
