# shellcheck shell=bash
# Exports the commands of the comparison: those of service.sh, and RESTATE. If that is not set, installs Restate's
# published server.
# shellcheck source=benches/reference/service.sh
source "$(dirname "${BASH_SOURCE[0]}")/service.sh"
if [ -z "${RESTATE:-}" ]; then
    npm install --prefix "$repository/target/restate" --silent --no-audit --no-fund --ignore-scripts \
        @restatedev/restate-server@1.8.1
    printf -v RESTATE '%q' "$repository"/target/restate/node_modules/@restatedev/restate-server-*/bin/restate-server
fi
export RESTATE
