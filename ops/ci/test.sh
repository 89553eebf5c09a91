#!/usr/bin/env bash
# Tests the scripts of CI with stand-in commands and small crates.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Fails with the output of a Rust test program in which the named tests have panicked.
rust_tests() {
    printf 'test %s ... FAILED <0.010s>\n' "$@"
    printf '\nfailures:\n\n'
    for name in "$@"; do
        printf '%s\n' "---- $name stdout ----" "error: printed by the test" \
            "thread 'handler' (7) panicked at src/app.rs:1:1:" "expected" \
            "thread '$name' (8) panicked at tests/main.rs:2:5:" "sums differ" "  left: 1" "stack backtrace:" "  0: main" \
            "thread 'client' (9) panicked at src/load.rs:3:1:" "a consequence"
    done
    printf '%s\n' "failures:" "test result: FAILED." "error: test failed, to rerun pass --lib"
    return 101
}

fail_with() {
    printf '%s\n' "$@" >&2
    return 1
}
export -f rust_tests fail_with

# Runs the script $1. Its last 20 lines and its exit status must end with the remaining arguments.
expect_end() {
    local status=0
    timeout 60 bash -euc "source \"\$0\" \"\$1\"; $1" "$here/checks.sh" "$work" >"$work/output" 2>&1 || status=$?
    diff <(printf '%s\n' "${@:2}") <({ tail -n 20 "$work/output" && echo "exit $status"; } | tail -n $(($# - 1)))
}

panic='at tests/main.rs:2:5: sums differ'
expect_end 'start early true; require join early; check late seq 2' 1 2 'exit 0'
expect_end "slow() { sleep 0.3; echo first; }; start a slow; start b after a cat '$work/a.log'; join b" first 'exit 0'
expect_end 'check first true; false; echo unreachable' 'exit 1'
expect_end 'start slow rust_tests b::two; check quick rust_tests a::one; join slow; require check noise seq 100' \
    "FAILED a::one $panic" '    left: 1' "FAILED b::two $panic" '    left: 1' 'FAILED checks: quick, slow' 'exit 1'
expect_end 'require check build fail_with "error[E0425]: no x" " --> a.rs:1:1" "" other; check unreachable false' \
    'FAILED error[E0425]: no x: --> a.rs:1:1' 'FAILED checks: build' 'exit 1'
expect_end 'check node fail_with "not ok 3 - retries" "  ---" "  error: |-" "    1 !== 2" "  stack: |-" "    frame"' \
    'FAILED retries: 1 !== 2' 'FAILED checks: node' 'exit 1'
expect_end 'check silent false; check script fail_with {1..9}' \
    'FAILED silent: ' 'FAILED script: 4' '    '{5..9} 'FAILED checks: silent, script' 'exit 1'
expect_end 'check many rust_tests t{1..20}' \
    'FAILED t'{1..17}" $panic" 'FAILED 3 more: t18, t19, t20' 'FAILED checks: many' 'exit 1'
expect_end 'check some with_some_tests echo "test result: ok. 10 passed"' 'exit 0'
expect_end 'check none with_some_tests echo "test result: ok. 0 passed"' 'FAILED checks: none' 'exit 1'
# The process that this check leaves behind lives as long as the script.
expect_end 'leak() { tail --follow --pid=$$ /dev/null & }; check leak leak; echo ended' ended 'exit 0'

# A mistake in the runner would silently drop tests.
echo '#[test] fn quick() {} #[test] fn slow() {} #[test] fn slow_start() {} mod big { #[test] fn one() {} }' >"$work/tiers.rs"
rustc --test "$work/tiers.rs" -o "$work/listed-1"
cp "$work/listed-1" "$work/unlisted-1"
printf '%s\n' '# listed quick' 'listed slow' 'listed big::*' >"$work/tiers.txt"
# The program $2 must run exactly the tests $3 in the tier $1.
expect_tests() {
    TIER=$1 TIER_LIST=$work/tiers.txt STARTED=$work/started "$here/runner.sh" "$work/$2-1" >"$work/tiers.log"
    diff <(echo "$3") <(awk '/^test .* ok </ { print $2 }' "$work/tiers.log" | LC_ALL=C sort | xargs)
}
expect_tests first listed 'quick slow_start'
expect_tests first listed ''
expect_tests second listed 'big::one slow'
expect_tests second unlisted ''
expect_tests first unlisted 'big::one quick slow slow_start'

# A mistake in this script would hide a break, or keep a difference listed that no longer exists.
echo '#[test] fn same() {} #[test] fn changed() { panic!() } #[test] fn changed_too() { panic!() }' >"$work/old.rs"
rustc --test "$work/old.rs" -o "$work/old"
# Runs that program with the arguments as the lines of its list of differences.
with_differences() {
    printf '%s\n' "$@" >"$work/differences.txt"
    bash "$here/differences.sh" "$work/differences.txt" "$work/old" 2>&1
}
accepted=('# old same' 'old changed A reason.' 'old changed_too A reason.')
with_differences "${accepted[@]}" >/dev/null
output=$(with_differences 'old changed A reason.' 'other changed_too A reason.') && exit 1
grep -x 'test changed_too ... FAILED' <<<"$output"
output=$(with_differences "${accepted[@]}" 'old same A reason.') && exit 1
grep -o 'same no longer fails' <<<"$output"
output=$(with_differences "${accepted[@]}" 'old absent A reason.') && exit 1
grep -o 'has no test absent' <<<"$output"

git init --quiet "$work/shallow"
install -D "$here/previous-release.sh" "$work/shallow/ops/ci/previous-release.sh"
install -D "$here/../../tests/released/previous/commit.txt" "$work/shallow/tests/released/previous/commit.txt"
output=$(bash "$work/shallow/ops/ci/previous-release.sh" 2>&1) && exit 1
grep -o 'git fetch --unshallow' <<<"$output"

rm "$work"/*.log
echo 'test a::long ... ok <61.2s>' >"$work/tests.log"
echo '9.1 5.2 2.1 sim: sim (library)' >"$work/compilations.times"
bash "$here/times.sh" "$work" "$work" | tr --squeeze-repeats ' ' >"$work/output"
for row in '[0-9]* [0-9]* early' '[0-9]* [0-9]* silent' '7 9 sim: sim (library)' '61 a::long'; do
    grep -x " $row" "$work/output"
done

# Adds the file $2 to the build folder for the optimised crates $1, and lists the files of all build folders.
cached_files() {
    # shellcheck disable=SC2016
    XDG_CACHE_HOME=$work OPTIMIZED=$1 bash "$here/cached.sh" sh -c 'install -D /dev/null "$CARGO_TARGET_DIR/$0"' "$2"
    basename --multiple "$work"/abide-ci/*/* | xargs
}
[ "$(cached_files tokio a)" = a ]
[ "$(cached_files tokio b)" = 'a b' ]
[ "$(cached_files hyper c)" = c ]

# A wrong flag of the wrapper would silently drop our debug assertions.
mkdir "$work/src"
echo 'fn main() { debug_assert!(std::env::args().count() > 1, "asserted"); }' >"$work/src/main.rs"
CARGO_PKG_NAME=example CARGO_MANIFEST_DIR=$work "$here/rustc.sh" rustc "$work/src/main.rs" -o "$work/example"
grep -x asserted <("$work/example" 2>&1)

# Runs the doc tests of a library whose documentation has the given lines.
document() {
    printf '//! %s\n' "$@" >"$work/src/lib.rs"
    RUSTDOC=$here/rustdoc.sh cargo test --quiet --doc --manifest-path "$work/Cargo.toml" --target-dir "$work/target" 2>&1
}
printf '%s\n' '[package]' 'name = "abide-example"' 'edition = "2024"' >"$work/Cargo.toml"
document '[String]' >/dev/null
output=$(document '[Missing]') && exit 1
grep -o 'unresolved link' <<<"$output"
output=$(document '```' 'panic!("the doctest ran");' '```') && exit 1
grep -x 'the doctest ran' <<<"$output"
