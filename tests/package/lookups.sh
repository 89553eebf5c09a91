#!/usr/bin/env bash
# A static program on a host with another glibc drops the name plug-ins that crash or hang, and keeps all other sources.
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
    if let Some(home) = std::env::home_dir() {
        print!("{} ", home.display());
    }
    let found = ["listed.test:80", "unlisted.test:80"].map(|name| match name.to_socket_addrs() {
        Ok(mut addresses) => addresses.next().unwrap().ip().to_string(),
        Err(_) => "none".to_owned(),
    });
    println!("{}", found.join(" "));
}
END
cat >plugin.c <<'END'
#include <netdb.h>
#include <nss.h>
#include <pwd.h>
#include <signal.h>
#include <unistd.h>
int _nss_plugin_gethostbyname2_r(void) { return raise(SIGFPE); }
int _nss_plugin_getpwuid_r(void) { return raise(SIGFPE); }
int _nss_resolve_gethostbyname2_r(void) { return raise(SIGSEGV); }
int _nss_hung_gethostbyname2_r(void) { return pause(); }
int _nss_sound_gethostbyname2_r(char *name, int family, struct hostent *host) {
    static char address[] = {127, 0, 0, 4}, *addresses[] = {address, NULL};
    *host = (struct hostent){name, addresses + 1, AF_INET, sizeof address, addresses};
    return family == AF_INET ? NSS_STATUS_SUCCESS : NSS_STATUS_NOTFOUND;
}
int _nss_sound_getpwuid_r(uid_t id, struct passwd *user) {
    *user = (struct passwd){.pw_uid = id, .pw_dir = "/sound"};
    return NSS_STATUS_SUCCESS;
}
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
from_file=127.0.0.2 from_dns=127.0.0.3 from_plug_in=127.0.0.4

mkdir -p root/{etc,lib}
ln -s lib root/lib64
rustc=(rustc --edition 2024 -C target-feature=+crt-static)
"${rustc[@]}" --crate-type rlib "$repository/actors/fatal/src/name_service.rs"
"${rustc[@]}" --extern name_service=libname_service.rlib program.rs -o root/program
cc -shared -fPIC plugin.c -o root/lib/libnss_plugin.so.2
for name in resolve hung sound; do
    ln root/lib/libnss_{plugin,"$name"}.so.2
done
ldd root/lib/libnss_plugin.so.2 | grep -o '/[^ ]*' | xargs cp -t root/lib
echo "$from_file listed.test" >root/etc/hosts
echo 'nameserver 127.0.0.1' >root/etc/resolv.conf
eventually test -e dns-ready

# Without HOME, the program looks up its user.
look_up() { env --unset HOME chroot root /program "$@" || echo crashed; }

# Expects the output $2 with the settings $1. The program changes them to $3 after its start.
expect_lookups() {
    echo "$1" >root/etc/nsswitch.conf
    expect "$1" "$(look_up "${@:3}")" "$2"
}

expect_lookups 'hosts: files plugin' crashed
expect_lookups 'passwd: plugin' crashed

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
expect_lookups 'hosts: files sound' "$from_file $from_plug_in"
expect_lookups 'hosts: plugin files hung sound' "$from_file $from_plug_in"
expect_lookups 'hosts: files [NOTFOUND=return] sound' "$from_file none"
expect_lookups $'passwd: plugin sound\npasswd_compat: files' "/sound $from_file $from_dns"

# nscd answers for the plug-ins. This one serves only hosts, so users still need the trial.
cat >nscd.py <<'END'
import socket, struct
server = socket.socket(socket.AF_UNIX)
server.bind("root/var/run/nscd/socket")
server.listen()
open("nscd-ready", "w").close()
addresses = struct.pack("6i", 2, 1, 1, 4, 0, 0) + socket.inet_aton("127.0.0.4") + bytes([socket.AF_INET])
disabled = struct.pack("9i", 2, -1, *[0] * 7)
while True:
    with server.accept()[0] as client:
        _, request = struct.unpack_from("2i", client.recv(512))
        client.send(addresses if request == 14 else disabled)
END
mkdir -p root/var/run/nscd
python3 nscd.py >nscd.log 2>&1 &
eventually test -e nscd-ready
expect_lookups $'passwd: plugin sound\nhosts: plugin' "/sound $from_plug_in $from_plug_in"
rm -r root/var

# The image has neither libraries nor settings.
rm root/lib/* root/etc/nsswitch.conf
expect "without glibc" "$(look_up)" "$from_file $from_dns"
echo "static lookups: another glibc keeps only the plug-ins that work"
