#!/usr/bin/env bash
# Runs Prometheus at http://127.0.0.1:9190 for the node that `cargo run` starts. Its data goes to ./prometheus-data.
# A packaged Prometheus may already run as a service, so this one uses neither the default port nor the default folder.
set -euo pipefail
exec prometheus --config.file "$(dirname "$0")/local.yaml" --storage.tsdb.path prometheus-data \
    --web.listen-address 127.0.0.1:9190 "$@"
