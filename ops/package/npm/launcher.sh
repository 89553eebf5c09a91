#!/bin/sh
# Replaces itself with abide, so that signals and exit codes need no forwarding.
program=$(dirname "$(readlink -f "$0")")/../libexec/abide

# npx sends SIGTERM only to the shell that it starts. Debian's sh then dies and would leave the node running, so the
# kernel signals the node when its parent dies. Other callers may want the node to outlive them.
case ${npm_lifecycle_event:-}:${npm_lifecycle_script:-} in
    npx:abide | npx:\'abide\' | npx:\"abide\")
        if setpriv --pdeathsig TERM true 2>/dev/null; then
            exec setpriv --pdeathsig TERM "$program" "$@"
        fi
        ;;
esac
exec "$program" "$@"
