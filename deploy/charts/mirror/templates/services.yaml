{{- $v := include "mirror.values" . | fromYaml -}}
# The nodes find each other here, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    app: {{ quote .Release.Name }}
    app.kubernetes.io/component: peers
    {{- include "mirror.objectLabels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "mirror.peerSelector" . | nindent 4 }}
  ports:
    - {name: metrics, port: {{ int $v.ports.health }}}
{{- if $v.service.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-local
  namespace: {{ quote .Release.Namespace }}
  labels:
    app.kubernetes.io/component: mirror
    {{- include "mirror.objectLabels" . | nindent 4 }}
spec:
  internalTrafficPolicy: Local
  selector: {app: {{ quote .Release.Name }}}
  ports:
    - {name: http, port: {{ int $v.port }}, targetPort: mirror}
{{- end }}
{{- if $v.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- mergeOverwrite (include "mirror.objectLabels" . | fromYaml) (default dict $v.serviceMonitor.labels) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {app: {{ quote .Release.Name }}, app.kubernetes.io/component: peers}
  endpoints:
    - port: metrics
      {{- with $v.serviceMonitor.interval }}
      interval: {{ . }}
      {{- end }}
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}
{{- end }}
