# docs/operations/kubernetes.md describes how to install and operate this chart.

image:
  # No public image exists. Build one with `make image` and push it to your registry.
  repository: localhost/quipu
  # Defaults to the chart's appVersion.
  tag: ""
  # If set, the digest (sha256:...) is used instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The name that was given to `quipuctl cluster init`. Defaults to the name of the release.
clusterName: ""
# The Secret that was created from the directory secrets/ of `quipuctl cluster init`.
# Defaults to CLUSTERNAME-quipu-keys.
existingSecret: ""
# The prefix of resource names. Defaults to RELEASE-quipu, or to RELEASE if that contains "quipu".
fullnameOverride: ""
clusterDomain: cluster.local

# Settings for all roles, as SECTION: {KEY: VALUE}. See docs/reference/configuration.md.
config:
  node:
    log_format: json

# The addresses from which the ingress controller or load balancer connects. Each of them may
# claim any client address in X-Forwarded-For, so narrow this list, or set networkPolicy.clients.
trustedProxies: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, "fc00::/7"]

# Listen on IPv6 as well as IPv4.
ipv6: false

# These two satisfy the restricted Pod Security level.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Each of log, gateway, push and media also accepts:
#   config: {}            settings for this role only
#   secrets: []           names of more Secrets, whose files appear in /etc/quipu/keys
#   env: []               environment variables, for example HTTPS_PROXY
#   podAnnotations: {}, podLabels: {}, nodeSelector: {}, tolerations: [], priorityClassName: ""
#   affinity: {}, topologySpreadConstraints: []     replace the generated rules

log:
  replicas: 3
  # The number of nodes that create the cluster. Never change it after the first installation:
  # nodes with higher IDs join the existing cluster.
  initialReplicas: 3
  # IDs of initial nodes that have lost their volume and must join the cluster again.
  rejoin: []
  # A node's rack is the zone of its Kubernetes node. Before Kubernetes 1.35, a pod does not know its
  # zone by default; list the zone of each node ID here instead, as in {"1": a, "2": b, "3": c}.
  racks: {}
  # Lets a log pod displace pods without a priority from the machine that has its volume. Creating
  # the class needs cluster-wide rights. priorityClassName selects an existing class instead.
  priorityClass: {create: true, value: 1000}
  # How long /readyz must succeed on a restarted node before the next node may be stopped.
  minReadySeconds: 30
  # required: never two pods on one Kubernetes node. preferred: avoid it if possible.
  antiAffinity: required
  persistence:
    size: 100Gi
    # Commit latency depends on this volume's fdatasync. Defaults to the cluster's default class.
    storageClass: ""
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 4Gi}

gateway:
  # Used only if autoscaling is disabled.
  replicas: 3
  autoscaling:
    enabled: true
    minReplicas: 3
    maxReplicas: 100
    # Targets, in percent of resources.requests.
    cpu: 70
    memory: 80
    # Target number of WebSocket sessions per pod, or 0. The custom metrics API must provide the
    # pod metric quipu_sessions.
    connections: 0
    # Removing a pod makes its clients reconnect, so remove them slowly.
    behavior:
      scaleDown:
        stabilizationWindowSeconds: 600
        policies: [{type: Percent, value: 10, periodSeconds: 60}]
  # How long a terminating pod keeps serving, so that load balancers can remove it first.
  drainDelaySeconds: 10
  antiAffinity: preferred
  service:
    # Publish the pods' addresses in DNS, for a load balancer that discovers its servers there.
    headless: false
    annotations: {}
  resources:
    requests: {cpu: 500m, memory: 256Mi}
    limits: {memory: 512Mi}

push:
  replicas: 2
  antiAffinity: preferred
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 256Mi}

media:
  replicas: 2
  drainDelaySeconds: 10
  antiAffinity: preferred
  service:
    headless: false
    annotations: {}
  # A ReadWriteMany volume with working locks, which media pods and log nodes share. With S3 it
  # holds only incomplete uploads, and may be disabled.
  persistence:
    enabled: true
    existingClaim: ""
    size: 100Gi
    storageClass: ""
  s3:
    # s3://BUCKET/PREFIX?region=REGION, with the parameters of media.store except `key`.
    url: ""
    # A Secret whose file s3.key holds the credentials.
    existingSecret: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}

# The continuous backup runs if s3.url or existingClaim is set. It also accepts env, podAnnotations,
# nodeSelector, tolerations, affinity and priorityClassName.
backup:
  # A Secret with admin-backup.crt, admin-backup.key, backup.key and, for S3, s3.key.
  existingSecret: ""
  s3:
    # s3://BUCKET/PREFIX?region=REGION, with the parameters of media.store except `key`.
    url: ""
  # A volume to back up to instead. It should not depend on the storage of the log nodes.
  existingClaim: ""
  # More options of `quipuctl backup`, such as --rate=128.
  args: []
  resources:
    requests: {cpu: 500m, memory: 256Mi}
    limits: {memory: 1Gi}

podDisruptionBudgets:
  enabled: true

# Each list holds NetworkPolicy peers. The peer port always accepts only this release's pods.
networkPolicy:
  enabled: true
  # May connect to gateway and media pods. By default, all pods. Add an ipBlock for a load
  # balancer outside the cluster.
  clients: [{namespaceSelector: {}}]
  # May read /metrics of all pods.
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
  # May connect to the admin port. `kubectl port-forward` needs no entry.
  admin: []

ingress:
  enabled: false
  className: ""
  host: ""
  # The Secret with the certificate for `host`.
  tlsSecret: ""
  # Controllers need annotations for long-lived WebSockets and large, unbuffered uploads.
  annotations: {}

istio:
  enabled: false
  hosts: []
  # The Istio Gateways that terminate TLS for `hosts`, as NAMESPACE/NAME.
  gateways: []
  # The mutual TLS mode of the sidecars, which only gateway and media pods get.
  mtls: STRICT

monitoring:
  # These two need the Prometheus Operator. Set the labels by which it selects them.
  podMonitor:
    enabled: false
    interval: 15s
    labels: {}
  # The rules cover all clusters that one Prometheus scrapes, so enable them in one release only.
  prometheusRule:
    enabled: false
    # Where the directory docs/ is published, for the links to the runbooks.
    docsUrl: https://docs.example.org/quipu
    labels: {}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboards:
    enabled: false
    labels: {grafana_dashboard: "1"}
