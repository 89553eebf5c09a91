#!/usr/bin/env bash
# Measures durable turns per second without protection, with a token, with TLS and with both. The runs alternate, and each
# ratio is the median over the rounds. Needs jq.
# Usage: access.sh FOLDER [bench-load flags], where FOLDER holds `abide` and `bench-load`.
set -euo pipefail
programs=$(realpath "$1")
shift
work=$(mktemp -d "$programs/bench-access-XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
"$programs/abide" cluster certificates --dir certs >certs.log

kinds=(none token tls token+tls)
for round in $(seq "${ROUNDS:-6}"); do
    for position in "${!kinds[@]}"; do
        kind=${kinds[(position + round) % ${#kinds[@]}]}
        client=() node=(--data data --admin.log_filter error)
        if [[ $kind == *token* ]]; then
            client+=(--token-file data/admin-token)
            node+=(--auth.required true)
        fi
        if [[ $kind == *tls* ]]; then
            client+=(--ca certs/ca.pem)
            for listener in ingress admin; do
                node+=("--$listener.tls_cert" certs/node/node.pem "--$listener.tls_key" certs/node/node-key.pem)
            done
        fi
        "$programs/bench-load" --target add --outstanding 256 --keys 10000 "$@" "${client[@]}" -- "${node[@]}" |
            jq --arg kind "$kind" 'if .first_error then error(.first_error) else . + {$kind} end' >>results.json
        rm -rf data
    done
done

printf '| access | turns/s | ratio | lowest | highest |\n|---|---|---|---|---|\n'
for kind in "${kinds[@]}"; do
    jq --slurp --raw-output --arg kind "$kind" '
        def rates($of): map(select(.kind == $of).ops_per_second);
        def median: sort | (.[(length - 1) / 2 | floor] + .[length / 2 | floor]) / 2;
        def short: . * 100 | round / 100;
        ([rates($kind), rates("none")] | transpose | map(.[0] / .[1])) as $ratios
        | "| \($kind) | \(rates($kind) | median | round) | \($ratios | [median, min, max | short | tostring] | join(" | ")) |"
    ' results.json
done
