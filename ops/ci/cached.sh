#!/usr/bin/env bash
# Runs a command with a CARGO_TARGET_DIR in the user's cache, so that a fresh clone reuses the built dependencies.
set -euo pipefail
here=$(dirname "$0")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/abide-ci
mkdir -p "$cache"

# Runs take turns, because each one replaces our crates in the folder.
exec {lock}>"$cache/lock"
if ! flock --nonblock "$lock"; then
    echo "waiting for another run that uses $cache"
    flock "$lock"
fi

# Cargo does not see the flags of the wrapper, and never removes the builds of earlier versions. Only the checksums in the
# lock file count, so a change among our own crates keeps the folder.
key=$({
    rustc --version --verbose
    grep '^checksum' "$here/../../Cargo.lock"
    cat "$here/rustc.sh"
    echo "${OPTIMIZED:-}"
} | sha256sum | cut -c 1-16)
find "$cache" -mindepth 1 -maxdepth 1 -type d -not -name "$key" -exec rm -rf {} +

# The command does not inherit the lock, because a process that it leaves behind would keep it.
CARGO_TARGET_DIR=$cache/$key "$@" {lock}>&-
