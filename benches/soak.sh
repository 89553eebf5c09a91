#!/usr/bin/env bash
# Loads three nodes for two hours, and fails unless their use of resources reaches a plateau. See --help.
# Needs curl and python3. The variable SOAK replaces the build of `bench-soak`, and may end with settings.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=benches/reference/arguments.sh
source "$here/reference/arguments.sh"
check_arguments "$here/reference/soak.py" "$@"
# shellcheck source=benches/reference/long.sh
source "$here/reference/long.sh"
provide SOAK bench-soak
exec "$PYTHON" -B "$here/reference/soak.py" "$@"
