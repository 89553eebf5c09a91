#!/usr/bin/env bash
# The README's program $1 keeps its balance across kill -9.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

for balance in 100 200; do
    "$1" >>node.log 2>&1 &
    eventually request 127.0.0.1:9070/health
    expect balance "$(request 127.0.0.1:8080/Account/alice/deposit --json 100)" "$balance"
    kill -KILL $!
    wait $! 2>/dev/null || true
done
echo "crates: the outside program keeps its state"
