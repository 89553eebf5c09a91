#!/usr/bin/env bash
# Three nodes with the chart's default settings and certificates survive a rolling restart. Each pod is a network namespace. A new pod has a new
# address, its name resolves only once it is ready, and requests still arrive after SIGTERM. Clients never retry.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

abide=$1/abide
helm template abide "$repository/ops/package/helm" --set image.repository=abide,settings.peer.certs="$work/certs" >chart.yaml
mapfile -t settings < <(sed -n 's/^  \(ABIDE_[A-Z_]*\): "\(.*\)"$/\1=\2/p' chart.yaml)
mkdir certs
for file in ca.crt tls.crt tls.key; do sed -n "s/^  $file: //p" chart.yaml | base64 --decode >"certs/$file"; done
# Kubernetes mounts a Secret with this mode.
chmod 440 certs/*

mount -t tmpfs tmpfs /run
echo 'hosts: files' >nsswitch.conf
touch /run/hosts
mount --bind nsswitch.conf /etc/nsswitch.conf
mount --bind /run/hosts /etc/hosts
# A bridge without an address of its own changes it with its ports, which outdates the ARP caches of the pods.
ip link add br0 address 02:00:00:00:00:01 up type bridge
ip addr add 10.77.0.254/24 dev br0

created=0 addresses=() pids=() namespaces=()

create_pod() {
    created=$((created + 1))
    local namespace=pod$created
    namespaces[$1]=$namespace addresses[$1]=10.77.0.$created
    ip netns add "$namespace"
    ip link add "$namespace" master br0 up type veth peer name eth0 netns "$namespace"
    ip -n "$namespace" addr add "${addresses[$1]}/24" dev eth0
    ip -n "$namespace" link set eth0 up
    ip -n "$namespace" link set lo up
    ip netns exec "$namespace" env "${settings[@]}" "ABIDE_DATA=data-$1" "ABIDE_PEER__ADVERTISE=abide-$1.abide-peers:5122" \
        "$abide" serve >>"abide-$1.log" 2>&1 &
    pids[$1]=$!
}

# Updates the names and the load balancer's list. Both are in memory, because a busy disk could outlast the shutdown delay.
publish() {
    local pod
    for pod in "${!addresses[@]}"; do echo "${addresses[$pod]} abide-$pod.abide-peers"; done >/run/hosts
    printf '%s\n' "${addresses[@]}" >/run/endpoints.new
    mv /run/endpoints.new /run/endpoints
}

settled() {
    request "${addresses[0]}:9070/cluster" |
        jq -e '(.problems | length) == 0 and (.nodes | length) == 3'
}

client() {
    until [ -e stop ]; do
        request -w '\n' "$(shuf -n 1 /run/endpoints):8080/Basket/b$1/add" --json '"x"' >>"answers-$1.log"
        sleep 0.05
    done
}

for pod in 0 1 2; do create_pod "$pod"; done
publish
for address in "${addresses[@]}"; do eventually request "$address:9070/health"; done
expect "a request without a token" "$(curl --silent --output /dev/null --write-out '%{http_code}' "${addresses[0]}:9070/cluster")" 401
credentials=(--oauth2-bearer "$(cat data-0/admin-token)")
eventually settled
deploy_sample 10.77.0.254:9080 "${addresses[0]}:9070"
for address in "${addresses[@]}"; do eventually request -X POST "$address:8080/Basket/b/items"; done
clients=()
for key in 0 1 2 3; do
    client "$key" &
    clients+=($!)
done

for pod in 2 1 0; do
    kill -TERM "${pids[$pod]}"
    sleep 0.5
    unset "addresses[$pod]"
    publish
    wait "${pids[$pod]}" || fail "abide-$pod did not stop cleanly"
    ip netns delete "${namespaces[$pod]}"
    create_pod "$pod"
    eventually request "${addresses[$pod]}:9070/health"
    publish
    eventually settled
done

touch stop
for key in "${!clients[@]}"; do
    wait "${clients[$key]}" || fail "a request was not answered"
    stored=$(request -X POST "${addresses[0]}:8080/Basket/b$key/items" | jq length)
    expect "answers of client $key" "$(cat "answers-$key.log")" "$(seq "$stored")"
done
echo "rolling restart: $(cat answers-*.log | wc -l) answers"
