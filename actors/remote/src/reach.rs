//! Restricts the addresses of deployments. The check runs before every connection, because DNS records can change.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The addresses that a node may connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    pub loopback: bool,
    pub private: bool,
}

impl Reach {
    /// Returns the reason if connections to `address` are forbidden.
    #[must_use]
    pub fn refusal(self, address: IpAddr) -> Option<&'static str> {
        match canonical(address) {
            IpAddr::V4(address) if address.is_loopback() => self.loopback(),
            IpAddr::V6(address) if address.is_loopback() => self.loopback(),
            IpAddr::V4(address) if is_special(address) => Some(SPECIAL),
            IpAddr::V6(address) if is_special6(address) => Some(SPECIAL),
            IpAddr::V4(address) if address.is_private() || is_shared(address) => self.private(),
            IpAddr::V6(address) if address.is_unique_local() => self.private(),
            _ => None,
        }
    }

    fn loopback(self) -> Option<&'static str> {
        const TEXT: &str =
            "it is a loopback address, and the node listens on the network: `deployments.loopback = true` allows it";
        (!self.loopback).then_some(TEXT)
    }

    fn private(self) -> Option<&'static str> {
        (!self.private).then_some("it is in a private network: `deployments.private = true` allows it")
    }
}

const SPECIAL: &str = "it is a link-local, multicast, unspecified or metadata address";
/// Cloud metadata endpoints outside the link-local ranges.
const METADATA: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)), IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254))];

/// Converts a mapped or translated (`64:ff9b::/96`) IPv6 address to IPv4.
fn canonical(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    let [a, b, c, d, e, f, high, low] = v6.segments();
    if [a, b, c, d, e, f] == [0x64, 0xff9b, 0, 0, 0, 0] {
        let [[h0, h1], [l0, l1]] = [high.to_be_bytes(), low.to_be_bytes()];
        return IpAddr::V4(Ipv4Addr::new(h0, h1, l0, l1));
    }
    v6.to_ipv4_mapped().map_or(address, IpAddr::V4)
}

fn is_special(address: Ipv4Addr) -> bool {
    address.is_unspecified()
        || address.is_link_local()
        || address.is_multicast()
        || address.is_broadcast()
        || METADATA.contains(&IpAddr::V4(address))
}

fn is_special6(address: Ipv6Addr) -> bool {
    address.is_unspecified()
        || address.is_unicast_link_local()
        || address.is_multicast()
        || METADATA.contains(&IpAddr::V6(address))
}

/// Matches the carrier-grade NAT range, 100.64.0.0/10 (RFC 6598).
fn is_shared(address: Ipv4Addr) -> bool {
    let [a, b, ..] = address.octets();
    a == 100 && (64..128).contains(&b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_allowed_by_range() {
        let allowed = |address: &str| {
            let address = address.parse().unwrap();
            [(false, false), (true, false), (false, true)]
                .map(|(loopback, private)| Reach { loopback, private }.refusal(address).is_none())
        };
        for (addresses, expected) in [
            (&["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "64:ff9b::7f00:1"][..], [false, true, false]),
            (
                &["10.0.0.7", "192.168.1.1", "172.16.0.1", "100.64.0.1", "fd12::1", "::ffff:10.0.0.7"],
                [false, false, true],
            ),
            (&["0.0.0.0", "169.254.169.254", "224.0.0.1", "255.255.255.255", "::", "fe80::1", "ff02::1"], [false; 3]),
            (&["100.100.100.200", "fd00:ec2::254", "::ffff:169.254.169.254"], [false; 3]),
            (&["93.184.216.34", "2606:2800::1"], [true; 3]),
        ] {
            for address in addresses {
                assert_eq!(allowed(address), expected, "{address}");
            }
        }
    }
}
