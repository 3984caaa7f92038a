{{- $name := include "mirror.secretName" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
{{- /* If existingSecret names the generated Secret, Helm would delete it unless it is rendered. */}}
{{- $owned := eq .Release.Name (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) }}
{{- if or (not .Values.existingSecret) (and $owned (eq $name (printf "%s-overlay" .Release.Name))) }}
{{- $current := dig "data" "secret" "" $existing }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "mirror.objectLabels" . | nindent 4 }}
data:
  secret: {{ $current | default (randBytes 32 | sha256sum | b64enc) | quote }}
{{- end }}
