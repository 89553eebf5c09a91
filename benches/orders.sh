#!/usr/bin/env bash
# Measures native orders over time, and compares them with the program in BASELINE. See --help.
# `orders.sh bursts` compares a new node with one that retains many results, or two builds, in alternating bursts.
# Needs curl and python3, and wrk for the bursts. The variable SHOP replaces the build of `bench-shop`, and may end with settings.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=benches/reference/arguments.sh
source "$here/reference/arguments.sh"
case ${1:-} in
bursts) script=("$here/reference/aged.py" "${@:2}") ;;
*) script=("$here/reference/orders.py" native "$@") ;;
esac
check_arguments "${script[@]}"
# shellcheck source=benches/reference/long.sh
source "$here/reference/long.sh"
provide SHOP bench-shop
exec "$PYTHON" -B "${script[@]}"
