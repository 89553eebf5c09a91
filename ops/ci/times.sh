#!/usr/bin/env bash
# Prints where the time of a run went, from its logs in the folder $1, and the size of the build folder $2.
set -euo pipefail
# Bash writes times with the locale's decimal separator, so their fractions may be cut off here.
export LC_ALL=C
logs=${1:?}
rows_max=20

slowest() { sort --numeric-sort --reverse | sed -n "1,${rows_max}p"; }

# Turns lines with wall, user and system seconds and a name into rows of CPU and wall seconds.
rows() {
    [ -e "$1" ] || return 0
    awk '{ printf "%6.0f %6.0f", $2 + $3, $1; $1 = $2 = $3 = ""; print }' "$1"
}

echo " CPU s wall s   check (some run at the same time)"
rows "$logs/checks.times" | awk '{ print; sum += $1 } END { printf "%6d %6s   all checks\n", sum, "" }'

printf '\n CPU s wall s   slowest compilations\n'
rows "$logs/compilations.times" | slowest

printf '\nwall s   slowest tests\n'
sed -n 's/^test \([^ ]*\) .* <\([0-9.]*\)s>$/\2 \1/p' "$logs"/*.log | slowest | awk '{ printf "%6.0f   %s\n", $1, $2 }'

echo
du --summarize --human-readable "${2:?}"
