# `helm test`: checks that Milena's CRDs are served, that the operator may list them, and that a replica is
# the leader.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "milena.name" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- /* Avoids the operator's labels, which its Deployment and PodDisruptionBudget select. A mesh sidecar would never exit. */}}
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
