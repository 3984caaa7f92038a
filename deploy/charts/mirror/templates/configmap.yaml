{{- with .Values.registries }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-config
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "mirror.objectLabels" $ | nindent 4 }}
data:
  config.yaml: |
    {{- toYaml (dict "mirror_registries" .) | nindent 4 }}
{{- end }}
