#!/usr/bin/env bash
# Prints the licences and notices of the libraries in `abide`, which their terms require beside the binary. Needs jq.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Build dependencies count too, because one of them has the source of OpenSSL.
used=$(cargo tree --quiet --locked -p abide-cli --edges normal,build --prefix none --format '{p}' | cut -d' ' -f1,2 | sort -u)
cargo metadata --quiet --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" |
    jq -r --arg used "$used" '($used | split("\n")) as $used | .packages[] | select(.source)
        | "\(.name) v\(.version)" as $id | select($id | IN($used[]))
        | [$id, .license // "see below", .manifest_path] | @tsv' |
    LC_ALL=C sort |
    while IFS=$'\t' read -r package licence manifest; do
        printf '\n======== %s (%s)\n\n' "$package" "$licence"
        # A crate with a C library has that library's licence one folder down.
        find "$(dirname "$manifest")" -maxdepth 2 -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) \
            -not -name '*.rs' -print0 | LC_ALL=C sort -z | xargs -0 -r cat
    done
