{{- if include "milena.servesExternalMetrics" . }}
{{- $name := printf "%s-scaling" (include "milena.name" .) }}
{{- $wide := printf "%s-%s" .Release.Namespace $name }}
{{- $subject := printf "- {kind: ServiceAccount, name: %s, namespace: %s}" (include "milena.serviceAccount" .) .Release.Namespace }}
{{- $leadsTo := dig "spec" "service" dict (lookup "apiregistration.k8s.io/v1" "APIService" "" "v1beta1.external.metrics.k8s.io") }}
{{- if and $leadsTo (ne (printf "%v/%v" $leadsTo.namespace $leadsTo.name) (printf "%s/%s" .Release.Namespace $name)) }}
{{- fail (printf "externalMetrics.enabled: Kubernetes allows only one external metrics server, and %v/%v is already registered. If that is KEDA, use its Kafka scaler" $leadsTo.namespace $leadsTo.name) }}
{{- end }}
# The operator fills in caBundle.
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1beta1.external.metrics.k8s.io
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  group: external.metrics.k8s.io
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {namespace: {{ .Release.Namespace }}, name: {{ $name }}, port: 443}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "milena.selector" . | nindent 4 }}
  ports:
  - {name: https, port: 443, targetPort: scaling}
---
# The operator stores its CA here. The Secret is created empty so that the chart renders deterministically.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
type: Opaque
{{- if dig "enabled" false (.Values.networkPolicy | default dict) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "milena.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: scaling}]
    {{- with .Values.externalMetrics.apiServers }}
    from:
    {{- toYaml . | nindent 4 }}
    # Standby replicas forward requests to the leader.
    - podSelector:
        matchLabels:
          {{- include "milena.selector" $ | nindent 10 }}
    {{- end }}
{{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ $name }}]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
{{ $subject }}
---
# Lets the operator read the CA that authenticates the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $wide }}
  namespace: kube-system
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: extension-apiserver-authentication-reader}
subjects:
{{ $subject }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $wide }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  resourceNames: [v1beta1.external.metrics.k8s.io]
  verbs: [get, patch]
# Checks whether the caller may read a metric.
- apiGroups: [authorization.k8s.io]
  resources: [subjectaccessreviews]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $wide }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $wide }}}
subjects:
{{ $subject }}
---
# Read access to the metrics, for autoscalers and for users who inspect them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $wide }}-reader
  labels:
    {{- include "milena.labels" . | nindent 4 }}
    {{- if .Values.rbac.aggregate }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    {{- end }}
rules:
- apiGroups: [external.metrics.k8s.io]
  resources: [milena_consumer_group_lag, milena_consumer_group_lag_seconds]
  verbs: [get, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $wide }}-reader
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $wide }}-reader}
subjects:
- {kind: ServiceAccount, name: horizontal-pod-autoscaler, namespace: kube-system}
{{- end }}
{{- end }}
