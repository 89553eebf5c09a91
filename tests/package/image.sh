#!/usr/bin/env bash
# The image in the folder $1 runs as its user on an fsGroup volume, and SIGTERM loses no answer.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

buildah=(buildah --storage-driver vfs --root "$work/store" --runroot "$work/run")
container=$("${buildah[@]}" from --quiet "docker-archive:$1/abide-image.tar")
mapfile -t command < <("${buildah[@]}" inspect "$container" | jq -r '.OCIv1.config | .Entrypoint + .Cmd | .[]')
# Buildah would mount the volume that the image declares over ours.
"${buildah[@]}" config --volume /data- "$container"
install -d -o 0 -g 65532 -m 2775 volume volume/lost+found

start() {
    "${buildah[@]}" run --isolation chroot --volume "$work/volume:/data" --env ABIDE_DEPLOYMENTS__LOOPBACK=true \
        "$container" "${command[@]}" >>node.log 2>&1 &
    runtime=$!
    eventually request 127.0.0.1:9070/health
}

shutdown_delay_ms=2000
now_ms() { date +%s%3N; }

# Adds items without retries until the health check fails, as a load balancer would. A busy machine can stall a client
# beyond the image's shutdown delay. The node may then refuse the request, and the last check shows that it did not run.
client() {
    local checked answer
    while checked=$(now_ms) && request 127.0.0.1:8080/restate/health >/dev/null 2>&1; do
        if answer=$(request 127.0.0.1:8080/Basket/b/add --json '"x"'); then
            echo "$answer"
        elif (($(now_ms) - checked < shutdown_delay_ms)); then
            return 1
        fi
    done
}

count_answers() { cat answers-* | wc -l; }
has_answers() { [ "$(count_answers)" -ge "$1" ]; }

start
node=$(pgrep --exact abide)
expect user "$(stat -c %u volume/IDENTITY)" 65532
deploy_sample 127.0.0.1:9080 127.0.0.1:9070
clients=()
for number in 1 2 3 4; do
    client >"answers-$number" &
    clients+=($!)
done
eventually has_answers 40
signalled=$(now_ms)
kill -TERM "$node"
wait "$runtime" || fail "the node did not stop cleanly"
elapsed=$(($(now_ms) - signalled))
for pid in "${clients[@]}"; do
    wait "$pid" || fail "a request was not answered"
done

start
stored=$(request -X POST 127.0.0.1:8080/Basket/b/items | jq length)
expect answers "$(sort --numeric-sort answers-*)" "$(seq "$stored")"
echo "image: $(count_answers) answers, stopped in $elapsed ms"
