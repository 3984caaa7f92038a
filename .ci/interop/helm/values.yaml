# Sets the chart's values. The script run expects each mark-… and 7NNN in the result.
image: mark-image
imagePullPolicy: Never
imagePullSecrets: [{name: mark-pull-secret}]
existingSecret: mark-secret
port: 7001
ports: {peer: 7002, health: 7003}
maxBytes: 7004Mi
outageTrust: [mark-trusted]
minFree: 7104Mi
cache: {hostPath: /mark-cache}
origins: [mark-first-origin.test, mark-second-origin.test]
registries:
  mark-registry.test: {upstream: "https://mark-upstream.test/cache"}
credentialsSecret: mark-credentials
hub: https://mark-hub.test
remember: 7005h
offline: true
proxy: {http: "http://mark-plain-proxy.test", https: "http://mark-tls-proxy.test", noProxy: mark-no-proxy.test}
zone: mark-zone
containerd: {root: /mark-root, settings: /mark-settings, installArgs: [--mark-flag]}
service: {enabled: true}
hosts: [mark-host.test]
serviceMonitor: {enabled: true, labels: {release: mark-prometheus}, interval: 7006s}
resources:
  requests: {ephemeral-storage: 7007Mi}
  limits: {cpu: 7008m}
helperResources:
  limits: {memory: 7009Mi}
nodeSelector: {pool: mark-pool}
tolerations: [{key: mark-taint, operator: Exists}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: mark-affinity, operator: Exists}]}]
priorityClassName: mark-priority
updateStrategy:
  rollingUpdate: {maxUnavailable: 7010}
podLabels: {team: mark-label}
podAnnotations: {note: mark-annotation}
podSecurityContext: {runAsUser: 7011, runAsGroup: 7012}
extraEnv: [{name: EXTRA, value: mark-env}]
extraVolumes: [{name: extra, configMap: {name: mark-volume}}]
extraVolumeMounts: [{name: extra, mountPath: /mark-mount}]
