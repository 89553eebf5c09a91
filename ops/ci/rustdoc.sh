#!/usr/bin/env bash
# The RUSTDOC of CI's `cargo test --doc`. It also builds the documentation of each published library, and denies warnings.
# `cargo doc` would check all dependencies again, while this uses the libraries that the tests have built.
set -euo pipefail
[[ " $* " == *" --test "* ]] || exec rustdoc "$@"
manifest=$CARGO_MANIFEST_DIR/Cargo.toml

# `--doc` overrides `doctest = false`. `tests/tidy` checks that such a library has no doctests.
grep -qx 'doctest = false' "$manifest" || rustdoc "$@"
[[ $CARGO_PKG_NAME == abide* ]] || exit 0

arguments=()
while [ $# -gt 0 ]; do
    case "$1 ${2:-}" in
    "--test "*) ;;
    # Only the doctests may name their own crate.
    --test-* | "--extern $CARGO_CRATE_NAME="*) shift ;;
    *) arguments+=("$1") ;;
    esac
    shift
done
pages=$(mktemp -d)
trap 'rm -rf "$pages"' EXIT
rustdoc "${arguments[@]}" -D warnings --out-dir "$pages"
