# `helm test`: Milena's kinds are served, the operator may list them, and one of its replicas works.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "milena.name" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- /* Not the operator's: its Deployment and its disruption budget select by those. A mesh's sidecar would never end. */}}
    {{- $own := dict "app.kubernetes.io/name" "milena-test" "sidecar.istio.io/inject" "false" }}
    {{- merge $own (include "milena.labels" . | fromYaml) (.Values.operator.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
    linkerd.io/inject: disabled
spec:
  {{- include "milena.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
  - name: check
    args: [--check]
    {{- include "milena.container" . | nindent 4 }}
