#!/usr/bin/env bash
# The README's lines turn an empty folder into a program on the packaged crates, without our lock file.
set -euo pipefail
repository=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")/outside
export CARGO_TARGET_DIR
mkdir "$work/abide"
git -C "$repository" ls-files -z | tar -C "$repository" --null -T - -c | tar -x -C "$work/abide"
cd "$work/abide"
eval "$(sed -n '/^ops\/package\/crates.sh/,/^cargo run/p' README.md | sed '$d')"

# CI runs other tests at the same time.
chrt --idle 0 cargo build --quiet
for package in vendor/*; do
    ls "$package"/{README.md,LICENSE-MIT,LICENSE-APACHE} >/dev/null
done
bash "$repository/tests/package/account.sh" "$CARGO_TARGET_DIR/debug/hello"

# The command needs the remaining packages. Their dependencies take ten minutes to build, so by default they are only resolved.
cargo add --quiet abide-cli --path vendor/abide-cli
diff <(ls vendor) <(cargo tree --quiet --prefix none | grep -o '^abide[a-z-]*' | sort -u)
if [ "${1:-}" = --all ]; then
    cargo build --quiet
fi
