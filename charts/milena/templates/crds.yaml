{{- if .Values.crds.install }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- if eq (include "milena.definitionOwner" (list $path $)) "own" }}
---
{{/* Edited as text, because a round trip through a YAML library would turn large numbers into floating point. */}}
{{- $kept := `metadata:
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false,ServerSideApply=true` }}
{{ regexReplaceAll "(?m)^metadata:$" ($.Files.Get $path) $kept }}
{{- end }}
{{- end }}
{{- end }}
