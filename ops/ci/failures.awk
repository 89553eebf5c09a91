# Summarises the logs of failed checks: the failed tests with the first lines of their panics, and the compiler's
# errors. A log with neither contributes its last lines.
BEGIN {
    # Some CI systems keep only the last 20 lines of a run.
    LINES_MAX = 18
    DETAILS_MAX = 6
    COLUMNS_MAX = 300
    for (argument = 1; argument < ARGC; argument++) read_log(ARGV[argument])
    print_failures()
    print "FAILED checks: " substr(checks, 3)
}

# Returns the number of the failure `title` of the current check, and adds it if it is new.
function failure(title) {
    if (!((check, title) in numbers)) {
        numbers[check, title] = ++count
        titles[count] = title
    }
    return numbers[check, title]
}

function add_detail(number, text) {
    sub(/^[ \t]+/, "", text)
    if (number && text != "" && lengths[number] < DETAILS_MAX) details[number, ++lengths[number]] = text
}

function read_log(path,    earlier, lines, last, place) {
    check = path
    gsub(/^.*\/|\.log$/, "", check)
    checks = checks ", " check
    earlier = count
    current = test = 0
    while ((getline < path) > 0) {
        read_line()
        if (NF) last[++lines % DETAILS_MAX] = $0
    }
    if (count > earlier) return
    current = failure(check)
    is_tail[current] = 1
    for (place = 1; place <= DETAILS_MAX; place++) add_detail(current, last[(lines + place) % DETAILS_MAX])
}

# `test` is the failure whose captured output is being read, and `current` is the one that receives the next lines.
function read_line() {
    if (/^test /) sub(/ <[0-9.]+s>$/, "")
    if (/^test .* \.\.\. FAILED$/) {
        gsub(/^test |( - (should panic|compile|compile fail))? \.\.\. FAILED$/, "")
        failure($0)
    } else if (/^---- .* stdout ----$/) {
        gsub(/^---- | stdout ----$/, "")
        current = test = failure($0)
    } else if (test && /^thread '.* panicked at /) {
        # Earlier output and earlier panics of handlers may be expected, so the last panic replaces them.
        if (!has_own_panic[test] || index($0, "'" titles[test] "'")) {
            has_own_panic[test] = index($0, "'" titles[test] "'")
            lengths[test] = 0
            current = test
            sub(/^.* panicked at /, "")
            places[test] = " at " $0
        }
    } else if (/^(failures:|test result: )/) {
        current = test = 0
    } else if (/^(note: run with|stack backtrace:| *stack: \|-)/ || (!test && !NF)) {
        current = 0
    } else if (test) {
        add_detail(current, $0)
    } else if (sub(/^ *not ok [0-9]+ - /, "")) {
        current = failure($0)
    } else if (/has overflowed its stack$|process didn't exit successfully.*signal/) {
        sub(/^ +/, "")
        failure($0)
    } else if (/^error: (could not compile|(doc)?test failed|[0-9]+ targets? failed)/) {
        current = 0
    } else if (/^error(\[E[0-9]+\])?: /) {
        current = failure($0)
    } else if (!/^ *(---|\||error: \|-|(duration_ms|failureType|type): .*)$/) {
        add_detail(current, $0)
    }
}

# Shares the lines evenly. Failures that get no line of their own are named together.
function print_failures(    shown, number, others) {
    shown = count > LINES_MAX ? LINES_MAX - 1 : count
    for (number = 1; number <= shown; number++) print_failure(number, int(LINES_MAX / shown) - 1)
    for (; number <= count; number++) others = others ", " titles[number]
    if (others != "") print substr("FAILED " (count - shown) " more: " substr(others, 3), 1, COLUMNS_MAX)
}

# Prints a failure with its first detail, and up to `room` more lines.
function print_failure(number, room,    first, heading, line) {
    first = is_tail[number] && lengths[number] > room ? lengths[number] - room : 1
    heading = "FAILED " titles[number] (number in places ? places[number] : ":")
    print substr(heading " " details[number, first], 1, COLUMNS_MAX)
    for (line = first + 1; line <= lengths[number] && line <= first + room; line++) {
        print substr("    " details[number, line], 1, COLUMNS_MAX)
    }
}
