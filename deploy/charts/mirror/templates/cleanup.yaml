{{- /*
After helm uninstall, a DaemonSet deletes the cache on each node, and restores containerd's
configuration in case a pod was killed before it could. Helm does not wait for a DaemonSet, so a Job does.
*/}}
{{- define "mirror.cleanupLabels" -}}
app.kubernetes.io/component: cleanup
{{ include "mirror.labels" . }}
{{- end }}

{{- define "mirror.cleanupMetadata" -}}
metadata:
  name: {{ .Release.Name }}-cleanup
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "mirror.cleanupLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
{{- end }}

{{- $v := include "mirror.values" . | fromYaml }}
{{- $name := printf "%s-cleanup" .Release.Name }}
{{- if or $v.cache.persistent $v.containerd.install }}
apiVersion: apps/v1
kind: DaemonSet
{{ include "mirror.cleanupMetadata" . }}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels:
        app: {{ $name }}
        {{- include "mirror.cleanupLabels" . | nindent 8 }}
    spec:
      {{- include "mirror.podSpec" $v | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      initContainers:
        {{- if $v.containerd.install }}
        - name: restore-containerd
          command: [tapestry, mirror, uninstall, containerd]
          args:
            {{- include "mirror.configureFlags" $v | nindent 12 }}
          {{- include "mirror.helper" $v | nindent 10 }}
          {{- include "mirror.asRoot" (list "CHOWN" "DAC_OVERRIDE" "FOWNER") | nindent 10 }}
          {{- include "mirror.configureMounts" $v | nindent 10 }}
        {{- end }}
        {{- if $v.cache.persistent }}
        - name: remove-cache
          command: [tapestry, chart, remove-state, /cache/{{ include "mirror.cacheName" . }}]
          {{- include "mirror.helper" $v | nindent 10 }}
          {{- include "mirror.asRoot" (list "DAC_OVERRIDE") | nindent 10 }}
          volumeMounts:
            - {name: cache, mountPath: /cache}
        {{- end }}
      containers:
        - name: done
          command: [tapestry, chart, pause]
          {{- include "mirror.helper" $v | nindent 10 }}
          {{- include "mirror.unprivileged" . | nindent 10 }}
      volumes:
        {{- if $v.cache.persistent }}
        - name: cache
          hostPath: {path: {{ quote $v.cache.hostPath }}, type: DirectoryOrCreate}
        {{- end }}
        {{- if $v.containerd.install }}
        {{- include "mirror.configureVolumes" $v | nindent 8 }}
        {{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "mirror.cleanupMetadata" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "mirror.cleanupMetadata" . }}
rules:
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $name }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "mirror.cleanupMetadata" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
{{ include "mirror.cleanupMetadata" . }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 150
  template:
    metadata:
      labels:
        {{- include "mirror.cleanupLabels" . | nindent 8 }}
    spec:
      {{- include "mirror.podSpec" $v | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      containers:
        - name: wait
          command: [tapestry, chart, wait, {{ quote .Release.Namespace }}, {{ $name }}]
          {{- include "mirror.helper" $v | nindent 10 }}
          {{- include "mirror.unprivileged" . | nindent 10 }}
{{- end }}
