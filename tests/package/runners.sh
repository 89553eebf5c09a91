#!/usr/bin/env bash
# npx and uvx start a node from the packages in the folder $1, and SIGTERM and Ctrl-C stop it gracefully.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"
isolate_installers

uvx=(uvx --offline --no-index --from "$1"/abide_cli-*.whl)
ingress=127.0.0.1:26080 admin=127.0.0.1:26070 items=0
export ABIDE_INGRESS__ADDR=$ingress ABIDE_ADMIN__ADDR=$admin ABIDE_PEER__ADDR=127.0.0.1:26022
# Only a graceful stop saves a last backup, and the node logs it.
export ABIDE_SNAPSHOT__TO=$work/backups RUST_LOG=info

# Starts a node through the given runner and calls it. All nodes share one data folder.
start() {
    # As in a terminal, the runner leads a process group and does not ignore SIGINT.
    setsid env --default-signal=INT "$@" abide serve >node.log 2>&1 &
    runner=$!
    eventually request "$admin/health"
    [ "$items" != 0 ] || deploy_sample 127.0.0.1:26090 "$admin"
    items=$((items + 1))
    expect items "$(request "$ingress/Basket/b/add" --json '"x"')" "$items"
}

has_no_node() { ! pgrep --exact abide; }

# Sends the signal $1 to $2, and sets `status` to the runner's exit code.
stop() {
    kill "-$1" -- "$2"
    eventually has_no_node
    status=0
    wait "$runner" || status=$?
    grep --quiet 'saved the last backup' node.log || fail "SIG$1 did not stop the node gracefully"
}

# Debian's sh stays between npx and the node and dies of the signal, so npx does not report the node's exit code.
start npx --offline --yes --package "$1"/abide-cli-*.tgz
stop TERM "$runner"

# npx unpacks the file at every start, which is slow for a debug build. The other cases reuse its installation.
mv "$work"/npm-cache/_npx/*/node_modules .
start npx --offline --yes=false
stop INT "-$runner"
start npx --offline --yes=false --script-shell bash
stop TERM "$runner"
expect "exit code of npx after SIGTERM" "$status" 0
start npx --offline --yes=false --script-shell bash
stop INT "-$runner"
expect "exit code of npx after Ctrl-C" "$status" 0

start "${uvx[@]}"
stop TERM "$runner"
expect "exit code of uvx after SIGTERM" "$status" 0
start "${uvx[@]}"
stop INT "-$runner"
expect "exit code of uvx after Ctrl-C" "$status" 0
echo "npx and uvx: started, called and stopped"
