{{- $beyond := or (not .Values.watchNamespaces) .Values.rbac.nodes .Values.rbac.tokenReviews .Values.rbac.aggregate }}
{{- if and .Values.rbac.create $beyond }}
{{- $name := printf "%s-%s-namespaces" .Release.Namespace (include "milena.name" .) }}
# A KafkaCluster's spec.namespaces selects namespaces by label. The operator reads namespaces only once a
# topic or user requires it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
- {kind: ServiceAccount, name: {{ include "milena.serviceAccount" . }}, namespace: {{ .Release.Namespace }}}
{{- end }}
