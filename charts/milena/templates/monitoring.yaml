{{- $name := include "milena.name" . }}
{{- with .Values.monitoring.podMonitors }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-operator
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "milena.selector" $ | nindent 6 }}
  podMetricsEndpoints:
  # The operator labels its metrics with the namespace and KafkaCluster that they describe.
  - port: http
    path: /metrics
    honorLabels: true
    {{- if $.Values.monitoring.dropClusterLabel }}
    metricRelabelings:
    # Clears `cluster` on series where the operator set it, which are those with `kafka_cluster`.
    - {sourceLabels: [kafka_cluster], regex: ".+()", targetLabel: cluster, replacement: "$1"}
    {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-brokers
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- if $.Values.watchNamespaces }}
    matchNames:
      {{- toYaml $.Values.watchNamespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/component: broker}
    matchExpressions:
    - {key: milena.dev/cluster, operator: Exists}
  podMetricsEndpoints:
  - port: http
    path: /metrics
    relabelings:
    - {sourceLabels: [__meta_kubernetes_pod_label_milena_dev_cluster], targetLabel: kafka_cluster}
    {{- if not $.Values.monitoring.dropClusterLabel }}
    - {sourceLabels: [__meta_kubernetes_pod_label_milena_dev_cluster], targetLabel: cluster}
    {{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.alerts }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := $.Files.Get "files/alerts.yaml" }}
  {{- with .runbookUrl }}
  {{- $rules = replace "docs/production/troubleshooting.md" . $rules }}
  {{- end }}
  {{- $rules | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboard }}
{{- if .enabled }}
---
# Grafana's sidecar discovers the dashboard by its label.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
    {{- toYaml .labels | nindent 4 }}
data:
  milena.json: |-
    {{- $.Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
{{- end }}
