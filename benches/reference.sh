#!/usr/bin/env bash
# Runs one service behind Restate's server and then behind Abide, on this machine or on three hosts. See --help.
# Needs wrk, curl and python3. reference/programs.sh provides the three programs.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=benches/reference/programs.sh
source "$here/reference/programs.sh"
exec python3 -B "$here/reference/compare.py" "$@"
