{{- $v := include "mirror.values" . | fromYaml }}
{{- if ne 3 (list (int $v.port) (int $v.ports.peer) (int $v.ports.health) | uniq | len) }}
{{- fail "port, ports.peer and ports.health must differ" }}
{{- end }}
{{- /* Helm reads numbers as float64, which prints large ones with an exponent. */}}
{{- $maxBytes := kindIs "string" $v.maxBytes | ternary $v.maxBytes (int64 $v.maxBytes) }}
{{- /* helm upgrade --reuse-values omits values that an earlier version lacked. */}}
{{- $minFree := dig "minFree" "16%" $v | toString }}
{{- $content := "io.containerd.content.v1.content" }}
{{- $metadata := "io.containerd.metadata.v1.bolt" }}
{{- /* A mirror that listens on all addresses contacts only listed origins. */}}
{{- $origins := $v.origins }}
{{- if and $v.service.enabled (not $origins) (not $v.offline) }}
{{- $public := list "docker.io" "gcr.io" "ghcr.io" "mcr.microsoft.com" "nvcr.io" "public.ecr.aws" "quay.io" "registry.k8s.io" }}
{{- $hub := (urlParse ($v.hub | default "https://huggingface.co")).host }}
{{- $origins = concat $public (list $hub) (keys (default dict $v.registries) | sortAlpha) | uniq }}
{{- end }}
{{- /* Empty variables are omitted. */}}
{{- $env := dict
  "TAPESTRY_NETWORK" (and (not $v.joinSecret) .Release.Name)
  "TAPESTRY_SECRET_FILE" (and (not $v.joinSecret) "/etc/tapestry/overlay/secret")
  "TAPESTRY_JOIN_FILE" (and $v.joinSecret "/etc/tapestry/overlay/token")
  "TAPESTRY_SEED" (printf "%s.%s.svc:%d" .Release.Name .Release.Namespace (int $v.ports.peer))
  "TAPESTRY_LISTEN" (printf ":%d" (int $v.ports.peer))
  "TAPESTRY_HEALTH" (printf ":%d" (int $v.ports.health))
  "TAPESTRY_MODE" "server"
  "TAPESTRY_PORT_MAPPING" "false"
  "TAPESTRY_ZONE" ($v.zone | default "$(REGION)/$(AREA)")
  "TAPESTRY_CONFIG" (and $v.registries "/etc/tapestry/config/config.yaml")
  "TAPESTRY_MIRROR" (printf "%s:%d" (empty $v.service.enabled | ternary "127.0.0.1" "") (int $v.port))
  "TAPESTRY_MIRROR_MAX_BYTES" $maxBytes
  "TAPESTRY_MIRROR_MIN_FREE" $minFree
  "TAPESTRY_MIRROR_SHARE" (printf "/containerd/%s/blobs/sha256" $content)
  "TAPESTRY_MIRROR_ORIGIN" (join "," $origins)
  "TAPESTRY_MIRROR_HOSTS" (join "," $v.hosts)
  "TAPESTRY_MIRROR_HUB" $v.hub
  "TAPESTRY_MIRROR_REMEMBER" $v.remember
  "TAPESTRY_MIRROR_OUTAGE_TRUST" (join "," $v.outageTrust)
  "TAPESTRY_MIRROR_OFFLINE" $v.offline
  "TAPESTRY_MIRROR_CREDENTIALS" (and $v.credentialsSecret "/etc/tapestry/credentials/.dockerconfigjson")
  "HTTP_PROXY" $v.proxy.http
  "HTTPS_PROXY" $v.proxy.https
  "NO_PROXY" $v.proxy.noProxy
}}
{{- range $v.extraEnv }}{{ $_ := unset $env .name }}{{ end }}
{{- $podLabels := merge (include "mirror.peerSelector" . | fromYaml) (include "mirror.labels" . | fromYaml) (dict "app.kubernetes.io/component" "mirror") (default dict $v.podLabels) }}
{{- $podAnnotations := merge (dict "checksum/config" (toJson (default dict $v.registries) | sha256sum)) (default dict $v.podAnnotations) (dict "kubectl.kubernetes.io/default-container" "mirror") -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    app: {{ quote .Release.Name }}
    {{- include "mirror.objectLabels" . | nindent 4 }}
spec:
  # A selector is immutable, so this one must stay as it was in version 0.1.0.
  selector:
    matchLabels: {app: {{ quote .Release.Name }}}
  updateStrategy: {{ toJson $v.updateStrategy }}
  template:
    metadata:
      labels:
        {{- toYaml $podLabels | nindent 8 }}
      annotations:
        {{- toYaml $podAnnotations | nindent 8 }}
    spec:
      {{- include "mirror.podSpec" $v | nindent 6 }}
      automountServiceAccountToken: false
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 30
      {{- if $v.cache.persistent }}
      initContainers:
        - name: prepare-cache
          command: [tapestry, chart, prepare-state, /var/lib/tapestry]
          args:
            - --uid={{ dig "podSecurityContext" "runAsUser" 65532 $v | int }}
            - --gid={{ dig "podSecurityContext" "runAsGroup" 65532 $v | int }}
          {{- include "mirror.helper" $v | nindent 10 }}
          {{- include "mirror.asRoot" (list "CHOWN" "DAC_OVERRIDE" "FOWNER") | nindent 10 }}
          volumeMounts:
            - {name: state, mountPath: /var/lib/tapestry}
      {{- end }}
      containers:
        - name: mirror
          {{- include "mirror.image" $v | nindent 10 }}
          {{- include "mirror.unprivileged" . | nindent 10 }}
          resources: {{ toJson (default dict $v.resources) }}
          env:
            - name: REGION
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}
            - name: AREA
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- range $name, $value := $env }}
            {{- if $value }}
            - {name: {{ $name }}, value: {{ quote $value }}}
            {{- end }}
            {{- end }}
            {{- with $v.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: mirror, containerPort: {{ int $v.port }}}
            - {name: health, containerPort: {{ int $v.ports.health }}}
            - {name: quic, containerPort: {{ int $v.ports.peer }}, protocol: UDP}
            - {name: tcp, containerPort: {{ int $v.ports.peer }}}
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # Pulls wait for a frozen mirror, and it ignores SIGTERM, so it is killed soon.
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
            terminationGracePeriodSeconds: 2
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: state, mountPath: /var/lib/tapestry}
            - {name: overlay, mountPath: /etc/tapestry/overlay, readOnly: true}
            - {name: content, mountPath: /containerd/{{ $content }}, readOnly: true}
            {{- if $v.offline }}
            - {name: metadata, mountPath: /containerd/{{ $metadata }}, readOnly: true}
            {{- end }}
            {{- /* The daemon trusts the registries' CAs that containerd trusts. */}}
            {{- if and $v.containerd.install $v.containerd.hostsDir }}
            - {name: hosts-0, mountPath: /etc/containerd/certs.d, readOnly: true}
            {{- if contains ":" $v.containerd.hostsDir }}
            - {name: hosts-1, mountPath: /etc/docker/certs.d, readOnly: true}
            {{- end }}
            {{- else if $v.containerd.install }}
            - {name: settings, mountPath: /etc/containerd, readOnly: true}
            {{- end }}
            {{- if $v.registries }}
            - {name: config, mountPath: /etc/tapestry/config, readOnly: true}
            {{- end }}
            {{- if $v.credentialsSecret }}
            - {name: credentials, mountPath: /etc/tapestry/credentials, readOnly: true}
            {{- end }}
            {{- with $v.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- if $v.containerd.install }}
        # A container of its own restores containerd's configuration even if the mirror is crashing.
        - name: configure-containerd
          command: [tapestry, mirror, install, containerd, --watch]
          args:
            {{- include "mirror.configureFlags" $v | nindent 12 }}
            {{- range $host, $registry := $v.registries }}
            {{- with $registry.upstream }}
            - {{ printf "--upstream=%s=%s" $host . | quote }}
            {{- end }}
            {{- end }}
            {{- range $v.containerd.installArgs }}
            - {{ quote . }}
            {{- end }}
          {{- include "mirror.helper" $v | nindent 10 }}
          {{- include "mirror.asRoot" (list "CHOWN" "DAC_OVERRIDE" "FOWNER") | nindent 10 }}
          {{- include "mirror.configureMounts" $v | nindent 10 }}
        {{- end }}
      volumes:
        - name: state
          {{- if $v.cache.persistent }}
          hostPath: {path: {{ printf "%s/%s" $v.cache.hostPath (include "mirror.cacheName" .) | clean | quote }}, type: DirectoryOrCreate}
          {{- else }}
          emptyDir: {}
          {{- end }}
        - name: overlay
          secret:
            {{- if $v.joinSecret }}
            secretName: {{ quote $v.joinSecret }}
            items: [{key: token, path: token}]
            {{- else }}
            secretName: {{ include "mirror.secretName" . | quote }}
            items: [{key: secret, path: secret}]
            {{- end }}
        - name: content
          hostPath: {path: {{ printf "%s/%s" $v.containerd.root $content | clean | quote }}, type: Directory}
        {{- if $v.offline }}
        - name: metadata
          hostPath: {path: {{ printf "%s/%s" $v.containerd.root $metadata | clean | quote }}, type: Directory}
        {{- end }}
        {{- if $v.containerd.install }}
        {{- include "mirror.configureVolumes" $v | nindent 8 }}
        {{- end }}
        {{- if $v.registries }}
        - name: config
          configMap: {name: {{ .Release.Name }}-config}
        {{- end }}
        {{- with $v.credentialsSecret }}
        - name: credentials
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with $v.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
