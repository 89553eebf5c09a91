#!/usr/bin/env bash
# Runs the test program $1, unless an earlier call with the same folder $STARTED has started it.
# CI uses it as cargo's runner, so that its last `cargo test` runs exactly the remaining programs.
# $PROGRAM_NAME replaces the path in the program's arguments.
set -euo pipefail
mark=${STARTED:?}/$(basename "$1")
if mkdir "$mark" 2>/dev/null; then
    exec -a "${PROGRAM_NAME:-$1}" "$@"
fi
# Any other failure to create the mark must not skip the tests.
[ -d "$mark" ]
echo "runs in another step"
