#!/usr/bin/env bash
# Packs the abide binary $1 and tests the packages. Needs root, ops/ci/install.sh and ops/ci/sdks.sh.
set -euo pipefail
binary=$(realpath "${1:?usage: $0 BINARY}")
cd "$(dirname "$0")/../.."
export PATH=$PWD/target/tools/bin:$PATH
packages=$(mktemp -d)
trap 'rm -rf "$packages"' EXIT

shellcheck -x ops/package/*.sh ops/package/debian/p* tests/package/*.sh
helm lint --quiet --strict ops/package/helm --set image.repository=abide
helm lint --quiet --strict ops/package/helm --values tests/package/values.yaml
helm template abide ops/package/helm --values tests/package/values.yaml | grep -F 'ABIDE_AUTH__JWT__ROLES: "sre=admin,staff=view"'
helm template abide ops/package/helm --values tests/package/values.yaml | grep -F 'path: /ready, port: admin, scheme: HTTPS'
helm template abide ops/package/helm --values tests/package/values.yaml | grep -F 'ABIDE_LIMITS__FLOWS: "2000000"'
helm template abide ops/package/helm --values tests/package/values.yaml | grep -F 'image: "abide:20261225"'
docker-compose --file ops/package/compose.yaml config --quiet
promtool check config ops/package/prometheus.yaml

ops/package/build.sh --binary "$binary" --out "$packages"
for test in debian image rolling; do
    bash "tests/package/$test.sh" "$packages"
done
