{{/* Values added after the first release may be missing, because `helm upgrade --reuse-values` ignores new defaults. */}}

{{- define "milena.name" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name -}}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) -}}
{{- .Values.fullnameOverride | default $name | trunc 50 | trimSuffix "-" -}}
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
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- end -}}

{{/* Renders an image reference. Arguments: the image's values and the default tag. */}}
{{- define "milena.image" -}}
{{- $image := first . -}}
{{- if $image.digest -}}
{{- $image.repository }}{{ with $image.tag }}:{{ splitList "@" . | first }}{{ end }}@{{ $image.digest -}}
{{- else -}}
{{- $image.repository }}:{{ $image.tag | default (last .) -}}
{{- end -}}
{{- end -}}

{{/* Renders the pull policy for an image's values. milena.dev is not a registry of this project. */}}
{{- define "milena.pullPolicy" -}}
{{- .pullPolicy | default (hasPrefix "milena.dev/" .repository | ternary "Never" "IfNotPresent") -}}
{{- end -}}

{{- define "milena.operatorImage" -}}
{{- include "milena.image" (list .Values.operator.image .Chart.AppVersion) -}}
{{- end -}}

{{- define "milena.brokerImage" -}}
{{- include "milena.image" (list .Values.broker.image .Chart.AppVersion) -}}
{{- end -}}

