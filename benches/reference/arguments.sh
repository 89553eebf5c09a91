# shellcheck shell=bash
# The status of a script that has only checked its arguments. hosts.py reads it from the environment.
valid_status=100

# Exits if the Python script $1 prints its help or refuses the other arguments, so that neither waits for a build.
check_arguments() {
    local status=0
    VALID_ARGUMENTS_STATUS=$valid_status python3 -B "$@" || status=$?
    [ "$status" -eq "$valid_status" ] || exit "$status"
}
