#!/usr/bin/env bash
# Tests the comparison over ssh on one machine. Each host is a network namespace with its own sshd, and every packet
# takes DELAY_US (500) µs in each direction. Needs root, iproute2, ping and sshd. Arguments go to reference.sh.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=benches/reference/arguments.sh
source "$here/arguments.sh"
check_arguments "$here/compare.py" "$@"
# shellcheck source=benches/reference/programs.sh
source "$here/programs.sh"
if [ "$$" != 1 ] || [ -z "${REFERENCE_ISOLATED:-}" ]; then
    # The new namespaces have no route to a real network, and their processes and mounts end with this script.
    REFERENCE_ISOLATED=1 exec unshare --net --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi

delay_us=${DELAY_US:-500}
# The first address is that of the load generator.
addresses=(10.78.0.254 10.78.0.1 10.78.0.2 10.78.0.3)
sshd=$(command -v sshd) || { echo "error: sshd is not installed" >&2; exit 1; }
mount -t tmpfs tmpfs /run
mkdir -m 755 /run/netns /run/sshd

ssh-keygen -q -t ed25519 -N '' -f /run/host-key
ssh-keygen -q -t ed25519 -N '' -f /run/user-key
echo "* $(cat /run/host-key.pub)" > /run/known-hosts
export SSH="ssh -F none -i /run/user-key -o IdentitiesOnly=yes -o UserKnownHostsFile=/run/known-hosts"
cat > /run/sshd.conf <<CONFIG
HostKey /run/host-key
AuthorizedKeysFile /run/user-key.pub
AuthenticationMethods publickey
StrictModes no
PidFile none
CONFIG

# The router has priority, because its wait for a processor would add to the delay.
read -r _ < <(exec nice -n -15 python3 "$here/router.py" "$delay_us" "${addresses[@]}")
ip netns attach host0 $$
for number in "${!addresses[@]}"; do
    host=host$number
    [ "$number" = 0 ] || ip netns add "$host"
    ip link set "tun$number" netns "$host"
    ip -n "$host" address add "${addresses[number]}/24" dev "tun$number"
    ip -n "$host" link set "tun$number" mtu 9000 txqueuelen 10000 up
    ip -n "$host" link set lo up
    [ "$number" = 0 ] || ip netns exec "$host" "$sshd" -f /run/sshd.conf -o "ListenAddress=${addresses[number]}"
done

for number in "${!addresses[@]}"; do
    target=${addresses[number % 3 + 1]}
    times=$(ip netns exec "host$number" ping -n -q -c 50 -i 0.005 -w 10 "$target" | tail -n 1)
    echo "${addresses[number]} to $target: $times"
    least_us=$(awk -F '[=/]' '{ printf "%d", $5 * 1000 }' <<< "$times")
    if ((least_us < 2 * delay_us || least_us > 2 * delay_us + 300)); then
        echo "error: the fastest round trip took $least_us µs instead of $((2 * delay_us))" >&2
        exit 1
    fi
done

bash "$here/../reference.sh" --scratch "$repository/target" "$@" "${addresses[@]:1}"
