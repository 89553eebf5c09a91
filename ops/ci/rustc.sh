#!/usr/bin/env bash
# The RUSTC_WRAPPER of CI.
#
# It runs clippy on each of our crates before it is compiled. It reports the same lints as `cargo clippy -- -D warnings`, which
# would check the dependencies a second time.
#
# It also optimises the libraries of the packages named in $OPTIMIZED. A cargo profile would optimise their tests too, which takes
# longer than it saves.
set -euo pipefail
package=${CARGO_PKG_NAME:-}
if [[ -n ${CARGO_PRIMARY_PACKAGE:-} || $package == abide* ]]; then
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    arguments=()
    previous=
    for argument in "${@:2}"; do
        # Cargo would take clippy's JSON messages for the compiler's, and start dependent crates too early.
        case $argument in
            --emit=* | --json=* | --error-format=*) ;;
            *) if [ "$previous" = --out-dir ]; then arguments+=("$scratch"); else arguments+=("$argument"); fi ;;
        esac
        previous=$argument
    done
    clippy-driver "${arguments[@]}" --emit=metadata -D warnings
fi
if [[ -n $package && " ${OPTIMIZED:-} " == *" $package "* && " $* " == *" --crate-type lib "* ]]; then
    # Optimisation would turn the assertions and overflow checks off.
    set -- "$@" -C opt-level=1 -C codegen-units=4 -C lto=off -C debug-assertions=on
fi
"$@"
