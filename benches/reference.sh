#!/usr/bin/env bash
# Runs one service behind Restate's server and then behind Abide, on this machine or on three hosts. See --help.
# Needs wrk, curl and python3. reference/programs.sh provides the three programs.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=benches/reference/arguments.sh
source "$here/reference/arguments.sh"
case ${1:-} in
orders) script=("$here/reference/orders.py" service "${@:2}") ;;
kafka) script=("$here/reference/subscriptions.py" "${@:2}") ;;
*) script=("$here/reference/compare.py" "$@") ;;
esac
check_arguments "${script[@]}"
# shellcheck source=benches/reference/programs.sh
source "$here/reference/programs.sh"
if [ "${1:-}" = orders ]; then
    # shellcheck source=benches/reference/long.sh
    source "$here/reference/long.sh"
    exec "$PYTHON" -B "${script[@]}"
fi
if [ "${1:-}" = kafka ]; then
    bash "$here/../ops/ci/kafka.sh"
    producer=$here/../target/kafka-producer
    [ -x "$producer/bin/pip" ] || python3 -m venv "$producer"
    "$producer/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.2
    exec "$producer/bin/python" -B "${script[@]}"
fi
exec python3 -B "${script[@]}"
