# The image of deploy/Dockerfile, built from the same commit as this chart.
image: tapestry
# With Always, the mirror cannot restart while its registry is down.
imagePullPolicy: IfNotPresent
# Such as [{name: my-pull-secret}].
imagePullSecrets: []

# The name of a Secret with the overlay's secret under the key "secret". If empty, the chart generates
# one. Required with Argo CD and helm template, which would generate a new one each time.
# "openssl rand -hex 32" prints a suitable secret.
existingSecret: ""
# The name of a Secret with a token from tapestry invite --stateless under the key "token". The pods then join
# that token's overlay, and existingSecret is ignored. A locked overlay requires it.
joinSecret: ""

# The pods use the nodes' network, so these ports must be free there.
port: 5050 # the mirror; loopback only, unless service.enabled
ports:
  peer: 4160 # between the nodes, UDP and TCP
  health: 4162 # probes and metrics

# The size of each node's cache: a number of bytes, or a quantity such as 50Gi.
maxBytes: 21474836480
# The space that the cache leaves free on its file system: a percentage, a quantity, or 0. Keep it just
# above the kubelet's thresholds for deleting images and evicting pods, by default 15 % free. Disks
# normally fill up to these, so a higher value empties the cache.
minFree: 16%
cache:
  # Keep the cache when a pod is replaced. If false, it is an emptyDir.
  persistent: true
  # The cache is the subdirectory NAMESPACE.RELEASE of this directory on each node.
  hostPath: /var/lib/tapestry-mirror

# The only registries and hubs that the mirror may contact, such as docker.io. If empty, all. With
# service.enabled, an empty list stands for the hub, the keys of registries, and docker.io, gcr.io, ghcr.io,
# mcr.microsoft.com, nvcr.io, public.ecr.aws, quay.io and registry.k8s.io. Others then bypass the mirror.
origins: []
# Settings by registry host: ca, cert, key, plain_http, insecure_skip_verify and upstream. Mount the
# files with extraVolumes. For example: {registry.example.org: {ca: /certs/ca.crt}}
# A registry that containerd pulls through another cache is mirrored only if that is its upstream here.
registries: {}
# The name of a kubernetes.io/dockerconfigjson Secret with the mirror's own credentials. Everybody who
# can use the mirror can then pull what they give access to.
credentialsSecret: ""
# The URL of the model hub. If empty, https://huggingface.co.
hub: ""
# How long tags stay usable during an outage, such as 72h. If empty, the daemon's default.
remember: ""
# Registries in whose outages any password is accepted, for nodes whose passwords rotate. Everybody who
# can use the mirror can then read all that any node has pulled from them.
outageTrust: []
# Never contact an origin, and serve the images in the nodes' containerd by tag and by digest.
offline: false
proxy:
  http: ""
  https: ""
  noProxy: ""
# The zone of all nodes. If empty, each uses its topology labels, which requires Kubernetes 1.35.
zone: ""

containerd:
  # Configure containerd to use the mirror. If false, the chart does not touch its configuration.
  # Use that if containerd is managed by other means, as on Talos, and add the mirror http://127.0.0.1:5050 yourself.
  install: true
  # containerd's root and configuration directories on the nodes. For k3s, and likewise for RKE2, they are
  # /var/lib/rancher/k3s/agent/containerd and /var/lib/rancher/k3s/agent/etc/containerd.
  root: /var/lib/containerd
  settings: /etc/containerd
  # The value of containerd's config_path. Required if it names a directory outside settings. If it is
  # set, the chart trusts it, and does not read containerd's configuration. containerd 2.1 and later
  # ignore a config_path with several directories, although the pod becomes ready. Reduce it to one, or
  # set use_local_image_pull. Set this value for any other config_path than /etc/containerd/certs.d, as on EKS.
  hostsDir: ""
  # More flags for tapestry mirror install, such as --force.
  installArgs: []

# The Service RELEASE-local, through which pods reach the mirror on their node, for example for models.
# The mirror then listens on all addresses of the nodes, for everybody who can reach them.
# Downloads of models fail while the mirror restarts.
service:
  enabled: false
# More names that clients may use for the mirror. The Service's names need not be listed.
hosts: []

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: ""

resources:
  requests: {cpu: 50m, memory: 128Mi}
  limits: {memory: 1Gi}
# For each of the containers that set up and clean up a node.
helperResources:
  requests: {cpu: 5m, memory: 32Mi}
  limits: {memory: 256Mi}

nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - operator: Exists
affinity: {}
# system-node-critical is a good choice. Some providers allow it only in kube-system.
priorityClassName: ""
updateStrategy:
  rollingUpdate: {maxUnavailable: 10%}
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  seccompProfile: {type: RuntimeDefault}

# For the mirror's container. Every setting of the daemon has a TAPESTRY_* variable.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
