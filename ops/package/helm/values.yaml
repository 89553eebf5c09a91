# A change restarts no pod. Drain and remove a node before you lower this number, and delete its volume afterwards.
replicas: 3

# The abide image, or any image whose program calls `Server::serve`.
image:
  # Required, because no image is published.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

storage:
  size: 10Gi
  className: ""

snapshots:
  # s3://bucket/prefix?region=..., gs://bucket/prefix or az://container/prefix?account=...
  to: ""
  # A Secret whose keys become variables: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or
  # AZURE_STORAGE_KEY. Without it, nodes use the service account's role or workload identity.
  credentialsSecret: ""
  # A Secret with backup.key from `abide snapshot new-key`. Without it, snapshots are not encrypted.
  keySecret: ""

# A Secret with ca.pem, node.pem and node-key.pem, or with cert-manager's ca.crt, tls.crt and tls.key. Nodes authenticate each other
# with it. Without it, the chart creates certificates once. Set it if you apply the output of `helm template`, as Argo CD does,
# because that creates other certificates each time.
peerTlsSecret: ""

# A Secret with tls.crt and tls.key, as cert-manager writes it. With it, the ingress and the admin port serve only HTTPS.
tlsSecret: ""

auth:
  # Requires tokens on the ingress and the admin port. Each pod has an admin token in /data/admin-token. `auto` is true for a new
  # release, and keeps the behaviour of an installed one.
  required: auto
  # The settings under `auth.jwt` in abide.toml, for example `{issuer: "https://login.example", audience: abide}`.
  jwt: {}
  # A Secret with the key client-secret, for signing in to the web UI through the identity provider.
  oidcSecret: ""

# The policy opens the ingress to all pods, the peer port to the nodes, and the admin port to `adminFrom`.
networkPolicy:
  enabled: true
  # NetworkPolicy peers, such as Prometheus. Without `auth.required`, they can operate the cluster.
  adminFrom: []

# A PodMonitor for the Prometheus operator. Also add Prometheus to `networkPolicy.adminFrom`.
podMonitor:
  enabled: false
  # A Secret whose key `token` holds a token with the role view. Required with `auth.required`.
  tokenSecret: ""
  interval: 15s
  # The labels that your Prometheus selects its PodMonitors by.
  labels: {}
  # Replaces the default, which trusts ca.crt in `tlsSecret` and expects the name RELEASE.NAMESPACE.svc.
  tlsConfig: {}

# A PrometheusRule with the alerts of ops/prometheus/rules.yaml. They cover every cluster that a Prometheus scrapes, so enable this
# in only one release per Prometheus.
prometheusRule:
  enabled: false
  # The labels that your Prometheus selects its PrometheusRules by.
  labels: {}

# Settings in the layout of abide.toml, for example `retention: {completed: 7d}`.
settings: {}
env: []

# Time for load balancers to drop a pod before it gets SIGTERM.
preStopSeconds: 5
# Time for which a stopping node waits for its running steps. Set it here instead of `handlers.stop_wait`, so that the pod's grace
# period grows with it.
stopWaitSeconds: 20

# Whether nodes derive their threads, and the partitions of a new cluster, from the CPU request instead of the host's processors.
# `auto` is true for a new release, and keeps the behaviour of an installed one. An existing cluster always keeps its partitions.
sizeFromRequest: auto

# Whether nodes take `cluster.zone` from their machines, which needs Kubernetes 1.35. Replicas then move until each partition spans the
# zones, so a zone's only node needs room for all data. `auto` is true for a new release, and keeps the behaviour of an installed one.
zoneFromMachine: auto

resources:
  requests:
    cpu: 500m
    memory: 512Mi
serviceAccountAnnotations: {}
podAnnotations: {}
# Azure's workload identity needs `azure.workload.identity/use: "true"`.
podLabels: {}
nodeSelector: {}
tolerations: []
# Replaces the default, which prefers one node per machine.
affinity: {}
