#!/usr/bin/env bash
# The package in the folder $1 installs, its service command runs as its user, and a purge keeps the data.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

# Overlays keep the installation away from the machine, and an empty /run hides its systemd.
mkdir layers
mount -t tmpfs tmpfs layers
for folder in etc usr var; do
    mkdir -p "layers/$folder"/{upper,work}
    mount -t overlay overlay -o "lowerdir=/$folder,upperdir=$work/layers/$folder/upper,workdir=$work/layers/$folder/work" "/$folder"
done
mount -t tmpfs tmpfs /run
mount -t tmpfs -o mode=0700 -m tmpfs /var/lib/abide

dpkg --install "$1"/abide_*.deb >dpkg.log
unit=/lib/systemd/system/abide.service
systemd-analyze verify --recursive-errors=no "$unit"
systemd-analyze security --offline=true --threshold=20 "$unit" >security.log

chown abide:abide /var/lib/abide
read -ra command < <(sed -n 's/^ExecStart=//p' "$unit")
setpriv --reuid abide --regid abide --clear-groups --no-new-privs "${command[@]}" >node.log 2>&1 &
eventually request 127.0.0.1:9070/health
/usr/bin/abide cluster status >status.log
kill -TERM $!
wait $! || fail "the node did not stop cleanly"

dpkg --purge abide >>dpkg.log
[ ! -e /usr/bin/abide ] || fail "the purge left the program"
expect "owner of the data" "$(stat -c %U /var/lib/abide/IDENTITY)" abide
umount --lazy layers
echo "debian: installed, started and purged"
