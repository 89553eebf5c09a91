//! Reads the client addresses that a proxy reports. A client can add addresses too, so they only ever reduce access.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;

/// Returns whether a proxy has received the request from another machine.
pub(super) fn names_remote_client(headers: &HeaderMap) -> bool {
    ["forwarded", "x-forwarded-for", "x-real-ip"]
        .into_iter()
        .flat_map(|name| headers.get_all(name))
        .flat_map(|value| value.as_bytes().split(|byte| matches!(byte, b',' | b';')))
        .filter_map(client_address)
        .any(|address| !address.to_canonical().is_loopback())
}

/// Parses an address with an optional port, or the parameter `for` of RFC 7239.
fn client_address(item: &[u8]) -> Option<IpAddr> {
    let item = std::str::from_utf8(item).ok()?.trim().to_ascii_lowercase();
    let address = item.strip_prefix("for=").unwrap_or(&item).trim_matches('"');
    address.parse().map(|socket: SocketAddr| socket.ip()).or_else(|_| address.trim_matches(['[', ']']).parse()).ok()
}
