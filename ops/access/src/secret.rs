//! The secrets of tokens: their format, their hashes and their place in requests.

use http::HeaderMap;
use http::header::AUTHORIZATION;
use ring::digest::{SHA256, digest};

pub(crate) const PREFIX: &str = "abd_";
/// Minimum number of characters after the prefix.
pub(crate) const LENGTH_MIN: usize = 32;

/// Secrets are random, so a fast hash without a salt resists guessing. The time of a lookup by hash reveals no secret.
pub(crate) type SecretHash = [u8; 32];

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system provides random bytes");
    bytes
}

/// Returns a new secret with 192 random bits. It fits in one block of SHA-256.
pub(crate) fn generate() -> String {
    format!("{PREFIX}{}", hex::encode(random::<24>()))
}

pub(crate) fn hash(secret: &str) -> SecretHash {
    digest(&SHA256, secret.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns whether a credential has the prefix of Abide's own tokens.
#[must_use]
pub fn is_token(credential: &str) -> bool {
    credential.starts_with(PREFIX)
}

/// Returns the credential of the header `Authorization: Bearer`.
#[must_use]
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, credential) = headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split_once([' ', '\t'])?;
    scheme.eq_ignore_ascii_case("bearer").then(|| credential.trim_start())
}

/// Hides the secrets in `text`, for example one that a user passed in place of a token's name.
#[must_use]
pub fn mask(text: &str) -> String {
    let mut parts = text.split(PREFIX);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |masked, part| {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_alphanumeric());
        if part.len() - rest.len() < LENGTH_MIN { masked + PREFIX + part } else { masked + PREFIX + "*****" + rest }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bearer_scheme_in_any_case_or_spacing_is_read() {
        for (header, credential) in
            [("Bearer a", Some("a")), ("bEARER   a ", Some("a")), ("Basic a", None), ("Bearer ", None), ("a", None)]
        {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, header.parse().unwrap())]);
            assert_eq!(bearer(&headers), credential, "{header}");
        }
    }

    #[test]
    fn mask_hides_only_secrets() {
        assert_eq!(mask(&format!("/abd_key/{}?a", generate())), "/abd_key/abd_*****?a");
    }
}
