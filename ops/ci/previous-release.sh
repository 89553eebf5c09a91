#!/usr/bin/env bash
# Compiles the previous release's samples and SDK usage tests against today's crates, and runs them.
# tests/released/README.md explains how to handle a failure.
set -euo pipefail
cd "$(dirname "$0")/../.."
repository=$PWD
previous=$repository/tests/released/previous
commit=$(<"$previous/commit.txt")
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/previous-release")
source=$work/source programs=$work/programs

fail() { echo "error: $1" >&2 && exit 1; }

# The copy is a repository of its own, so that `git diff` there prints the next version of upgrade.patch.
extract() {
    git cat-file -e "$commit^{commit}" 2>/dev/null ||
        fail "this clone lacks the previous release $commit: run \`git fetch --unshallow\`, or clone the full history"
    rm -rf "$work"
    mkdir -p "$source" "$programs"
    git archive "$commit" | tar -x -C "$source"
    git -C "$source" init --quiet
    git -C "$source" add samples sdk
    git -C "$source" apply --allow-empty "$previous/internal.patch"
    for file in $(git -C "$source" diff --name-only); do
        git grep --quiet -E 'abide_[a-z]+::|testing::cluster|engine\(|lower_feature_level' "$commit" -- "$file" ||
            fail "internal.patch changes $file, which uses only the public API"
    done
    # Staging keeps the lines of the first patch out of `git diff`.
    git -C "$source" add samples sdk
    git -C "$source" apply --allow-empty "$previous/upgrade.patch"
    ln -s "$repository/samples/services/typescript/node_modules" "$source/samples/services/typescript/"
}

# Sets `libraries` to the flags that name the built dependencies of the package `released`. A second workspace would
# compile today's crates again, so the script takes these flags from cargo's command for an empty program.
find_libraries() {
    touch "$previous/dependencies.rs"
    cargo build --workspace --profile full --test previous --verbose --color never 2>"$work/cargo.log" ||
        { grep -vE '^ *(Fresh|Running) ' "$work/cargo.log" >&2; exit 1; }
    # shellcheck disable=SC2016
    mapfile -t libraries < <(sed -n 's/^ *Running `\(.* --crate-name previous .*\)`$/\1/p' "$work/cargo.log" |
        xargs printf '%s\n' | sed -nE '/^(--extern|-L)$/{N;p}')
    [ "${#libraries[@]}" -gt 0 ] || fail "$work/cargo.log lacks the compiler's command for the target \`previous\`"
    # The programs reach these libraries through the samples too, and rustc then searches for them.
    for flag in "${libraries[@]}"; do
        [[ $flag != *=*.rlib && $flag != *=*.so ]] || libraries+=(-L "dependency=$(dirname "${flag#*=}")")
    done
}

# Compiles the file $2 of the package in the folder $1 to the file $3. The other arguments are flags.
compile() {
    local name=${3%.rlib}
    echo "compiling $1/$2"
    name=${name#lib}
    env CARGO_MANIFEST_DIR="$source/$1" CARGO_PKG_VERSION="$version" "${sample_paths[@]}" \
        rustc "$source/$1/$2" -o "$programs/$3" --crate-name "$(basename "${name//-/_}")" --edition 2024 \
        --cap-lints allow -C strip=symbols -C debug-assertions=off -C overflow-checks=on \
        --cfg 'feature="http"' --cfg 'feature="postgres"' "${libraries[@]}" "${@:4}"
}

# Compiles and runs the tests in the file $2 of the package in the folder $1, as the program $3.
run_tests() {
    compile "$@" --test &&
        env --chdir "$source/$1" --unset RUSTC_WRAPPER \
            bash "$repository/ops/ci/differences.sh" "$previous/differences.txt" "$programs/$3"
}

extract
# Each program contains the whole node.
trap 'rm -rf "$programs"' EXIT
find_libraries
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$source/Cargo.toml")

sample_paths=()
compile samples src/lib.rs libsamples.rlib --crate-type lib
libraries+=(--extern "samples=$programs/libsamples.rlib")
mkdir "$programs/bin"
for path in "$source"/samples/src/bin/*; do
    sample=$(basename "$path" .rs)
    [ -f "$path" ] || path=$path/main.rs
    compile samples "${path#"$source/samples/"}" "bin/$sample"
    sample_paths+=("CARGO_BIN_EXE_$sample=$programs/bin/$sample")
done

status=0
run_tests samples tests/main.rs samples || status=1
run_tests samples tests/tour/main.rs tour || status=1
run_tests samples src/bin/agent/main.rs agent || status=1
run_tests samples src/bin/devices/main.rs devices || status=1
run_tests sdk/abide tests/usage/main.rs usage || status=1
[ "$status" -eq 0 ] || echo "The tests of $commit differ with today's crates. See tests/released/README.md." >&2
exit "$status"
