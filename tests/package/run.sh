#!/usr/bin/env bash
# Packs the abide binary $1 and tests the packages. Needs root, ops/ci/install.sh and ops/ci/sdks.sh.
set -euo pipefail
binary=$(realpath "${1:?usage: $0 BINARY}")
cd "$(dirname "$0")/../.."
export PATH=$PWD/target/python-tools/bin:$PWD/target/tools/bin:$PATH
packages=$(mktemp -d)
trap 'rm -rf "$packages"' EXIT

shellcheck -x ops/package/*.sh ops/package/npm/*.sh ops/package/debian/p* tests/package/*.sh
bash tests/package/chart.sh
docker-compose --file ops/package/compose.yaml config --quiet
promtool check config ops/package/prometheus.yaml
sed -n '/^rule_files:/,/^```/p' ops/manual/src/operate/monitoring.md | sed '$d' | promtool check config --syntax-only /dev/stdin

bash tests/package/lookups.sh
bash tests/package/metadata.sh
ops/package/build.sh --fast --binary "$binary" --out "$packages"
for test in debian image rolling runners; do
    bash "tests/package/$test.sh" "$packages"
done
