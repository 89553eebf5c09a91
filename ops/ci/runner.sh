#!/usr/bin/env bash
# Runs those tests of the program $1 that belong to $TIER, which is `first` or `second`. $TIER_LIST names the second tier.
# Does nothing if an earlier call with the same tier and folder $STARTED has started the program.
# CI uses it as cargo's runner, so that its last `cargo test` runs exactly the remaining programs.
set -euo pipefail
file=$(basename "$1")
program=${file%-*}

mkdir -p "${STARTED:?}/${TIER:?}"
if ! mkdir "$STARTED/$TIER/$file" 2>/dev/null; then
    # Any other failure to create the mark must not skip the tests.
    [ -d "$STARTED/$TIER/$file" ]
    echo "runs in another step"
    exit
fi

patterns=$(awk -v program="$program" '$1 == program { print $2 }' "${TIER_LIST:?}" | paste --serial --delimiters '|')
names=$("$1" --list --format terse | sed -n 's/: test$//p')
selection=()
for name in $names; do
    [[ $name == @($patterns) ]] || continue
    [ "$TIER" = second ] || selection+=(--skip)
    selection+=("$name")
done
# Without a filter, the program would run all its tests.
[ "$TIER" = first ] || [ "${#selection[@]}" -gt 0 ] || exit 0

# The builds that tests start must not get CI's flags.
unset RUSTC_WRAPPER
if [ "$program" = ui ]; then
    # Trybuild finds the workspace's features through the program's path, and would compile sqlx, hyper and rustls again.
    # Its cases need only the default features. It panics on a name of fewer than 17 bytes.
    # It reports no times, because RUSTC_BOOTSTRAP changes the compiler's messages.
    exec -a ui_with_default_features "$@" --exact "${selection[@]}"
fi
RUSTC_BOOTSTRAP=1 exec "$@" -Z unstable-options --report-time --exact "${selection[@]}"
