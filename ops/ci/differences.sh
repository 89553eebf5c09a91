#!/usr/bin/env bash
# Runs the test program $2. The tests that the file $1 lists for it must fail, and all others must pass.
set -euo pipefail
list=$1 program=$2
name=$(basename "$program")
mapfile -t accepted < <(awk -v name="$name" '$1 == name { print $2 }' "$list")
tests=$("$program" --list --format terse)

status=0
skips=()
for test in "${accepted[@]}"; do
    skips+=(--skip "$test")
    if ! grep --quiet --line-regexp --fixed-strings "$test: test" <<<"$tests"; then
        echo "error: $name has no test $test: remove it from $list"
        status=1
    elif "$program" --exact "$test" >/dev/null 2>&1; then
        echo "error: $test no longer fails: remove it from $list and from the upgrade steps"
        status=1
    else
        echo "accepted difference: $test"
    fi
done
"$program" --exact "${skips[@]}" || status=1
exit "$status"
