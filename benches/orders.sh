#!/usr/bin/env bash
# Measures native orders over time, and compares them with the program in BASELINE. See --help.
# Needs curl and python3. The variable SHOP replaces the build of `bench-shop`, and may end with settings.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=benches/reference/arguments.sh
source "$here/reference/arguments.sh"
check_arguments "$here/reference/orders.py" native "$@"
# shellcheck source=benches/reference/long.sh
source "$here/reference/long.sh"
provide SHOP bench-shop
exec "$PYTHON" -B "$here/reference/orders.py" native "$@"
