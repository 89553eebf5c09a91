#!/usr/bin/env bash
# Compares a new node with one that retains millions of journals, both with a continuous backup. See --help.
# Needs wrk, curl, libfaketime and python3. reference/service.sh provides the two programs.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=benches/reference/arguments.sh
source "$here/reference/arguments.sh"
check_arguments "$here/reference/journals.py" "$@"
# shellcheck source=benches/reference/service.sh
source "$here/reference/service.sh"
exec python3 -B "$here/reference/journals.py" "$@"
