# shellcheck shell=bash
# Exports the commands of the comparison, and builds or installs each one that is not set:
#   ABIDE    starts a node, for example `abide serve` or `bench-node`, and may end with settings
#   SERVICE  a release build of samples/services/rust
#   RESTATE  Restate's published server
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
if [ -z "${ABIDE:-}" ]; then
    (cd "$repository" && cargo build --release -p abide-cli --target-dir target)
    printf -v ABIDE '%q serve' "$repository/target/release/abide"
fi
if [ -z "${SERVICE:-}" ]; then
    (cd "$repository/samples/services/rust" && cargo build --release --target-dir target)
    printf -v SERVICE '%q' "$repository/samples/services/rust/target/release/cashback"
fi
if [ -z "${RESTATE:-}" ]; then
    npm install --prefix "$repository/target/restate" --silent --no-audit --no-fund --ignore-scripts \
        @restatedev/restate-server@1.8.1
    printf -v RESTATE '%q' "$repository"/target/restate/node_modules/@restatedev/restate-server-*/bin/restate-server
fi
export ABIDE SERVICE RESTATE
