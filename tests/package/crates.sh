#!/usr/bin/env bash
# Checks that the README's program builds and runs on the packaged crates, without our lock file, protoc or warnings.
# With --all, it also builds the command's crates.
set -euo pipefail
repository=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")/outside
export CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false PROTOC=/nonexistent RUSTFLAGS="${RUSTFLAGS:-} -D warnings"
mkdir "$work/abide"
git -C "$repository" ls-files -z | tar -C "$repository" --null -T - -c | tar -x -C "$work/abide"
cd "$work/abide"
ops/package/crates.sh ../hello
cd ../hello
cargo init --quiet
cargo add --quiet abide --path vendor/abide
cargo add --quiet mimalloc
cp vendor/abide/examples/account.rs src/main.rs
for package in vendor/*; do
    ls "$package"/{README.md,LICENSE-MIT,LICENSE-APACHE} >/dev/null
done

cargo build --quiet
# CI builds with idle priority, at which the program could miss the test's timeouts.
chrt --other 0 bash "$repository/tests/package/account.sh" "$CARGO_TARGET_DIR/debug/hello"

# The command needs the remaining packages. Their dependencies take ten minutes to build, so by default they are only resolved.
cargo add --quiet abide-cli --path vendor/abide-cli
diff <(ls vendor) <(cargo tree --quiet --prefix none | grep -oE '^(abide[a-z-]*|protobuf-build)' | sort -u)
if [ "${1:-}" = --all ]; then
    cargo build --quiet
fi
