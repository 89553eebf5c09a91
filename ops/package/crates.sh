#!/usr/bin/env bash
# Packages the crates, unpacks them into PROJECT/vendor, and makes cargo use them there in place of crates.io.
set -euo pipefail
mkdir -p "${1:?usage: $0 PROJECT}"
project=$(cd "$1" && pwd)
config=$project/.cargo/config.toml
marker="# Written by Abide's crates.sh."
if [ -e "$config" ] && grep -qvE "^($marker|\[patch.crates-io\]|(abide[a-z-]*|protobuf-build) = .*)\$" "$config"; then
    echo "error: $config has other settings; move it away, run this again, and merge the two files" >&2
    exit 2
fi

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
# The project's first build compiles the packages, so cargo need not verify them here.
# `protobuf-build` is packaged alone, because it has the name of a published crate.
for packages in 'abide*' protobuf-build; do
    cargo package --quiet --locked --no-verify --allow-dirty --package "$packages" \
        --manifest-path "$(dirname "$0")/../../Cargo.toml" --target-dir "$stage"
done

mkdir -p "$project/.cargo"
printf '%s\n[patch.crates-io]\n' "$marker" >"$config"
for archive in "$stage"/package/*.crate; do
    name=$(basename "$archive" | sed 's/-[0-9].*//')
    rm -rf "${project:?}/vendor/$name"
    mkdir -p "$project/vendor/$name"
    # Archives have fixed file times. Without -m, cargo would not notice an update.
    tar -xzmf "$archive" --strip-components 1 -C "$project/vendor/$name"
    # Cargo warns about unused patches, so the crates that a program may not need are found by path.
    manifest=$project/vendor/$name/Cargo.toml
    awk -F '[].]' '1; /^.dependencies.abide-(kafka|lambda|otlp|postgres|restore|sql|tables).$/ { print "path = \"../" $2 "\"" }' "$manifest" >"$stage/manifest"
    mv "$stage/manifest" "$manifest"
    case $name in abide-cli | abide-kafka | abide-lambda | abide-otlp | abide-postgres | abide-restore | abide-sql | abide-tables) continue ;; esac
    echo "$name = { path = \"vendor/$name\" }" >>"$config"
done