{{/* Scheduling and identity of pods that run the operator image. No user is set: the image or OpenShift chooses it. */}}
{{- define "milena.pod" -}}
{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
serviceAccountName: {{ include "milena.serviceAccount" . }}
securityContext:
  {{- .Values.operator.podSecurityContext | default dict | mergeOverwrite $security | toYaml | nindent 2 }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.operator.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.operator.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.operator.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* Common fields of the operator container. Ends with the `env` entries that identify the installation. */}}
{{- define "milena.container" -}}
image: {{ include "milena.operatorImage" . | quote }}
imagePullPolicy: {{ include "milena.pullPolicy" .Values.operator.image }}
resources:
  {{- toYaml .Values.operator.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
env:
- {name: MILENA_WATCH_NAMESPACES, value: {{ join "," .Values.watchNamespaces | quote }}}
- {name: MILENA_LEASE_NAME, value: {{ include "milena.name" . }}}
- {name: MILENA_LEASE_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
{{- end -}}

{{/*
Returns who owns the CRD in a file. Arguments: the file path and the chart scope. Helm only overwrites its own release's objects.
  own     owned by this release, or not installed yet
  other   owned by another installed release
  left    left behind by an uninstall, or applied manually; the operator adopts it into this release
*/}}
{{- define "milena.definitionOwner" -}}
{{- $release := (last .).Release -}}
{{- $name := printf "%s.milena.dev" (first . | base | trimSuffix ".yaml") -}}
{{- $found := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name -}}
{{- $owner := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found -}}
{{- $namespace := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" $found -}}
{{- if or (not $found) (and (eq $owner $release.Name) (eq $namespace $release.Namespace)) -}}
own
{{- else -}}
{{- $whose := "left" -}}
{{- if and $owner $namespace -}}
{{- range (lookup "v1" "Secret" $namespace "").items -}}
{{- $labels := .metadata.labels | default dict -}}
{{- if eq (printf "%v %v %v" $labels.owner $labels.name $labels.status) (printf "helm %s deployed" $owner) -}}
{{- $whose = "other" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $whose -}}
{{- end -}}
{{- end -}}

{{/* Non-empty if the operator must adopt existing CRDs. */}}
{{- define "milena.adoptsDefinitions" -}}
{{- if .Values.crds.install -}}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" -}}
{{- if eq (include "milena.definitionOwner" (list $path $)) "left" }}yes{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Non-empty if the chart grants cluster-wide permissions, which implies that the installer may create cluster-scoped objects. */}}
{{- define "milena.isClusterWide" -}}
{{- $rbac := .Values.rbac -}}
{{- if and $rbac.create (or (not .Values.watchNamespaces) $rbac.nodes $rbac.tokenReviews $rbac.aggregate) }}yes{{ end -}}
{{- end -}}

{{/* Non-empty if the operator serves external.metrics.k8s.io. */}}
{{- define "milena.servesExternalMetrics" -}}
{{- if dig "enabled" false (.Values.externalMetrics | default dict) }}yes{{ end -}}
{{- end -}}

{{/* The operator's permissions on Secrets in a namespace that has KafkaClusters. */}}
{{- define "milena.secretRules" -}}
# Listener certificates and keys, user credentials, and the Secrets that spec.listeners, KafkaMirrors and
# KafkaUsers reference. The operator reads each by name and watches those that it created.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, update, patch, delete]
{{- end -}}

{{/* Permissions, beyond the brokers', to re-create resources that were deleted with their CRDs. */}}
{{- define "milena.restoreRules" -}}
- apiGroups: [milena.dev]
  resources: [kafkaclusters]
  verbs: [create]
{{- end -}}

{{/* The operator's other permissions in a watched namespace. */}}
{{- define "milena.rules" -}}
# User-owned resources. The operator writes their status and removes completed requests from their
# annotations.
- apiGroups: [milena.dev]
  resources: [kafkaclusters, kafkatopics, kafkausers, kafkamirrors]
  verbs: [get, list, watch]
- apiGroups: [milena.dev]
  resources: [kafkaclusters/status, kafkatopics/status, kafkausers/status, kafkamirrors/status]
  verbs: [patch]
- apiGroups: [milena.dev]
  resources: [kafkaschemas]
  verbs: [get, list, watch]
- apiGroups: [milena.dev]
  resources: [kafkaschemas/status]
  verbs: [patch]
# The operator removes the annotations for etcd restores and disk replacement when they are done. Brokers,
# whose Role the operator creates, store dynamic broker configs here.
- apiGroups: [milena.dev]
  resources: [kafkaclusters]
  verbs: [patch]
- apiGroups: [milena.dev]
  resources: [kafkapartitions]
  verbs: [get, list, watch, create, update, patch, delete]
# The operator removes completed requests from a connector's annotations.
- apiGroups: [milena.dev]
  resources: [kafkaconnects, kafkaconnectors]
  verbs: [get, list, watch]
- apiGroups: [milena.dev]
  resources: [kafkaconnects/status, kafkaconnectors/status, kafkaconnects, kafkaconnectors]
  verbs: [patch]
# Kafka Connect's REST API is unauthenticated, so a NetworkPolicy protects it.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, create, patch]
# The objects that make up a KafkaCluster.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services, configmaps, serviceaccounts]
  verbs: [get, list, watch, create, patch, delete]
# Routes external clients to the broker pods.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch, create, patch, delete]
# OpenShift also requires this for endpoints with pod addresses.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
{{- if or .Values.rbac.routes (include "milena.isClusterWide" .) }}
{{- /* A namespace's admin can only grant permissions that they hold, and holds none on an API that is not installed. */}}
{{- $openShift := .Capabilities.APIVersions.Has "route.openshift.io/v1" }}
{{- $gateway := false }}
{{- range list "v1" "v1alpha3" "v1alpha2" }}
{{- $gateway = or $gateway ($.Capabilities.APIVersions.Has (printf "gateway.networking.k8s.io/%s/TLSRoute" .)) }}
{{- end }}
{{- $both := or (include "milena.isClusterWide" .) (not (or $openShift $gateway)) }}
{{- if or $both $gateway }}
# Listeners of type tlsroute.
- apiGroups: [gateway.networking.k8s.io]
  resources: [tlsroutes]
  verbs: [get, list, create, patch, delete]
{{- end }}
{{- if or $both $openShift }}
# Listeners of type route. OpenShift requires custom-host to set a Route's host name.
- apiGroups: [route.openshift.io]
  resources: [routes]
  verbs: [get, list, create, patch, delete]
- apiGroups: [route.openshift.io]
  resources: [routes/custom-host]
  verbs: [create]
{{- end }}
{{- end }}
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles, rolebindings]
  verbs: [get, list, watch, create, patch, delete]
# Volumes are expanded with spec.storage.size, and deleted with the pod when a broker's disks are replaced.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, patch, delete]
# Broker liveness. Services also select pods by a label, which the operator removes from terminating pods.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch, patch]
# Only Events show why a quota or admission rejected a pod or a claim.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# The operator grants these to the brokers' Role, and RBAC only lets it grant permissions that it holds.
- apiGroups: [milena.dev]
  resources: [kafkatopics, kafkausers]
  verbs: [create, patch, delete]
- apiGroups: [milena.dev]
  resources: [kafkamirrors]
  verbs: [patch]
- apiGroups: [authorization.k8s.io]
  resources: [localsubjectaccessreviews]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create, update, patch]
{{- end -}}
