{{- /* Helm reads a number as a float64 from a values file and as an int64 from --set. */ -}}
{{- $maxBytes := toString .Values.maxBytes }}
{{- if kindIs "float64" .Values.maxBytes }}{{ $maxBytes = printf "%.0f" .Values.maxBytes }}{{ end }}
{{- if not (regexMatch "^[1-9][0-9]*$" $maxBytes) }}
{{- fail (printf "maxBytes: %s: want a positive number of bytes, such as 10737418240" $maxBytes) }}
{{- end -}}
# The nodes find each other here, before they are ready, too.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {app: {{ .Release.Name }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: http, port: 4161}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}
  labels: {app: {{ .Release.Name }}}
spec:
  selector:
    matchLabels: {app: {{ .Release.Name }}}
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}}
    spec:
      enableServiceLinks: false
      # containerd is no pod: it finds the mirror on the node's loopback address.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 30
      tolerations:
        - operator: Exists
      initContainers:
        - name: install
          image: {{ quote .Values.image }}
          command: [tapestry, mirror, install, containerd, --root, /node, --at, "127.0.0.1:{{ .Values.port }}"]
          securityContext: {runAsUser: 0, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: settings, mountPath: /node/etc/containerd}
      containers:
        - name: mirror
          image: {{ quote .Values.image }}
          env:
            - {name: TAPESTRY_MIRROR, value: "127.0.0.1:{{ .Values.port }}"}
            - {name: TAPESTRY_MIRROR_MAX_BYTES, value: {{ quote $maxBytes }}}
            - {name: TAPESTRY_MIRROR_SHARE, value: /containerd/io.containerd.content.v1.content/blobs/sha256}
            {{- if .Values.origins }}
            - {name: TAPESTRY_MIRROR_ORIGIN, value: {{ quote (join "," .Values.origins) }}}
            {{- end }}
            - {name: TAPESTRY_NETWORK, value: {{ quote .Release.Name }}}
            - {name: TAPESTRY_HTTP, value: ":4161"}
            - {name: TAPESTRY_HEALTH, value: ":4162"}
            - {name: TAPESTRY_SEED, value: "http://{{ .Release.Name }}:4161"}
            - {name: TAPESTRY_LEAVE_DELAY, value: 0s}
            {{- if .Values.zone }}
            - {name: TAPESTRY_ZONE, value: {{ quote .Values.zone }}}
            {{- else }}
            - name: REGION
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}
            - name: AREA
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: TAPESTRY_ZONE, value: "$(REGION)/$(AREA)"}
            {{- end }}
          ports:
            - {name: http, containerPort: 4161}
            - {name: health, containerPort: 4162}
            - {name: quic, containerPort: 4160, protocol: UDP}
            - {name: tcp, containerPort: 4160}
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: health}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec: {command: [tapestry, mirror, uninstall, containerd, --root, /node]}
          resources:
            requests: {cpu: {{ quote .Values.resources.requests.cpu }}, memory: {{ quote .Values.resources.requests.memory }}}
            limits: {memory: {{ quote .Values.resources.limits.memory }}}
          # containerd's files belong to root.
          securityContext: {runAsUser: 0, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: state, mountPath: /var/lib/tapestry}
            - {name: content, mountPath: /containerd, readOnly: true}
            - {name: settings, mountPath: /node/etc/containerd}
      volumes:
        # Nothing of it stays on the node when the pod is deleted. What containerd has pulled stays, and is offered again.
        - name: state
          emptyDir: {}
        - name: content
          hostPath: {path: {{ quote .Values.containerd.root }}, type: Directory}
        - name: settings
          hostPath: {path: {{ quote .Values.containerd.settings }}, type: DirectoryOrCreate}
