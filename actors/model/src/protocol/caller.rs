//! The verified caller of an invocation. It travels in reserved headers, so it is journaled and reaches deployments.

use crate::protocol::Header;

/// The header with the name of the caller's token, or the subject of its JWT.
pub const HEADER: &str = "x-abide-caller";
/// The header with the issuer of the caller's JWT.
pub const ISSUER_HEADER: &str = "x-abide-caller-issuer";
/// The header with the caller's claims, separated by tabs.
pub const CLAIMS_HEADER: &str = "x-abide-caller-claims";
/// The headers that describe a verified caller.
pub const IDENTITY_HEADERS: [&str; 3] = [HEADER, ISSUER_HEADER, CLAIMS_HEADER];
/// The header with the path of a request to the ingress. It marks the request as untrusted even without a caller.
pub const INGRESS_PATH_HEADER: &str = "x-restate-ingress-path";
/// The metadata key of a service or handler that names the role or claim that callers need.
pub const REQUIRE_METADATA: &str = "abide.require";

/// Commas and spaces occur in the names of groups.
const CLAIM_SEPARATOR: &str = "\t";

fn value<'a>(headers: &'a [Header], key: &str) -> Option<&'a str> {
    headers.iter().rfind(|header| header.key == key).map(|header| header.value.as_str())
}

#[must_use]
pub fn name(headers: &[Header]) -> Option<&str> {
    value(headers, HEADER)
}

#[must_use]
pub fn issuer(headers: &[Header]) -> Option<&str> {
    name(headers).and_then(|_| value(headers, ISSUER_HEADER))
}

/// Returns the claims of a verified caller. An older node may pass the header on without a caller.
pub fn claims(headers: &[Header]) -> impl Iterator<Item = &str> {
    name(headers)
        .and_then(|_| value(headers, CLAIMS_HEADER))
        .into_iter()
        .flat_map(|claims| claims.split(CLAIM_SEPARATOR))
}

#[must_use]
pub fn claims_bytes(headers: &[Header]) -> usize {
    value(headers, CLAIMS_HEADER).map_or(0, str::len)
}

/// Returns whether a request has a verified caller or came through the ingress. All other requests are trusted.
#[must_use]
pub fn is_outside(headers: &[Header]) -> bool {
    headers.iter().any(|header| header.key == INGRESS_PATH_HEADER || header.key == HEADER)
}

/// Returns whether a named token sent the request to the ingress. Unlike a user, it gets a new name when it is rotated.
#[must_use]
pub fn is_token(headers: &[Header]) -> bool {
    name(headers).is_some()
        && issuer(headers).is_none()
        && headers.iter().any(|header| header.key == INGRESS_PATH_HEADER)
}

/// Returns whether the header `key` describes the sender of a request, so that only the platform may set it.
#[must_use]
pub fn is_reserved(key: &str) -> bool {
    [HEADER, ISSUER_HEADER, CLAIMS_HEADER, INGRESS_PATH_HEADER].iter().any(|name| name.eq_ignore_ascii_case(key))
}

/// Adds a caller's claims to `headers`. Omits a claim with a control character, which could pass for several.
pub fn add_claims(headers: &mut Vec<Header>, claims: &[String]) {
    let is_valid = |claim: &&str| !claim.is_empty() && !claim.contains(char::is_control);
    let valid: Vec<&str> = claims.iter().map(String::as_str).filter(is_valid).collect();
    if !valid.is_empty() {
        headers.push(Header { key: CLAIMS_HEADER.to_owned(), value: valid.join(CLAIM_SEPARATOR) });
    }
}

/// Adds a verified caller to `headers`, which must not name one yet.
pub fn add(headers: &mut Vec<Header>, name: &str, issuer: Option<&str>) {
    headers.extend(issuer.map(|issuer| Header { key: ISSUER_HEADER.to_owned(), value: issuer.to_owned() }));
    headers.push(Header { key: HEADER.to_owned(), value: name.to_owned() });
}

/// Removes a sender that the platform has not verified.
pub fn remove(headers: &mut Vec<Header>) {
    headers.retain(|header| !is_reserved(&header.key));
}

/// Returns a nonzero hash of a caller's name. Rows store it, so the function must never change.
#[must_use]
pub fn hash(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes()).max(1)
}
