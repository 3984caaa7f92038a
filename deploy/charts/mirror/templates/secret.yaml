{{- if not .Values.existingSecret }}
{{- $name := include "mirror.secretName" . }}
{{- $current := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "secret" "" }}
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
