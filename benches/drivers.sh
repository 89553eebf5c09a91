#!/usr/bin/env bash
# Compares in-process flows on one driver and on several, in alternating runs. Each figure is a median. Needs jq.
# Usage: drivers.sh FOLDER [bench-load flags], where FOLDER holds `bench-load`. DRIVERS lists the numbers to compare.
set -euo pipefail
program=$1/bench-load
shift

for _ in $(seq "${ROUNDS:-7}"); do
    for drivers in ${DRIVERS:-1 2}; do
        "$program" --mode in-process --target three --warmup 0.5 --seconds 1.5 "$@" -- --drivers "$drivers" |
            jq --argjson drivers "$drivers" 'if .first_error then error(.first_error) else . + {$drivers} end'
    done
done | jq --slurp --raw-output '
    def median: sort | (.[(length - 1) / 2 | floor] + .[length / 2 | floor]) / 2;
    def short: . * 100 | round / 100;
    group_by(.drivers) | (.[0] | map(.ops_per_second)) as $first
    | "| drivers | flows/s | ratio | busy cores | driver CPU µs | syncs per flow | log busy |\n|---|---|---|---|---|---|---|",
      (.[] | [
          .[0].drivers,
          (map(.ops_per_second) | median | round),
          ([map(.ops_per_second), $first] | transpose | map(.[0] / .[1]) | median | short),
          (map(.ops_per_second * .node_cpu_us_per_op.total / 1e6) | median | short),
          (map(.threads_us_per_op["abide-driver"]) | median | round),
          (map(.fsyncs_per_op) | median * 1000 | round / 1000),
          (map(.ops_per_second * .fsyncs_per_op * .fsync_us / 1e6) | median | short)
      ] | "| \(map(tostring) | join(" | ")) |")'
