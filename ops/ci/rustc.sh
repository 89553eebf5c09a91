#!/usr/bin/env bash
# The RUSTC_WRAPPER of CI. It lints our crates, and chooses the flags that make the build and the tests together quickest.
# Cargo's profiles cannot do that, because they treat a library and its tests alike.
set -euo pipefail
package=${CARGO_PKG_NAME:-}
[ -n "$package" ] || exec "$@"

compiler=("$1") arguments=("${@:2}") flags=()
is_library=false is_ours=false
[[ " $* " != *" --crate-type lib "* ]] || is_library=true
# Cargo caps the lints of all packages from a registry.
[[ " $* " == *" --cap-lints "* ]] || is_ours=true

# The packaged crates lie outside the repository, and their tests are not built.
builds_unit_tests() {
    [[ $CARGO_MANIFEST_DIR == "$(realpath "$(dirname "$0")/../..")"/* ]] &&
        [ -z "$(sed -n '/^\[lib\]/,/^\[/{/^test = false/p}' "$CARGO_MANIFEST_DIR/Cargo.toml")" ]
}

if $is_ours; then
    flags+=(-D warnings)
    # Clippy compiles and lints in one pass, but emits slower code. It sees a library together with its unit tests.
    if ! $is_library || ! builds_unit_tests; then
        compiler=(clippy-driver "$1")
    fi
fi
# CI never starts a benchmark program, so it only lints them.
if [ "$package" = benches ] && ! $is_library && [[ " $* " != *" --test "* ]]; then
    arguments=("${arguments[@]/#--emit=*/--emit=dep-info,metadata}")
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
# Rust links with LLD on x86-64. The other cores are busy, and test programs need neither merged strings nor an id.
if $is_ours && [ "$HOSTTYPE" = x86_64 ]; then
    flags+=(-C 'link-arg=-Wl,--threads=1,-O0,--build-id=none')
fi

kind=program
! $is_library || kind=library
[[ " $* " != *" --test "* ]] || kind=tests
TIMEFORMAT="%R %U %S $package: ${CARGO_CRATE_NAME:-probe} ($kind)"
# Cargo's job server owns some low descriptors, so the shell picks a free one.
exec {errors}>&2
{ time "${compiler[@]}" "${arguments[@]}" "${flags[@]}" 2>&"$errors"; } 2>>"${COMPILATION_TIMES:-/dev/null}"
