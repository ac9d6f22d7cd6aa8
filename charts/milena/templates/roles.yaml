{{- if and .Values.rbac.create .Values.rbac.aggregate }}
{{- $name := printf "%s-%s" .Release.Namespace (include "milena.name" .) }}
# User permissions, aggregated into Kubernetes' built-in roles. The topics, groups, transactionalids and
# clusters of kafka.milena.dev are virtual resources. If spec.authorization is set, brokers check these
# permissions, with Kafka operations as verbs and Kafka names as resourceNames.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-view
  labels:
    {{- include "milena.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [milena.dev]
  resources: [kafkaclusters, kafkaclusters/scale, kafkaschemas, kafkatopics, kafkausers, kafkamirrors, kafkapartitions]
  verbs: [get, list, watch]
- apiGroups: [milena.dev]
  resources: [kafkaconnects, kafkaconnects/scale, kafkaconnectors]
  verbs: [get, list, watch]
# Viewers can see topics and their configs, but cannot read records.
- apiGroups: [kafka.milena.dev]
  resources: [topics, groups, clusters]
  verbs: [describe, describeconfigs]
- apiGroups: [kafka.milena.dev]
  resources: [transactionalids]
  verbs: [describe]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-edit
  labels:
    {{- include "milena.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [milena.dev]
  resources: [kafkaclusters, kafkaclusters/scale, kafkaschemas, kafkatopics, kafkausers, kafkamirrors]
  verbs: [create, update, patch, delete, deletecollection]
- apiGroups: [milena.dev]
  resources: [kafkaconnects, kafkaconnects/scale, kafkaconnectors]
  verbs: [create, update, patch, delete, deletecollection]
- apiGroups: [kafka.milena.dev]
  resources: [topics]
  verbs: [read, write, create, delete, alter, alterconfigs]
- apiGroups: [kafka.milena.dev]
  resources: [groups]
  verbs: [read, delete, alterconfigs]
- apiGroups: [kafka.milena.dev]
  resources: [transactionalids]
  verbs: [write]
- apiGroups: [kafka.milena.dev]
  resources: [clusters]
  verbs: [create, idempotentwrite]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-admin
  labels:
    {{- include "milena.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [kafka.milena.dev]
  resources: [topics, groups, transactionalids, clusters]
  verbs: ["*"]
{{- end }}
