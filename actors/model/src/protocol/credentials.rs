//! Request headers and query parameters that authenticate a caller. Handlers may read them; operators and logs see a
//! mask.
//!
//! The machine removes these secrets from retained journals, so a change of a list needs a feature level.

use std::borrow::Cow;
use std::fmt;

use crate::protocol::Header;
use crate::raw::ReadError;
use crate::wire::{self, WireFields};

/// The names of the standard credential headers, in lower case.
pub const NAMES: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];
/// The credentials that a handler receives unless its service has a list. `proxy-authorization` is addressed to a
/// proxy.
pub const PASSED_BY_DEFAULT: [&str; 2] = ["authorization", "cookie"];
/// The text that is shown in place of a secret.
pub const MASK: &str = "*****";
/// The start of the names under which a handler receives the headers of a Kafka record.
pub const RECORD_PREFIX: &str = "kafka.header.";
/// The end of such a name if the value is not UTF-8.
pub const BINARY_SUFFIX: &str = ".base64";

/// The headers in which authenticating proxies and API gateways pass tokens on.
const PROXY_HEADERS: &[&str] = &[
    "cf-access-client-secret",
    "cf-access-jwt-assertion",
    "cf-access-token",
    "x-access-token",
    "x-amz-security-token",
    "x-amzn-oidc-accesstoken",
    "x-amzn-oidc-data",
    "x-api-key",
    "x-auth-request-access-token",
    "x-auth-token",
    "x-authentik-jwt",
    "x-forwarded-access-token",
    "x-forwarded-authorization",
    "x-forwarded-id-token",
    "x-goog-iap-jwt-assertion",
    "x-id-token",
    "x-pomerium-jwt-assertion",
    "x-serverless-authorization",
];
/// Azure App Service adds one header with this prefix per token and provider.
const PROXY_HEADER_PREFIX: &str = "x-ms-token-";
/// The headers that hold the URL of a request, with its query.
const URL_HEADERS: &[&str] = &[
    "referer",
    "x-envoy-original-path",
    "x-forwarded-uri",
    "x-original-uri",
    "x-original-url",
    "x-restate-ingress-path",
];
const SECRET_PARAMETERS: &[&str] =
    &["access_token", "api_key", "apikey", "client_secret", "id_token", "jwt", "refresh_token", "token"];

/// The tags of [`super::Input::headers`] and of the fields of a [`Header`].
pub(super) const HEADERS_TAG: u32 = 1;
const NAME_TAG: u32 = 1;
const VALUE_TAG: u32 = 2;

/// Returns whether `name` is one of [`NAMES`].
#[must_use]
pub fn is_credential(name: &str) -> bool {
    is_among(name, &NAMES)
}

/// Returns whether the whole value of the header `name` is a secret.
#[must_use]
pub fn is_secret(name: &str) -> bool {
    let name = original_name(name);
    let prefix = name.get(..PROXY_HEADER_PREFIX.len()).unwrap_or_default();
    is_credential(name) || is_among(name, PROXY_HEADERS) || prefix.eq_ignore_ascii_case(PROXY_HEADER_PREFIX)
}

/// Returns the value of `header`, with [`MASK`] in place of its secrets.
#[must_use]
pub fn masked(header: &Header) -> Cow<'_, str> {
    if is_secret(&header.key) {
        return Cow::Borrowed(MASK);
    }
    masked_query(header, SECRET_PARAMETERS).map_or(Cow::Borrowed(header.value.as_str()), Cow::Owned)
}

/// Replaces the secrets in `headers` with [`MASK`]. Returns whether a value changed.
pub fn mask(headers: &mut [Header]) -> bool {
    let mut has_changed = false;
    for header in headers {
        let value = masked(header);
        if value != header.value.as_str() {
            header.value = value.into_owned();
            has_changed = true;
        }
    }
    has_changed
}

