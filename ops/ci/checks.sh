# shellcheck shell=bash
# Runs the checks of a script that sources this file with a folder for their logs. A failed check does not stop the
# script, so that one run shows all failures. The output ends with their summary.
logs=$(realpath -m "${1:?}")
summary=$(realpath "$(dirname "${BASH_SOURCE[0]}")/failures.awk")
mkdir -p "$logs"
failed_logs=()
declare -A background_pids

step() { printf '\n== %s (%ss)\n' "$1" "$SECONDS"; }

# Runs the command after the name $1, and records its wall, user and system seconds.
timed() {
    local TIMEFORMAT="%R %U %S $1" status=0
    { time "${@:2}" >>"$logs/$1.log" 2>&1 || status=$?; } 2>>"$logs/checks.times"
    return "$status"
}

# Runs the command after the name $1, and shows its output meanwhile.
check() {
    local log=$logs/$1.log
    step "$1"
    : >"$log"
    # The command writes to a file, because a process that it leaves behind would keep a pipe open.
    (
        local shell=$BASHPID
        tail --lines=+1 --follow --sleep-interval=0.1 --pid="$shell" "$log" &
        timed "$@" || exit
    ) | cat || failed_logs+=("$log")
}

# Starts the command after the name $1 in the background.
start() {
    : >"$logs/$1.log"
    timed "$@" &
    background_pids[$1]=$!
}

# Runs the command after the name $1 once that background check has ended. Unlike `join`, it works inside `start`.
after() {
    tail --follow --sleep-interval=0.1 --pid="${background_pids[$1]}" /dev/null
    "${@:2}"
}

# Waits for the background check $1, and shows its output.
join() {
    step "$1"
    wait "${background_pids[$1]}" || failed_logs+=("$logs/$1.log")
    cat "$logs/$1.log"
}

# Ends the script if the given `check` or `join` fails, because later checks need its result.
require() {
    local earlier=${#failed_logs[@]}
    "$@"
    [ "${#failed_logs[@]}" -eq "$earlier" ] || exit 1
}

# Runs tests with a filter, and fails if a rename has left that filter without a match.
with_some_tests() {
    "$@" | awk '{ print } /^test result: ok\. [1-9]/ { found = 1 } END { exit !found }'
}

report_failures() {
    if [ "${#failed_logs[@]}" -gt 0 ]; then
        step failures
        awk -f "$summary" "${failed_logs[@]}"
        exit 1
    fi
}
set -o pipefail
trap report_failures EXIT
