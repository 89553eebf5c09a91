# Turns on every optional part of the chart.
replicas: 5
image: { repository: abide, tag: 20261225, pullSecrets: [{ name: registry }] }
storage: { className: fast }
snapshots: { to: "s3://backups/abide?region=eu-west-1", credentialsSecret: bucket }
peerTlsSecret: certs
tlsSecret: https
auth:
  required: true
  jwt: { issuer: "https://login.example", client_id: ui, roles: [sre=admin, staff=view] }
  oidcSecret: oidc
networkPolicy:
  adminFrom: [{ podSelector: { matchLabels: { app: prometheus } } }]
podMonitor: { enabled: true, tokenSecret: scraper, labels: { release: prometheus } }
prometheusRule: { enabled: true, labels: { release: prometheus } }
settings:
  partitions: 16
  limits: { flows: 2000000 }
podLabels: { azure.workload.identity/use: true }
env: [{ name: NO_COLOR, value: "1" }]