/// Returns the URL in `header` with masked `parameters`, or `None` if the header has no URL with any of them.
#[must_use]
pub fn masked_query(header: &Header, parameters: &[impl AsRef<str>]) -> Option<String> {
    if !holds_url(&header.key) {
        return None;
    }
    let (path, query) = header.value.split_once('?')?;
    let masked_pair = |pair: &str| {
        let (name, _) = pair.split_once('=')?;
        is_among(name, parameters).then(|| format!("{name}={MASK}"))
    };
    query.split('&').find_map(masked_pair)?;
    let pairs: Vec<String> =
        query.split('&').map(|pair| masked_pair(pair).unwrap_or_else(|| pair.to_owned())).collect();
    Some(format!("{path}?{}", pairs.join("&")))
}

/// Returns `false` only if no header of an encoded [`super::Input`] has a secret. It allocates nothing.
///
/// # Errors
/// [`ReadError`] for malformed bytes.
pub fn may_be_in_input(input: &[u8]) -> Result<bool, ReadError> {
    let mut fields = WireFields(input);
    while let Some(header) = fields.find(HEADERS_TAG)? {
        let name = wire::text(WireFields(header).find(NAME_TAG)?.unwrap_or_default())?;
        if is_secret(name) {
            return Ok(true);
        }
        if holds_url(name) && WireFields(header).find(VALUE_TAG)?.is_some_and(|url| url.contains(&b'?')) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn holds_url(name: &str) -> bool {
    is_among(original_name(name), URL_HEADERS)
}

/// Returns the name that a header had in its Kafka record. Other names stay as they are.
fn original_name(name: &str) -> &str {
    let Some(own) = name.strip_prefix(RECORD_PREFIX) else { return name };
    own.strip_suffix(BINARY_SUFFIX).unwrap_or(own)
}

fn is_among(name: &str, names: &[impl AsRef<str>]) -> bool {
    names.iter().any(|known| known.as_ref().eq_ignore_ascii_case(name))
}

impl fmt::Debug for Header {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Header").field("key", &self.key).field("value", &masked(self)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Input;

    fn may_have_secret(key: &str, value: &str) -> bool {
        let plain = Header { key: "accept".into(), value: "text/html?".into() };
        let headers = [plain, Header { key: key.into(), value: value.into() }];
        may_be_in_input(&Input { random_secret: 7, ..Input::default() }.encode_with_headers(&headers)).unwrap()
    }

    #[test]
    fn input_without_secret_names_or_queries_needs_no_decoding() {
        assert!(!may_have_secret("x-restate-ingress-path", "/Parcel/ship"));
        assert!(!may_have_secret("", ""));
        assert!(may_have_secret("Cookie", ""));
        assert!(may_have_secret("kafka.header.authorization.base64", "a"));
    }

    #[test]
    fn debug_output_masks_credentials() {
        let debug = |key: &str| format!("{:?}", Header { key: key.into(), value: "secret".into() });
        assert_eq!(debug("Cookie"), r#"Header { key: "Cookie", value: "*****" }"#);
        assert_eq!(debug("x-color"), r#"Header { key: "x-color", value: "secret" }"#);
    }

    #[test]
    fn tokens_in_proxy_headers_and_urls_are_masked() {
        for (key, value, shown) in [
            ("X-Forwarded-Access-Token", "secret", "*****"),
            ("X-MS-TOKEN-AAD-ID-TOKEN", "secret", "*****"),
            ("x-restate-ingress-path", "/a?x=1&access_token=a=b&&y&Token=", "/a?x=1&access_token=*****&&y&Token=*****"),
            ("referer", "https://a.example/?id_token=secret", "https://a.example/?id_token=*****"),
            ("x-restate-ingress-path", "/token=a?page_token=b&token", "/token=a?page_token=b&token"),
            ("x-ms-tokené", "/a?token=b", "/a?token=b"),
            ("", "", ""),
        ] {
            let mut headers = [Header { key: key.into(), value: value.into() }];
            assert_eq!(mask(&mut headers), value != shown, "{key}");
            assert_eq!(headers[0].value, shown);
            assert!(value == shown || may_have_secret(key, value), "{key}");
        }
    }
}
