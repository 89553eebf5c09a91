#!/usr/bin/env bash
# Installs what the services in `samples/services` need, with which the tests speak, and builds the one in Rust. Needs Python 3 with `venv`, and npm; installs them on
# Debian and Ubuntu where they are missing.
set -euo pipefail
cd "$(dirname "$0")/../../samples/services"

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo --non-interactive "$@"; fi
}
missing=()
python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
command -v npm >/dev/null || missing+=(npm)
if [ "${#missing[@]}" -gt 0 ]; then
    as_root apt-get update
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends "${missing[@]}"
fi

[ -x python/.venv/bin/hypercorn ] || python3 -m venv python/.venv
python/.venv/bin/pip install --quiet --disable-pip-version-check -r python/requirements.txt 'restate-sdk[client]==1.3.0' \
    opentelemetry-proto==1.46.2
npm install --prefix typescript --silent --no-audit --no-fund --no-package-lock
# The tests also use axe-core, the clients and the `restate` command. Its install script only reports telemetry, so scripts are off.
SCARF_ANALYTICS=false npm install --prefix typescript --silent --no-audit --no-fund --no-package-lock --no-save --ignore-scripts \
    @restatedev/restate-sdk-clients@1.17.2 @restatedev/restate@1.7.12 axe-core@4.14.1 @durable-streams/client@0.2.7
typescript/node_modules/.bin/node --version
for package in rust ../../tests/e2e/services/rust; do
    CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet --manifest-path "$package/Cargo.toml" --target-dir rust/target
done
