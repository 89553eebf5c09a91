#!/usr/bin/env bash
# Checks the manifests that the chart renders. Needs helm.
set -euo pipefail
cd "$(dirname "$0")/../.."

plain() { helm template abide ops/package/helm --set image.repository=abide "$@"; }
full() { helm template abide ops/package/helm --values tests/package/values.yaml "$@"; }
pod_template() { plain --show-only templates/nodes.yaml "$@" | sed -n '/^  template:/,$p'; }

fail() {
    echo "chart: $1" >&2
    exit 1
}

# Runs a command, and requires the text $1 in its output.
has() { [[ $("${@:2}" 2>&1) == *"$1"* ]] || fail "the output of '${*:2}' lacks '$1'"; }

lacks() {
    local output
    output=$("${@:2}")
    [[ $output != *"$1"* ]] || fail "the output of '${*:2}' has '$1'"
}

helm lint --quiet --strict ops/package/helm --set image.repository=abide
helm lint --quiet --strict ops/package/helm --values tests/package/values.yaml
has 'ABIDE_AUTH__JWT__ROLES: "sre=admin,staff=view"' full
has 'path: "/ready?partial=true", port: admin, scheme: HTTPS' full
has 'ABIDE_LIMITS__FLOWS: "2000000"' full
has 'image: "abide:20261225"' full
has '"azure.workload.identity/use": "true"' full

[ "$(pod_template --set replicas=3)" = "$(pod_template --set replicas=5)" ] || fail "a change of replicas restarts the pods"
has 'abide-4.abide-peers:5122' plain --set replicas=5
lacks CLUSTER__JOIN plain --set replicas=1,settings.snapshot.restore=if-empty
for setting in settings.limits.flows=7 settings.cluster.join=other:5122; do
    [ "$(pod_template)" != "$(pod_template --set "$setting")" ] || fail "$setting does not restart the pods"
done

has 'topologyKey: topology.kubernetes.io/zone' plain
has "metadata.labels['topology.kubernetes.io/zone']" plain
lacks metadata.labels plain --set zoneFromMachine=false
lacks metadata.labels plain --set zoneFromMachine=null
lacks metadata.labels plain --set settings.cluster.zone=west
lacks metadata.labels plain --set 'env[0].name=ABIDE_CLUSTER__ZONE,env[0].value=west'

has 'resource: requests.cpu' plain
lacks ABIDE_PARTITIONS plain
lacks requests.cpu plain --set sizeFromRequest=false
lacks requests.cpu plain --set settings.processors=16
# `helm upgrade --reuse-values` passes none of the newer values.
lacks requests.cpu plain --set sizeFromRequest=null,podMonitor=null,prometheusRule=null,podLabels=null

lacks backup-key plain
has 'ABIDE_SNAPSHOT__KEY: "/backup-key/backup.key"' plain --set snapshots.keySecret=backup
has 'secretName: "backup"' plain --set snapshots.keySecret=backup

lacks PodMonitor plain
has 'credentials: { name: "scraper", key: token }' full
has 'serverName: abide.prod.svc' full --namespace prod
has 'set podMonitor.tokenSecret' full --set podMonitor.tokenSecret=
has 'add Prometheus to networkPolicy.adminFrom' plain --set podMonitor.enabled=true,auth.required=false

lacks PrometheusRule plain
has '"release": "prometheus"' full --show-only templates/rules.yaml
rules() { full --show-only templates/rules.yaml | sed '1,/^spec:/d; s/^  //'; }
diff --ignore-blank-lines <(rules) ops/prometheus/rules.yaml || fail "the PrometheusRule differs from the shipped rules"
# The rules need one job per cluster, and the metrics' own label `service`.
lacks jobLabel full
lacks 'kind: ServiceMonitor' full

documented_values() { sed -n '/^podMonitor:/,/^```/p' ops/manual/src/operate/monitoring.md | sed '$d'; }
documented_values | has 'kind: PodMonitor' plain --values -
documented_values | has 'kind: PrometheusRule' plain --values -

for values in auth.enabled=true peerTLSSecret=certs snapshots.too=s3://backups auth.required=yes; do
    has 'specifications of the schema' plain --set "$values"
done

tokens='ABIDE_AUTH__REQUIRED: "true"'
has "$tokens" plain
has "$tokens" plain --set auth=null
lacks "$tokens" plain --set auth.required=false
has 'ABIDE_PEER__TLS: "require"' plain
lacks ALLOW_PLAIN_REMOTE plain
has ALLOW_PLAIN_REMOTE plain --set peerTlsSecret=certs,settings.peer.tls=allow
has 'secretName: "abide-peer-certificates"' plain
lacks 'kind: Secret' plain --set peerTlsSecret=certs
has 'abide tokens create' helm install abide ops/package/helm --dry-run=client --set image.repository=abide

# Without a cluster, `lookup` finds nothing. In this copy of the chart, it reads the installed objects from `global`.
copy=$(mktemp -d)
trap 'rm -r "$copy"' EXIT
cp -r ops/package/helm/. "$copy"
sed -i -E 's/lookup "v1" "([A-Za-z]+)" (\.root)?\.Release[^}]*/\2.Values.global.\1 /' "$copy"/templates/*
upgraded() { helm template abide "$copy" --set image.repository=abide --set-json "global={\"ConfigMap\": {\"data\": $1}}" "${@:2}"; }

lacks "$tokens" upgraded '{}'
has "$tokens" upgraded '{}' --set auth.required=true
has "$tokens" upgraded '{"ABIDE_AUTH__REQUIRED": "true"}'
has '{ name: ABIDE_PEER__TLS, value: allow }' upgraded '{}'
has 'ABIDE_PEER__TLS: "allow"' upgraded '{"ABIDE_PEER__TLS": "allow"}'
has 'ABIDE_PEER__TLS: "require"' upgraded '{"ABIDE_PEER__TLS": "require"}'
has 'tls.key: installed' upgraded '{}' --set 'global.Secret.data.tls\.key=installed'

# An old pod that restarts during the upgrade reads the new ConfigMap, but mounts no certificates.
lacks ABIDE_PEER__TLS upgraded '{}' --show-only templates/settings.yaml
lacks ABIDE_PEER__TLS plain --show-only templates/settings.yaml --set peerTlsSecret=certs,settings.peer.tls=allow
has '{ name: ABIDE_PEER__TLS, value: allow }' plain --set peerTlsSecret=certs,settings.peer.tls=allow
lacks 'name: ABIDE_PEER__TLS' upgraded '{}' --set settings.peer.tls=require
lacks 'name: ABIDE_PEER__TLS' plain
lacks 'value: allow' upgraded '{}' --set 'env[0].name=ABIDE_PEER__TLS,env[0].value=require'
