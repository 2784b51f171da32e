# See docs/run/kubernetes.md. You create the Secrets that are named here.

image:
  # Required: an image built from deploy/docker/Dockerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Cannot be changed after the installation.
clusterDomain: cluster.local

# Mutual TLS. Set the first two, or neither. Each Secret has the keys ca.crt, tls.crt and tls.key.
tls:
  masterSecret: ""
  workerSecret: ""
  # Required for proxies. Its names must differ from those of masters and workers.
  proxySecret: ""
# Each key becomes a file for `password-file: /etc/dm/passwords/KEY`.
passwordSecret: ""
# More directories for `password-file`, such as a sidecar's volume. Both values override `allowed-password-paths` in `config`.
extraPasswordPaths: []
# Without TLS, the chart generates the Secret NAME-token once, and keeps it. These two replace that token. Set both
# with a tool that only renders the chart, such as Argo CD, because it would generate another token each time.
# Its key `token` becomes DM_ADMIN_TOKEN.
adminTokenSecret: ""
# Its key `token` becomes DM_CLUSTER_TOKEN.
clusterTokenSecret: ""
# Sets DM_TRUSTED_NETWORK: every pod that can connect may obtain the database passwords. It is for the upgrade of a
# release that has no credentials.
trustedNetwork: false

master:
  # 3 or more. 1 is for trials, and cannot be changed later.
  replicas: 3
  # `required` needs a node for each master; `preferred` lets them share one.
  antiAffinity: required
  topologyKey: kubernetes.io/hostname
  # A new pod is not ready before this time, so that DNS caches have its address before the next master stops.
  readinessDelaySeconds: 30
  storage:
    size: 10Gi
    # Default: the cluster's default class.
    className: ""
  service:
    type: ClusterIP
    annotations: {}
  # Host names of the console besides those of the Service, for example that of an Ingress.
  allowedHosts: []
  # The configuration file, in TOML. The chart's flags for names, addresses and TLS override it.
  config: ""
  # Avoid CPU limits: a throttled master misses heartbeats.
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  # With `restartPolicy: Always`, sidecars such as a database proxy.
  initContainers: []

worker:
  # null leaves the number to `kubectl scale` or an autoscaler.
  replicas: 2
  antiAffinity: preferred
  topologyKey: kubernetes.io/hostname
  config: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
  podAnnotations:
    # Otherwise the emptyDir keeps the Cluster Autoscaler from removing the node.
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: data
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  initContainers: []

# See docs/verify/dm-proxy.md. Proxies get neither `passwordSecret` nor `clusterTokenSecret`.
proxy:
  # An existing task. Without one there are no proxies.
  task: ""
  # Its key `token` holds the output of `dmctl access create-token NAME --role proxy --task TASK`.
  tokenSecret: ""
  replicas: 2
  antiAffinity: preferred
  topologyKey: kubernetes.io/hostname
  # Its key `passwords` becomes --password-file.
  accountsSecret: ""
  # The certificate for the application, with the keys tls.crt and tls.key. Default: a self-signed one.
  listenTlsSecret: ""
  extraArgs: []
  resources:
    requests: {cpu: 500m, memory: 256Mi}
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  initContainers: []

# DM never calls the Kubernetes API. The account exists for cloud identities.
serviceAccount:
  annotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
