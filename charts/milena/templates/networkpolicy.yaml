{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- $name := include "milena.name" $ }}
{{- $brokers := `{matchLabels: {app.kubernetes.io/component: broker}, matchExpressions: [{key: milena.dev/cluster, operator: Exists}]}` }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-operator
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "milena.selector" $ | nindent 6 }}
  policyTypes: [Ingress]
  {{- if .monitoring }}
  ingress:
  - from:
    {{- toYaml .monitoring | nindent 4 }}
    ports: [{port: http}]
  {{- end }}
{{- range .namespaces | default $.Values.watchNamespaces | default (list $.Release.Namespace) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-brokers
  namespace: {{ . }}
  labels:
    {{- include "milena.labels" $ | nindent 4 }}
spec:
  podSelector: {{ $brokers }}
  policyTypes: [Ingress]
  ingress:
  # Brokers and the operator use port 9091. The web console also queries other brokers.
  - from:
    - podSelector: {{ $brokers }}
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ $.Release.Namespace }}}
      podSelector:
        matchLabels:
          {{- include "milena.selector" $ | nindent 10 }}
  # Clients, which include the workers of KafkaConnects in this namespace.
  - from:
    - podSelector: {matchExpressions: [{key: milena.dev/connect, operator: Exists}]}
    {{- with $.Values.networkPolicy.clients }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    ports:
    # All possible listener ports, except the reserved ports 9091 and 9404, and the ports through which Linkerd (4143)
    # and Istio (15008) would tunnel to them.
    - {port: 1024, endPort: 4142}
    - {port: 4144, endPort: 9090}
    - {port: 9092, endPort: 9403}
    - {port: 9405, endPort: 15007}
    - {port: 15009, endPort: 65535}
    # The usual ports again, for network plugins that ignore endPort.
    {{- range concat (list 2181 8081 8082) (untilStep 9092 9100 1) ($.Values.networkPolicy.extraClientPorts | default list) }}
    - {port: {{ int . }}}
    {{- end }}
  {{- with $.Values.networkPolicy.monitoring }}
  - from:
    {{- toYaml . | nindent 4 }}
    ports: [{port: http}]
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
