# shellcheck shell=bash
# Exports the commands of Abide and of the service behind it, and builds each one that is not set:
#   ABIDE    starts a node, for example `abide serve` or `bench-node`, and may end with settings
#   SERVICE  a release build of samples/services/rust
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
if [ -z "${ABIDE:-}" ]; then
    (cd "$repository" && cargo build --release -p abide-cli --target-dir target)
    printf -v ABIDE '%q serve' "$repository/target/release/abide"
fi
if [ -z "${SERVICE:-}" ]; then
    (cd "$repository/samples/services/rust" && cargo build --release --target-dir target)
    printf -v SERVICE '%q' "$repository/samples/services/rust/target/release/cashback"
fi
export ABIDE SERVICE
