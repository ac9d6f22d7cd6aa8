{{- define "milena.name" -}}
{{- $name := .Release.Name -}}
{{- if contains .Chart.Name $name -}}
{{- trunc 50 $name | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" $name .Chart.Name | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "milena.serviceAccount" -}}
{{- default (include "milena.name" .) .Values.serviceAccount.name -}}
{{- end -}}

{{- define "milena.selector" -}}
app.kubernetes.io/name: milena-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "milena.labels" -}}
{{ include "milena.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "milena.operatorImage" -}}
{{- printf "%s:%s" .Values.operator.image.repository (default .Chart.AppVersion .Values.operator.image.tag) -}}
{{- end -}}

{{- define "milena.brokerImage" -}}
{{- printf "%s:%s" .Values.broker.image.repository (default .Chart.AppVersion .Values.broker.image.tag) -}}
{{- end -}}

{{/* What the operator may do with Secrets of a namespace that has KafkaClusters. */}}
{{- define "milena.secretRules" -}}
# What clients are served and log in with: certificates and keys, the Secrets that spec.listeners names, and those of KafkaUsers. The
# operator asks for each by its name, and watches those that it has made.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, update, patch, delete]
{{- end -}}

{{/* What it takes to make objects again that went with their definitions, beyond what brokers may do. */}}
{{- define "milena.restoreRules" -}}
- apiGroups: [milena.dev]
  resources: [kafkaclusters]
  verbs: [create]
{{- end -}}

{{/* What else it may do in a namespace that it watches. */}}
{{- define "milena.rules" -}}
# What users write. The operator's are the status, and the end of requests in annotations.
- apiGroups: [milena.dev]
  resources: [kafkaclusters, kafkatopics, kafkausers]
  verbs: [get, list, watch]
- apiGroups: [milena.dev]
  resources: [kafkaclusters/status, kafkatopics/status, kafkausers/status]
  verbs: [patch]
# Annotations that declare a restored backup of etcd, or ask for new disks, go once that is dealt with. Brokers, whose role
# the operator writes, keep there what Kafka's clients set for them.
- apiGroups: [milena.dev]
  resources: [kafkaclusters]
  verbs: [patch]
- apiGroups: [milena.dev]
  resources: [kafkapartitions]
  verbs: [get, list, watch, create, update, patch, delete]
# What a KafkaCluster is made of.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services, configmaps, serviceaccounts]
  verbs: [get, list, watch, create, patch, delete]
# Clients from outside the cluster are led to the brokers' pods.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch, create, patch, delete]
# OpenShift asks for this, too, where addresses are those of pods.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles, rolebindings]
  verbs: [get, list, watch, create, patch, delete]
# Volumes grow with spec.storage.size, and go with the pod where a broker is to begin anew on empty disks.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, patch, delete]
# Which brokers are alive; and Services lead to pods by a label, which is taken off one that goes.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch, patch]
# Why a pod or a claim is refused, by a quota or by admission, stands in Events alone.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# Nobody may grant what he does not hold: these are for the brokers' role.
- apiGroups: [milena.dev]
  resources: [kafkatopics, kafkausers]
  verbs: [create, patch, delete]
- apiGroups: [authorization.k8s.io]
  resources: [localsubjectaccessreviews]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create, update, patch]
{{- end -}}
