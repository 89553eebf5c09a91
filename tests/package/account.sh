#!/usr/bin/env bash
# The README's program $1 keeps its balances and delivers its transfers across kill -9.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

start() {
    "$1" >>node.log 2>&1 &
    eventually request 127.0.0.1:9070/health
}

crash() {
    kill -KILL $!
    wait $! 2>/dev/null || true
}

# The program has no read handler, but a deposit returns the balance.
has_balance() {
    [ "$(request "127.0.0.1:8080/Account/$1/deposit" --json 0)" = "$2" ]
}

start "$1"
expect balance "$(request 127.0.0.1:8080/Account/alice/deposit --json 100)" 100
request 127.0.0.1:8080/Account/alice/transfer --json '["bob",30]' >/dev/null
crash

start "$1"
expect balance "$(request 127.0.0.1:8080/Account/alice/deposit --json 100)" 170
eventually has_balance bob 30
crash
echo "crates: the outside program keeps its state"
