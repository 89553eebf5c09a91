#!/usr/bin/env bash
# A RUSTC_WRAPPER that runs clippy on each crate of the workspace before it is compiled. It reports the same lints as
# `cargo clippy -- -D warnings`, which would spend five more minutes on checking the dependencies a second time.
set -euo pipefail
if [ -n "${CARGO_PRIMARY_PACKAGE:-}" ]; then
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
"$@"
