//! Responses (service protocol §4.3): results, errors, cross-origin headers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use abide_api::Time;
use abide_host::port::Completion;
use abide_model::command::OutcomeKind;
use abide_model::error::{self, ErrorCode};
use abide_model::id::InvocationId;
use abide_model::protocol::{CODE_METADATA, Failure};
use abide_model::transaction::PART_METADATA;
use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use http_body::Body as _;
use http_body_util::Full;
use serde::Serialize;

use super::access::IngressCaller;
use super::directory::OutputType;
use super::error::IngressError;

/// A response of the ingress. [`super::live`] attaches the body of one that stays open.
pub(super) type BufferedResponse = Response<Full<Bytes>>;

const INVOCATION_ID: HeaderName = HeaderName::from_static("x-restate-id");
const ERROR_SOURCE: HeaderName = HeaderName::from_static("x-restate-error-source");
const IDEMPOTENCY_EXPIRES: HeaderName = HeaderName::from_static("idempotency-expires");
const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
// Constants are validated at compile time, and not for each response.
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");
const CROSS_ORIGIN: HeaderValue = HeaderValue::from_static("cross-origin");
const SAME_ORIGIN: HeaderValue = HeaderValue::from_static("same-origin");
const VARIED_BY: HeaderValue =
    HeaderValue::from_static("origin, accept, access-control-request-method, access-control-request-headers");

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum ErrorSource {
    Invocation,
    Ingress,
}

#[derive(Serialize)]
struct IngressErrorBody<'a> {
    code: u32,
    message: &'a str,
    source: ErrorSource,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<&'a str, Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    abide_code: Option<String>,
}

pub(super) fn json(status: StatusCode, body: impl Into<Bytes>) -> BufferedResponse {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    answer.headers_mut().insert(header::CONTENT_TYPE, JSON);
    answer
}

pub(super) fn empty(status: StatusCode) -> BufferedResponse {
    let mut answer = BufferedResponse::default();
    *answer.status_mut() = status;
    answer
}

/// Removes the body for a HEAD request. hyper does that only for HTTP/1.
pub(super) fn strip_body(answer: &mut BufferedResponse) {
    let length = std::mem::take(answer.body_mut()).size_hint().lower();
    answer.headers_mut().insert(header::CONTENT_LENGTH, length.into());
}

/// Adds `x-restate-id`.
pub(super) fn with_id(mut answer: BufferedResponse, id: InvocationId) -> BufferedResponse {
    let value = HeaderValue::try_from(id.to_string()).expect("ids are letters, digits and `_`");
    answer.headers_mut().insert(INVOCATION_ID, value);
    answer
}

/// Returns an invocation's output or failure. `output_type` is the handler's declared content type.
pub(super) fn completion(
    caller: &IngressCaller,
    mut completion: Completion,
    output_type: Option<&OutputType>,
) -> BufferedResponse {
    caller.conceal(&mut completion.outcome);
    let mut answer = match completion.outcome.kind {
        Some(OutcomeKind::Success(output)) => success(output, output_type),
        Some(OutcomeKind::Failure(failure)) => self::failure(&failure),
        // Only damaged data lacks both.
        None => self::failure(&Failure::new(500, "the stored outcome is empty")),
    };
    if let Some(expires_at) = completion.expires_at {
        let value = HeaderValue::try_from(Time(expires_at).to_string()).expect("timestamps are ASCII");
        answer.headers_mut().insert(IDEMPOTENCY_EXPIRES, value);
    }
    with_id(answer, completion.invocation)
}

fn success(output: Bytes, output_type: Option<&OutputType>) -> BufferedResponse {
    let (content_type, always) = match output_type {
        Some(OutputType { content_type, always }) => (content_type.clone(), *always),
        None => (Some(JSON), false),
    };
    let content_type = content_type.filter(|_| always || !output.is_empty());
    let mut answer = Response::new(Full::new(output));
    if let Some(content_type) = content_type {
        answer.headers_mut().insert(header::CONTENT_TYPE, content_type);
    }
    answer
}

pub(super) fn failure(failure: &Failure) -> BufferedResponse {
    error_json(status_of(failure.code), &failure_body(failure))
}

pub(super) fn failure_json(failure: &Failure) -> Vec<u8> {
    serde_json::to_vec(&failure_body(failure)).expect("strings and numbers serialize")
}

fn failure_body(failure: &Failure) -> IngressErrorBody<'_> {
    let metadata = failure.metadata.iter().map(|entry| (entry.key.as_str(), entry.value.as_str().into())).collect();
    let mismatch = failure.code == u32::from(error::JOURNAL_MISMATCH.0);
    let declared = failure.fact(CODE_METADATA).map(str::to_owned);
    IngressErrorBody {
        code: failure.code,
        message: &failure.message,
        source: ErrorSource::Invocation,
        metadata,
        abide_code: declared.or_else(|| mismatch.then(|| error::JOURNAL_MISMATCH.to_string())),
    }
}

