#!/usr/bin/env bash
# A static program loads name plug-ins only on a host with its own glibc, and otherwise keeps the host's other sources.
# A small program stands in for abide, and a changed banner for another glibc. `other-glibc.sh` uses the real ones.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

cat >program.rs <<'END'
use name_service as _;
use std::net::ToSocketAddrs as _;
fn main() {
    if let Some(settings) = std::env::args().nth(1) {
        std::fs::write("/etc/nsswitch.conf", settings + "\n").unwrap();
    }
    let _ = std::env::home_dir();
    let found = ["listed.test:80", "unlisted.test:80"].map(|name| match name.to_socket_addrs() {
        Ok(mut addresses) => addresses.next().unwrap().ip().to_string(),
        Err(_) => "none".to_owned(),
    });
    println!("{}", found.join(" "));
}
END
cat >plugin.c <<'END'
#include <unistd.h>
__attribute__((constructor)) static void report(void) { _exit(write(1, "loaded", 6) < 0); }
END
cat >dns.py <<'END'
import socket, struct
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 53))
open("dns-ready", "w").close()
record = struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton("127.0.0.3")
while True:
    query, client = server.recvfrom(512)
    is_ipv4 = query[-4:-2] == b"\0\1"
    header = query[:2] + struct.pack(">5H", 0x8180, 1, is_ipv4, 0, 0)
    server.sendto(header + query[12:] + (record if is_ipv4 else b""), client)
END
python3 dns.py >dns.log 2>&1 &
from_file=127.0.0.2 from_dns=127.0.0.3

mkdir -p root/{etc,lib}
ln -s lib root/lib64
rustc=(rustc --edition 2024 -C target-feature=+crt-static)
"${rustc[@]}" --crate-type rlib "$repository/actors/fatal/src/name_service.rs"
"${rustc[@]}" --extern name_service=libname_service.rlib program.rs -o root/program
cc -shared -fPIC plugin.c -o root/lib/libnss_plugin.so.2
ln root/lib/libnss_{plugin,resolve}.so.2
ldd root/lib/libnss_plugin.so.2 | grep -o '/[^ ]*' | xargs cp -t root/lib
echo "$from_file listed.test" >root/etc/hosts
echo 'nameserver 127.0.0.1' >root/etc/resolv.conf
eventually test -e dns-ready

# Without HOME, the program looks up its user.
look_up() { env --unset HOME chroot root /program "$@"; }

# Expects the output $2 with the settings $1. The program changes them to $3 after its start.
expect_lookups() {
    echo "$1" >root/etc/nsswitch.conf
    expect "$1" "$(look_up "${@:3}")" "$2"
}

expect_lookups 'hosts: files plugin' loaded
expect_lookups 'passwd: plugin' loaded

LC_ALL=C sed -i 's/release version 2/release version 9/' root/lib/libc.so.6
expect_lookups 'hosts: files plugin [NOTFOUND=return] dns' "$from_file $from_dns"
expect_lookups 'hosts: plugin dns files' "$from_dns $from_dns"
expect_lookups 'hosts: resolve [!UNAVAIL=return]' "$from_file $from_dns"
expect_lookups 'hosts: files plugin' "$from_file none"
expect_lookups ' hosts:plugin' "$from_file none"
expect_lookups 'hosts: files [NOTFOUND=return] dns' "$from_file none"
expect_lookups $'hosts: dns\nhosts: files plugin\n# hosts: dns' "$from_file none"
expect_lookups $'passwd: plugin\nhosts: files' "$from_file none"
expect_lookups 'hosts: files' "$from_file none" 'hosts: plugin'

# The image has neither libraries nor settings.
rm root/lib/* root/etc/nsswitch.conf
expect "without glibc" "$(look_up)" "$from_file $from_dns"
echo "static lookups: plug-ins load only with the same glibc"
