#!/usr/bin/env bash
# Runs one service (samples/services/rust) behind Restate's server and then behind Abide, with one node and with three.
# Needs npm, wrk, curl and python3. SECONDS_EACH is the length of each load. ABIDE replaces the command that starts a node.
set -euo pipefail
cd "$(dirname "$0")/.."
reference="@restatedev/restate-server@1.8.1"
each="${SECONDS_EACH:-5}"
# The data lies in the build folder, because /tmp may be memory.
mkdir -p target
folder="$(mktemp -d "$PWD/target/reference-XXXXXX")"
service='' servers=()
finish() {
    kill -9 "$service" "${servers[@]}" 2>/dev/null || true
    wait 2>/dev/null
    rm -rf "$folder"
}
trap finish EXIT

npm install --prefix "$folder" --silent --no-audit --no-fund --ignore-scripts "$reference"
[ -n "${ABIDE:-}" ] || cargo build --quiet --release -p abide-cli
read -ra abide <<< "${ABIDE:-target/release/abide serve}"
cargo build --quiet --release --manifest-path samples/services/rust/Cargo.toml --target-dir samples/services/rust/target
PORT=9082 samples/services/rust/target/release/cashback > "$folder/service.log" 2>&1 &
service=$!

cat > "$folder/load.lua" <<'LUA'
-- wrk calls `setup` for each thread, `request` for each call, and `done` at the end. Each thread loads another node.
local threads = 0
function setup(thread)
  thread.addr = wrk.lookup("127.0.0.1", tostring(8080 + threads))[1]
  thread:set("seed", threads)
  threads = threads + 1
end
function init() math.randomseed(seed + os.time() * 3) end
wrk.method = "POST"
wrk.headers["content-type"] = "application/json"
local kind = os.getenv("KIND")
function request()
  if kind == "flow" then return wrk.format(nil, "/Parcel/ship", nil, '"a lamp"') end
  local key = kind == "hot" and 0 or math.random(100000)
  return wrk.format(nil, "/Cashback/k" .. key .. "/spend", nil, "1")
end
function done(summary, latency)
  local bad = summary.errors.status + summary.errors.connect + summary.errors.read + summary.errors.timeout
  io.write(string.format("RESULT %d %.2f %.2f %d\n", summary.requests / summary.duration * 1e6,
    latency:percentile(50) / 1e3, latency:percentile(99) / 1e3, bad))
end
LUA

# Both functions start node $1 of $2, counted from 0. A write needs two copies on three nodes.
start_reference() {
    local peers
    peers=$(seq -s, -f '"http://127.0.0.1:%g"' 5122 $((5121 + $2)))
    DO_NOT_TRACK=1 RESTATE_DISABLE_TELEMETRY=true RESTATE_DEFAULT_REPLICATION=$(($2 / 2 + 1)) \
        RESTATE_METADATA_CLIENT__ADDRESSES="[$peers]" RESTATE_INGRESS__BIND_ADDRESS="127.0.0.1:$((8080 + $1))" \
        RESTATE_ADMIN__BIND_ADDRESS="127.0.0.1:$((9070 + $1))" \
        exec "$folder"/node_modules/@restatedev/restate-server-*/bin/restate-server --listen-mode tcp --node-name "n$1" \
        --base-dir "$folder/reference-$2" --bind-address "127.0.0.1:$((5122 + $1))" \
        --advertised-address "http://127.0.0.1:$((5122 + $1))" --auto-provision "$([ "$1" = 0 ] && echo true || echo false)"
}
start_abide() {
    local join=()
    [ "$1" = 0 ] || join=(--join 127.0.0.1:5122)
    exec "${abide[@]}" --data "$folder/abide-$2/n$1" --ingress "127.0.0.1:$((8080 + $1))" --admin "127.0.0.1:$((9070 + $1))" \
        --peer "127.0.0.1:$((5122 + $1))" "${join[@]}"
}

# Repeats a POST of $2 to $1 until it succeeds, for up to two minutes.
post() {
    curl --silent --show-error --fail --max-time 10 --retry 120 --retry-delay 1 --retry-max-time 120 --retry-all-errors \
        --output "$folder/answer" "$1" --json "$2" 2> "$folder/curl.log" || { tail -n 1 "$folder/curl.log" >&2; exit 1; }
}

# Starts $2 nodes of server $1 and loads them. Prints a line for each load: calls/s, p50 and p99 in ms, errors.
measure() {
    local name="$1" nodes="$2" node server peak=0
    for ((node = 0; node < nodes; node++)); do
        "start_$name" "$node" "$nodes" > "$folder/$name-$nodes-$node.log" 2>&1 &
        servers+=($!)
    done
    post http://127.0.0.1:9070/deployments '{"uri":"http://127.0.0.1:9082"}'
    for ((node = 0; node < nodes; node++)); do
        post "http://127.0.0.1:$((8080 + node))/Parcel/ship" '"a lamp"'
    done
    # A new cluster first spreads its replicas and leaders.
    sleep $((nodes > 1 ? 20 : 2))
    for load in "flow 255" "keys 255" "hot 63" "flow 1"; do
        read -r kind connections <<< "$load"
        wrk=(wrk -t$((connections > 1 ? nodes : 1)) -c"$connections" --timeout 30s -s "$folder/load.lua" http://127.0.0.1:8080)
        # The first second warms up.
        KIND="$kind" "${wrk[@]}" -d1 > /dev/null
        KIND="$kind" "${wrk[@]}" -d"$each" | sed -n "s/^RESULT /$name $nodes $kind-$connections /p" | tee -a "$folder/results"
    done
    for server in "${servers[@]}"; do
        peak=$(awk -v peak="$peak" '/VmHWM/ { print ($2 > peak ? $2 : peak) }' "/proc/$server/status")
    done
    echo "$name $nodes memory $((peak / 1024))" | tee -a "$folder/results"
    kill -9 "${servers[@]}"
    wait "${servers[@]}" 2>/dev/null || true
    servers=()
}

for nodes in 1 3; do
    measure reference "$nodes"
    measure abide "$nodes"
done

python3 - "$folder/results" <<'PYTHON'
import sys
found = {}
for line in open(sys.argv[1]):
    server, nodes, load, *figures = line.split()
    found[load, nodes, server] = [float(figure) for figure in figures]
names = {"flow-255": "three steps, 255 connections", "keys-255": "state of 100,000 keys, 255", "hot-63": "one key, 63",
         "flow-1": "three steps, alone"}
print("\n| load | nodes | Restate /s | Abide /s | ratio | Restate p50 ms | Abide p50 ms |\n|---|---|---|---|---|---|---|")
for nodes in "13":
    for load, name in names.items():
        theirs, ours = found[load, nodes, "reference"], found[load, nodes, "abide"]
        assert theirs[3] == ours[3] == 0, f"{name}: calls failed: {theirs[3]:.0f} and {ours[3]:.0f}"
        print(f"| {name} | {nodes} | {theirs[0]:.0f} | {ours[0]:.0f} | {ours[0] / theirs[0]:.1f} | {theirs[1]} | {ours[1]} |")
for nodes in "13":
    theirs, ours = (found["memory", nodes, server][0] for server in ("reference", "abide"))
    print(f"\nPeak memory of the largest of {nodes}: Restate {theirs:.0f} MiB, Abide {ours:.0f} MiB.")
PYTHON