/// Returns the body that [`error()`] sends.
pub(super) fn refusal_json(error: &IngressError) -> Vec<u8> {
    serde_json::to_vec(&refusal_body(error, &error.to_string())).expect("strings and numbers serialize")
}

fn refusal_body<'a>(error: &'a IngressError, message: &'a str) -> IngressErrorBody<'a> {
    let class = error.class();
    let source =
        if matches!(error, IngressError::AttachNotFound) { ErrorSource::Invocation } else { ErrorSource::Ingress };
    let mut body = body(class.status, class.code, message, source);
    if let Some(quota) = error.quota() {
        body.metadata.insert("quota", quota.into());
    }
    if let Some(position) = error.part() {
        body.metadata.insert(PART_METADATA, position.to_string().into());
    }
    body
}

pub(super) fn error(error: &IngressError) -> BufferedResponse {
    let class = error.class();
    let mut answer = error_json(class.status, &refusal_body(error, &error.to_string()));
    if class.status == StatusCode::UNAUTHORIZED {
        answer.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"abide\""));
    }
    if let Some(seconds) = error.retry_after() {
        answer.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    if let IngressError::Method(allowed) = error {
        answer.headers_mut().insert(header::ALLOW, HeaderValue::from_static(allowed));
    }
    match error.invocation() {
        Some(id) => with_id(answer, id),
        None => answer,
    }
}

fn body(status: StatusCode, code: ErrorCode, message: &str, source: ErrorSource) -> IngressErrorBody<'_> {
    IngressErrorBody {
        code: u32::from(status.as_u16()),
        message,
        source,
        metadata: BTreeMap::new(),
        // A pending result is not an error.
        abide_code: (status.as_u16() != 470).then(|| code.to_string()),
    }
}

fn error_json(status: StatusCode, body: &IngressErrorBody<'_>) -> BufferedResponse {
    let mut answer = json(status, serde_json::to_vec(body).expect("strings and numbers serialize"));
    let source = match body.source {
        ErrorSource::Invocation => "invocation",
        ErrorSource::Ingress => "ingress",
    };
    answer.headers_mut().insert(ERROR_SOURCE, HeaderValue::from_static(source));
    answer
}

/// Maps a failure code to an HTTP error status, with 500 as the fallback. The body keeps the original code.
pub(super) fn status_of(code: u32) -> StatusCode {
    match u16::try_from(code) {
        Ok(code @ 400..=999) => StatusCode::from_u16(code).expect("400 to 999 are statuses"),
        // A failure must not look like a success.
        Ok(_) | Err(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Keeps caches from storing the response, and browsers from guessing its type or embedding it in a foreign page.
pub(super) fn restrict_use(answer: &mut BufferedResponse, is_for_allowed_origin: bool) {
    let headers = answer.headers_mut();
    headers.entry(header::CACHE_CONTROL).or_insert(NO_STORE);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    headers.insert(RESOURCE_POLICY, if is_for_allowed_origin { CROSS_ORIGIN } else { SAME_ORIGIN });
}

/// Lets the requesting page read the response, without credentials. `reader` is the page's origin, if it differs from
/// the listener's.
pub(super) fn allow_origin(answer: &mut BufferedResponse, reader: Option<HeaderValue>) {
    let headers = answer.headers_mut();
    headers.insert(header::VARY, VARIED_BY);
    if let Some(reader) = reader {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, reader);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
    }
}

/// Responds to a CORS preflight.
pub(super) fn preflight(requested_headers: Option<&HeaderValue>) -> BufferedResponse {
    let mut answer = empty(StatusCode::OK);
    let headers = answer.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST"));
    // Echo the list, because `*` does not cover `authorization`.
    let allowed = requested_headers.cloned().unwrap_or(HeaderValue::from_static("*"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("3600"));
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_has_the_declared_content_type() {
        let png = || Some(HeaderValue::from_static("image/png"));
        for (output, output_type, expected) in [
            ("1", None, Some("application/json")),
            ("", None, None),
            ("1", Some(OutputType { content_type: png(), always: false }), Some("image/png")),
            ("", Some(OutputType { content_type: png(), always: false }), None),
            ("", Some(OutputType { content_type: png(), always: true }), Some("image/png")),
            ("1", Some(OutputType { content_type: None, always: false }), None),
        ] {
            let answer = success(Bytes::from(output), output_type.as_ref());
            let found = answer.headers().get(header::CONTENT_TYPE).map(|it| it.to_str().unwrap());
            assert_eq!(found, expected, "{output:?} {output_type:?}");
        }
    }

    #[test]
    fn failure_codes_become_statuses() {
        for (code, status) in [
            (400, 400),
            (409, 409),
            (570, 570),
            (999, 999),
            (200, 500),
            (0, 500),
            (100, 500),
            (204, 500),
            (304, 500),
            (1000, 500),
            (70_000, 500),
        ] {
            assert_eq!(status_of(code).as_u16(), status, "{code}");
        }
    }
}
