apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "milena.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels:
      {{- include "milena.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "milena.labels" . | nindent 8 }}
        {{- with .Values.operator.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.operator.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 10
      affinity:
        {{- if .Values.operator.affinity }}
        {{- toYaml .Values.operator.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
          - weight: 100
            podAffinityTerm:
              topologyKey: {{ . }}
              labelSelector:
                matchLabels:
                  {{- include "milena.selector" $ | nindent 18 }}
              # Ignores the pods that a rolling update is about to remove.
              matchLabelKeys: [pod-template-hash]
          {{- end }}
        {{- end }}
      containers:
      - name: operator
        {{- include "milena.container" . | nindent 8 }}
        - {name: MILENA_BROKER_IMAGE, value: {{ include "milena.brokerImage" . | quote }}}
        {{- with .Values.broker.image.pullPolicy }}
        - {name: MILENA_BROKER_IMAGE_PULL_POLICY, value: {{ . }}}
        {{- end }}
        {{- with .Values.imagePullSecrets }}
        {{- $names := list }}
        {{- range . }}{{ $names = append $names .name }}{{ end }}
        - {name: MILENA_BROKER_IMAGE_PULL_SECRETS, value: {{ join "," $names | quote }}}
        {{- end }}
        - {name: MILENA_BROKER_LOG, value: {{ .Values.broker.log.level | quote }}}
        - {name: MILENA_BROKER_LOG_FORMAT, value: {{ .Values.broker.log.format }}}
        - {name: MILENA_IDENTITY, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: MILENA_LOG, value: {{ .Values.operator.log.level | quote }}}
        - {name: MILENA_LOG_FORMAT, value: {{ .Values.operator.log.format }}}
        - {name: MILENA_HTTP_LISTEN, value: "[::]:8080"}
        {{- if include "milena.adoptsDefinitions" . }}
        - {name: MILENA_ADOPT_DEFINITIONS, value: {{ .Release.Name | quote }}}
        {{- end }}
        {{- if include "milena.servesExternalMetrics" . }}
        - {name: MILENA_EXTERNAL_METRICS_LISTEN, value: "[::]:8443"}
        - {name: MILENA_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        {{- end }}
        ports:
        - {name: http, containerPort: 8080}
        {{- if include "milena.servesExternalMetrics" . }}
        - {name: scaling, containerPort: 8443}
        {{- end }}
        startupProbe:
          httpGet: {path: /livez, port: http}
          periodSeconds: 1
          failureThreshold: 60
        livenessProbe:
          httpGet: {path: /livez, port: http}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 3
        readinessProbe:
          httpGet: {path: /readyz, port: http}
          periodSeconds: 2
          timeoutSeconds: 5
{{- if gt (int .Values.operator.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "milena.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "milena.selector" . | nindent 6 }}
{{- end }}
