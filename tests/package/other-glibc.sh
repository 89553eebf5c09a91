#!/usr/bin/env bash
# The static binaries of the npm package and the wheel in the folder $1 serve a deployment by host name, on a host with
# a name plug-in and the glibc in the folder $2. Run it before a release. Needs root and ops/ci/sdks.sh.
#
#   micromamba create --yes --prefix "$PWD/target/glibc" --channel conda-forge sysroot_linux-64=2.39
#   bash tests/package/other-glibc.sh target/packages target/glibc/x86_64-conda-linux-gnu/sysroot/lib64
: "${2:?usage: $0 PACKAGES GLIBC}"
packages=$(realpath "$1") glibc=$(realpath "$2")
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

mkdir -p root/{dev,etc,lib,tmp}
ln -s lib root/lib64
mknod root/dev/random c 1 8
mknod root/dev/urandom c 1 9
cp "$glibc"/{libc.so.6,ld-linux*} root/lib
# An empty plug-in suffices, because it loads the other glibc.
cc -shared -nostartfiles -x c /dev/null -Wl,--no-as-needed -lc -o root/lib/libnss_plugin.so.2
printf '%s: plugin files\n' hosts passwd group services >root/etc/nsswitch.conf
echo '127.0.0.1 shop.test localhost' >root/etc/hosts

cat >control.c <<'END'
#include <netdb.h>
int main(void) { return !gethostbyname("shop.test"); }
END
cc -static control.c -o root/control 2>control.log
if { chroot root /control; } 2>>control.log; then
    fail "an unprotected program survives this glibc, so choose another version"
fi

tar --extract --file "$packages"/abide-cli-*.tgz
install package/libexec/abide root/npm
python3 -m zipfile --extract "$packages"/abide_cli-*.whl wheel
install wheel/*.data/scripts/abide root/wheel

start_sample 127.0.0.1:9080
for format in npm wheel; do
    chroot root "/$format" serve --data "/data-$format" >"$format.log" 2>&1 &
    node=$!
    eventually request 127.0.0.1:9070/health
    eventually request 127.0.0.1:9070/deployments --json '{"uri":"http://shop.test:9080"}'
    expect "items of $format" "$(request 127.0.0.1:8080/Basket/b/add --json '"x"')" 1
    chroot root "/$format" --admin http://localhost:9070 cluster status >status.log
    kill -TERM "$node"
    wait "$node" || fail "the node of $format did not stop cleanly"
done
echo "other glibc: the npm package and the wheel serve a deployment by host name"
