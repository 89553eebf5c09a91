//! The verified caller of an invocation. It travels in reserved headers, so it is journaled and reaches deployments.

use crate::protocol::Header;

/// The header with the name of the caller's token, or the subject of its JWT.
pub const HEADER: &str = "x-abide-caller";
/// The header with the issuer of the caller's JWT.
pub const ISSUER_HEADER: &str = "x-abide-caller-issuer";
/// The metadata key of a service or handler that names the role or claim that callers need.
pub const REQUIRE_METADATA: &str = "abide.require";

#[must_use]
pub fn name(headers: &[Header]) -> Option<&str> {
    headers.iter().rfind(|header| header.key == HEADER).map(|header| header.value.as_str())
}

/// Adds a verified caller to `headers`, which must not name one yet.
pub fn add(headers: &mut Vec<Header>, name: &str, issuer: Option<&str>) {
    headers.extend(issuer.map(|issuer| Header { key: ISSUER_HEADER.to_owned(), value: issuer.to_owned() }));
    headers.push(Header { key: HEADER.to_owned(), value: name.to_owned() });
}

/// Removes a caller that the platform has not verified.
pub fn remove(headers: &mut Vec<Header>) {
    headers.retain(|header| ![HEADER, ISSUER_HEADER].iter().any(|name| name.eq_ignore_ascii_case(&header.key)));
}

/// Returns a nonzero hash of a caller's name. Rows store it, so the function must never change.
#[must_use]
pub fn hash(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes()).max(1)
}
