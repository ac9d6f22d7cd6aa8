{{- if .Values.rbac.create }}
{{- $name := include "milena.name" . }}
{{- $secrets := printf "%s-%s-secrets" .Release.Namespace (include "milena.serviceAccount" .) }}
{{- $subject := printf "- {kind: ServiceAccount, name: %s, namespace: %s}" (include "milena.serviceAccount" .) .Release.Namespace }}
{{- if not .Values.watchNamespaces }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
{{ include "milena.rules" . }}
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterroles]
  resourceNames: [{{ $secrets }}]
  verbs: [bind]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}}
subjects:
{{ $subject }}
---
# The operator reads Secrets only in namespaces with KafkaClusters, where it binds itself to this role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $secrets }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
{{ include "milena.secretRules" . }}
{{- end }}
{{- if .Values.rbac.nodes }}
---
# Node zones, for spreading replicas and finding a client's zone. Nodes are cluster-scoped.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-nodes
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
# A broker that shares a node moves to a free one, unless its volumes are bound to the current node.
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get]
# Checks whether a storage class allows volume expansion.
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-nodes
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}-nodes}
subjects:
{{ $subject }}
{{- end }}
{{- $adopts := include "milena.adoptsDefinitions" . }}
{{- if or (include "milena.isClusterWide" .) $adopts }}
---
# Detects deleted CRDs. Resources that vanish with their CRD were not deleted on purpose, so the operator
# re-creates them when the CRD returns.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-definitions
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames:
    [kafkaclusters.milena.dev, kafkamirrors.milena.dev, kafkapartitions.milena.dev, kafkaschemas.milena.dev,
     kafkatopics.milena.dev, kafkausers.milena.dev, kafkaconnects.milena.dev, kafkaconnectors.milena.dev]
  {{- if $adopts }}
  # Until the next upgrade, the operator may patch CRDs to adopt those that another release left behind.
  verbs: [get, patch]
  {{- else }}
  verbs: [get]
  {{- end }}
{{- if not .Values.watchNamespaces }}
{{ include "milena.restoreRules" . }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-definitions
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}-definitions}
subjects:
{{ $subject }}
{{- end }}
{{- if .Values.rbac.tokenReviews }}
---
# Brokers validate ServiceAccount tokens with TokenReviews, a permission that can only be granted
# cluster-wide. The operator binds them to Kubernetes' built-in role for it, and cannot bind any other role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-token-reviews
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterroles]
  resourceNames: ["system:auth-delegator"]
  verbs: [bind]
# `bind` restricts which bindings can be changed, but not which can be deleted. The operator therefore has no
# delete permission, and leaves an unused binding in place without subjects.
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterrolebindings]
  verbs: [get, list, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-token-reviews
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ .Release.Namespace }}-{{ $name }}-token-reviews
subjects:
{{ $subject }}
{{- end }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
rules:
{{ include "milena.rules" $ }}
{{ include "milena.secretRules" $ }}
{{ include "milena.restoreRules" $ }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
{{ $subject }}
{{- end }}
---
# The Lease for leader election among the operator's replicas.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [{{ $name }}]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-leader}
subjects:
{{ $subject }}
{{- end }}
