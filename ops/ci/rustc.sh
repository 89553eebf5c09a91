#!/usr/bin/env bash
# The RUSTC_WRAPPER of CI. It lints our crates, and chooses the flags that make the build and the tests together quickest.
# Cargo's profiles cannot do that, because they treat a library and its tests alike.
set -euo pipefail
package=${CARGO_PKG_NAME:-}
[ -n "$package" ] || exec "$@"

# Runs clippy with the compiler's arguments. `cargo clippy` would check the dependencies a second time.
lint() {
    local arguments=() previous='' argument
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    for argument in "$@"; do
        # Cargo would take clippy's JSON messages for the compiler's, and start dependent crates too early.
        case $argument in
            --emit=* | --json=* | --error-format=*) ;;
            *) if [ "$previous" = --out-dir ]; then arguments+=("$scratch"); else arguments+=("$argument"); fi ;;
        esac
        previous=$argument
    done
    clippy-driver "${arguments[@]}" --emit=metadata -D warnings
}

is_library=false is_ours=false flags=()
[[ " $* " != *" --crate-type lib "* ]] || is_library=true
[[ -z ${CARGO_PRIMARY_PACKAGE:-} && $package != abide* ]] || is_ours=true

if $is_library && [ -n "${CARGO_PRIMARY_PACKAGE:-}" ]; then
    # Clippy sees this code together with its unit tests.
    flags+=(-D warnings)
elif $is_ours; then
    lint "${@:2}"
fi
if $is_library && [[ " ${OPTIMIZED:-} " == *" $package "* ]]; then
    flags+=(-C opt-level=1 -C codegen-units=4 -C lto=off)
fi
# Debug assertions enable the standard library's checks of unsafe code, which take a tenth of the tests' time.
# They stay on where we have assertions of our own, and in clap, which checks our command line with them.
if [ "$package" = clap_builder ] || { $is_ours && grep -rqs --include='*.rs' debug_assert "$CARGO_MANIFEST_DIR/src"; }; then
    flags+=(-C debug-assertions=on)
else
    flags+=(-C debug-assertions=off -C overflow-checks=on)
fi
"$@" "${flags[@]}"
