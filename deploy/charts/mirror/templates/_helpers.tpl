{{/*
mirror.values returns the values. helm upgrade --reuse-values ignores values.yaml, so this repeats the
defaults that version 0.1.0 did not have. .ci/interop/helm/run checks that the two agree.
*/}}
{{- define "mirror.values" -}}
{{- if and .Values.ports .Values.cache .Values.proxy -}}
{{ toYaml .Values }}
{{- else -}}
{{ mergeOverwrite (include "mirror.addedDefaults" . | fromYaml) (deepCopy .Values) | toYaml }}
{{- end -}}
{{- end }}

{{- define "mirror.addedDefaults" -}}
imagePullPolicy: IfNotPresent
ports: {peer: 4160, health: 4162}
cache: {persistent: true, hostPath: /var/lib/tapestry-mirror}
proxy: {}
containerd: {install: true}
service: {}
serviceMonitor: {}
helperResources: {requests: {cpu: 5m, memory: 32Mi}, limits: {memory: 256Mi}}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{operator: Exists}]
updateStrategy: {rollingUpdate: {maxUnavailable: 10%}}
podSecurityContext: {runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
{{- end }}

{{- define "mirror.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Pods omit the chart's version, so that a new version alone does not restart them. */}}
{{- define "mirror.objectLabels" -}}
{{ include "mirror.labels" . }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | quote }}
{{- end }}

{{- define "mirror.secretName" -}}
{{ .Values.existingSecret | default (printf "%s-overlay" .Release.Name) }}
{{- end }}

{{/*
mirror.peerSelector selects the pods that have the same secret. During a rollout from version 0.1.0 or
to another Secret, the first new pod must not wait for seeds that it can never join.
*/}}
{{- define "mirror.peerSelector" -}}
app: {{ quote .Release.Name }}
tapestry/overlay: {{ .Values.joinSecret | default (include "mirror.secretName" .) | sha256sum | trunc 16 | quote }}
{{- end }}

{{/* The name of the cache's subdirectory. Namespaces have no dots, so it is unique. */}}
{{- define "mirror.cacheName" -}}
{{ .Release.Namespace }}.{{ .Release.Name }}
{{- end }}

{{/* The remaining templates take the values as their argument. */}}

{{/* mirror.podSpec is the part that all pods have in common. */}}
{{- define "mirror.podSpec" -}}
enableServiceLinks: false
hostNetwork: true
{{- range $key, $value := dict "imagePullSecrets" .imagePullSecrets "nodeSelector" .nodeSelector "tolerations" .tolerations "affinity" .affinity "priorityClassName" .priorityClassName "securityContext" .podSecurityContext }}
{{- if $value }}
{{ toYaml (dict $key $value) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "mirror.image" -}}
image: {{ quote .image }}
imagePullPolicy: {{ .imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "mirror.helper" -}}
{{ include "mirror.image" . }}
resources: {{ toJson .helperResources }}
{{- end }}

{{- define "mirror.unprivileged" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* mirror.asRoot takes the capabilities to keep. */}}
{{- define "mirror.asRoot" -}}
securityContext:
  runAsUser: 0
  runAsGroup: 0
  runAsNonRoot: false
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL], add: {{ toJson . }}}
{{- end }}

{{/* mirror.configureFlags lists the flags of tapestry mirror install and uninstall. */}}
{{- define "mirror.configureFlags" -}}
- --root=/node
- --at=127.0.0.1:{{ int .port }}
{{- if .containerd.hostsDir }}
- {{ printf "--hosts-dir=%s" .containerd.hostsDir | quote }}
{{- else if ne (clean .containerd.settings) "/etc/containerd" }}
- {{ printf "--containerd-config=%s/config.toml" (clean .containerd.settings) | quote }}
{{- end }}
{{- end }}

{{/* mirror.configureMounts mounts the directories that those commands edit below /node. */}}
{{- define "mirror.configureMounts" -}}
volumeMounts:
{{- if .containerd.hostsDir }}
  {{- range $i, $dir := splitList ":" .containerd.hostsDir }}
  - {name: hosts-{{ $i }}, mountPath: {{ printf "/node%s" $dir | quote }}}
  {{- end }}
{{- else }}
  {{- /* containerd itself may see its directory as /etc/containerd. */}}
  {{- range list "/etc/containerd" (clean .containerd.settings) | uniq }}
  - {name: settings, mountPath: {{ printf "/node%s" . | quote }}}
  {{- end }}
{{- end }}
{{- end }}

{{- define "mirror.configureVolumes" -}}
{{- range $i, $dir := splitList ":" (default "" .containerd.hostsDir) | compact -}}
- name: hosts-{{ $i }}
  hostPath: {path: {{ quote $dir }}, type: DirectoryOrCreate}
{{ else -}}
- name: settings
  hostPath: {path: {{ quote .containerd.settings }}, type: DirectoryOrCreate}
{{- end }}
{{- end }}
