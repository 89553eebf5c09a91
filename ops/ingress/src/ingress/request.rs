//! Parses a request's head (service protocol §4.2) and enforces its limits.

use std::time::Duration;

use abide_engine::request::EngineError;
use abide_model::limits;
use abide_sdk::service::Media;
use bytes::{Buf as _, Bytes};
use http::header::{self, HeaderMap, HeaderName};
use http::request::Parts;

use super::error::IngressError;

pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const RETRY_AGE: HeaderName = HeaderName::from_static("x-abide-retry-age");

/// Refuses an oversized head before any other processing.
pub(super) fn check_head(head: &Parts) -> Result<(), IngressError> {
    let url = head.uri.path_and_query().map_or(0, |path| path.as_str().len());
    if url > limits::URL_BYTES_MAX {
        return Err(IngressError::UrlTooLong);
    }
    let bytes: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if head.headers.len() > limits::HEADERS_MAX || bytes > limits::HEADER_BYTES_MAX {
        return Err(IngressError::HeadersTooLarge);
    }
    Ok(())
}

/// Returns the idempotency key. An empty key is valid.
pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, IngressError> {
    let Some(value) = headers.get(IDEMPOTENCY_KEY) else { return Ok(None) };
    check_idempotency_key(value.len())?;
    let text = std::str::from_utf8(value.as_bytes()).map_err(|_| IngressError::IdempotencyKeyEncoding)?;
    Ok(Some(text.to_owned()))
}

/// Returns the time since an attempt of this request that may have run.
pub(super) fn retry_age(headers: &HeaderMap) -> Result<Option<Duration>, IngressError> {
    let Some(value) = headers.get(RETRY_AGE) else { return Ok(None) };
    let ms = value.to_str().ok().and_then(|text| text.parse().ok());
    let invalid = || EngineError::Invalid { reason: format!("`{RETRY_AGE}` must be a whole number of milliseconds") };
    Ok(Some(Duration::from_millis(ms.ok_or_else(invalid)?)))
}

pub(super) fn check_idempotency_key(bytes: usize) -> Result<(), IngressError> {
    if bytes > limits::IDEMPOTENCY_KEY_BYTES_MAX { Err(IngressError::IdempotencyKeyTooLong) } else { Ok(()) }
}

pub(super) fn check_key(key: Option<&str>) -> Result<(), IngressError> {
    if key.is_some_and(|key| key.len() > limits::KEY_BYTES_MAX) { Err(IngressError::KeyTooLong) } else { Ok(()) }
}

/// Refuses content types other than JSON before the body is read. [`ContentType::check`] handles a missing one
/// afterwards.
pub(super) fn check_content_type(headers: &HeaderMap) -> Result<ContentType, IngressError> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else { return Ok(ContentType::Absent) };
    let media_type = value.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
    if media_type.trim_ascii().eq_ignore_ascii_case(b"application/json") {
        Ok(ContentType::Json)
    } else {
        Err(IngressError::ContentType(format!("`{}`", String::from_utf8_lossy(value.as_bytes()))))
    }
}

/// Removes the byte-order mark from a JSON body, and refuses encodings other than UTF-8.
pub(super) fn json(mut body: Bytes) -> Result<Bytes, IngressError> {
    let text =
        abide_api::input::json_body(&body).map_err(|reason| EngineError::Invalid { reason: reason.to_owned() })?;
    body.advance(body.len() - text.len());
    Ok(body)
}

/// Refuses a body or content type that a deployment's handler does not accept.
pub(super) fn check_media(headers: &HeaderMap, body: &Bytes, takes: &Media) -> Result<(), IngressError> {
    let given = headers.get(header::CONTENT_TYPE).map(|value| String::from_utf8_lossy(value.as_bytes()));
    if takes.takes(given.as_deref(), body.is_empty()) {
        return Ok(());
    }
    let wanted = takes.content_type.as_deref().unwrap_or("no body");
    let given = given.map_or("no content-type".to_owned(), |given| format!("`{given}`"));
    Err(IngressError::Media { wanted: wanted.to_owned(), given, bytes: body.len() })
}

/// The content types that native handlers take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContentType {
    Json,
    Absent,
}

impl ContentType {
    /// Refuses a non-empty body without a content type.
    pub(super) fn check(self, body: &Bytes) -> Result<(), IngressError> {
        if self == Self::Absent && !body.is_empty() {
            return Err(IngressError::ContentType("a body without content-type".to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn head(headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().uri("http://h/Counter/k/add?a=b");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn content_type_must_be_json_or_absent() {
        for (value, expected) in [
            (Some("application/json"), Some(ContentType::Json)),
            (Some("Application/JSON; charset=utf-8"), Some(ContentType::Json)),
            (None, Some(ContentType::Absent)),
            (Some("text/plain"), None),
            (Some(""), None),
            (Some("application/jsonx"), None),
        ] {
            let headers: Vec<_> = value.iter().map(|value| ("content-type", *value)).collect();
            assert_eq!(check_content_type(&head(&headers).headers).ok(), expected, "{value:?}");
        }
        assert!(ContentType::Absent.check(&Bytes::new()).is_ok());
        assert!(ContentType::Absent.check(&Bytes::from("1")).is_err());
        assert!(ContentType::Json.check(&Bytes::new()).is_ok());
    }

    #[test]
    fn media_mismatch_names_both_types() {
        let takes = Media { content_type: Some("application/json".into()), always: true, schema: None };
        let json = head(&[("content-type", "application/json")]).headers;
        assert!(check_media(&json, &Bytes::from("1"), &takes).is_ok());
        let refused = check_media(&head(&[]).headers, &Bytes::new(), &takes).unwrap_err().to_string();
        assert_eq!(refused, "input validation error: expected `application/json`, but got no content-type and 0 bytes");
    }

    #[test]
    fn idempotency_keys_are_bounded_text() {
        let key = |value: &str| idempotency_key(&head(&[("idempotency-key", value)]).headers);
        assert_eq!(key("tx-1").unwrap().as_deref(), Some("tx-1"));
        assert_eq!(key("").unwrap().as_deref(), Some(""));
        assert!(key(&"k".repeat(limits::IDEMPOTENCY_KEY_BYTES_MAX)).is_ok());
        assert!(matches!(
            key(&"k".repeat(limits::IDEMPOTENCY_KEY_BYTES_MAX + 1)),
            Err(IngressError::IdempotencyKeyTooLong)
        ));
        assert_eq!(idempotency_key(&head(&[]).headers).unwrap(), None);
    }
}
