//! Responses (service protocol §4.3): results, errors, cross-origin headers.

use std::collections::BTreeMap;

use abide_api::Time;
use abide_host::port::Completion;
use abide_model::command::OutcomeKind;
use abide_model::error::{self, ErrorCode};
use abide_model::id::InvocationId;
use abide_model::protocol::{CODE_METADATA, Failure};
use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use http_body::Body as _;
use http_body_util::Full;
use serde::Serialize;

use super::directory::Given;
use super::error::IngressError;

/// A response of the ingress. It is never streamed.
pub(super) type Answer = Response<Full<Bytes>>;

const INVOCATION_ID: HeaderName = HeaderName::from_static("x-restate-id");
const ERROR_SOURCE: HeaderName = HeaderName::from_static("x-restate-error-source");
const IDEMPOTENCY_EXPIRES: HeaderName = HeaderName::from_static("idempotency-expires");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The origin of an error.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Source {
    Invocation,
    Ingress,
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    code: u32,
    message: &'a str,
    source: Source,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    abide_code: Option<String>,
}

/// A JSON document.
pub(super) fn json(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    answer.headers_mut().insert(header::CONTENT_TYPE, JSON);
    answer
}

/// Status without a body.
pub(super) fn empty(status: StatusCode) -> Answer {
    let mut answer = Answer::default();
    *answer.status_mut() = status;
    answer
}

/// Removes the body for a HEAD request. hyper does that only for HTTP/1.
pub(super) fn strip_body(answer: &mut Answer) {
    let length = std::mem::take(answer.body_mut()).size_hint().lower();
    answer.headers_mut().insert(header::CONTENT_LENGTH, length.into());
}

/// Adds `x-restate-id`.
pub(super) fn with_id(mut answer: Answer, id: InvocationId) -> Answer {
    let value = HeaderValue::try_from(id.to_string()).expect("ids are letters, digits and `_`");
    answer.headers_mut().insert(INVOCATION_ID, value);
    answer
}

/// The end of an invocation: its output as it is, or its failure as an error. The output is labelled as its handler `gives` it.
pub(super) fn completion(completion: Completion, gives: Option<&Given>) -> Answer {
    let mut answer = match completion.outcome.kind {
        Some(OutcomeKind::Success(output)) => success(output, gives),
        Some(OutcomeKind::Failure(failure)) => self::failure(&failure),
        // An outcome is written by this version's machine with one of both; absent only after damage.
        None => self::failure(&Failure::new(500, "the stored outcome is empty")),
    };
    if let Some(expires_at) = completion.expires_at {
        let value = HeaderValue::try_from(Time(expires_at).to_string()).expect("dates are digits and signs");
        answer.headers_mut().insert(IDEMPOTENCY_EXPIRES, value);
    }
    with_id(answer, completion.invocation)
}

fn success(output: Bytes, gives: Option<&Given>) -> Answer {
    let (content_type, always) = match gives {
        Some(Given { content_type, always }) => (content_type.clone(), *always),
        None => (Some(JSON), false),
    };
    let content_type = content_type.filter(|_| always || !output.is_empty());
    let mut answer = Response::new(Full::new(output));
    if let Some(content_type) = content_type {
        answer.headers_mut().insert(header::CONTENT_TYPE, content_type);
    }
    answer
}

/// The failure of an invocation.
fn failure(failure: &Failure) -> Answer {
    let metadata = failure.metadata.iter().map(|fact| (fact.key.as_str(), fact.value.as_str())).collect();
    let mismatch = failure.code == u32::from(error::JOURNAL_MISMATCH.0);
    let told = failure.metadata.iter().find(|fact| fact.key == CODE_METADATA).map(|fact| fact.value.clone());
    let body = ErrorBody {
        code: failure.code,
        message: &failure.message,
        source: Source::Invocation,
        metadata,
        abide_code: told.or_else(|| mismatch.then(|| error::JOURNAL_MISMATCH.to_string())),
    };
    error_json(status_of(failure.code), &body)
}

/// An error of the ingress.
pub(super) fn error(error: &IngressError) -> Answer {
    let class = error.class();
    let message = error.to_string();
    let source = if matches!(error, IngressError::AttachNotFound) { Source::Invocation } else { Source::Ingress };
    let mut answer = error_json(class.status, &body(class.status, class.code, &message, source));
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

fn body(status: StatusCode, code: ErrorCode, message: &str, source: Source) -> ErrorBody<'_> {
    ErrorBody {
        code: u32::from(status.as_u16()),
        message,
        source,
        metadata: BTreeMap::new(),
        // Nothing went wrong when a result is not there yet.
        abide_code: (status.as_u16() != 470).then(|| code.to_string()),
    }
}

fn error_json(status: StatusCode, body: &ErrorBody<'_>) -> Answer {
    let mut answer = json(status, serde_json::to_vec(body).expect("texts and numbers"));
    let source = match body.source {
        Source::Invocation => "invocation",
        Source::Ingress => "ingress",
    };
    answer.headers_mut().insert(ERROR_SOURCE, HeaderValue::from_static(source));
    answer
}

/// The status for a failure's code: the code itself when it is that of an error, else 500. The body has it in any case.
pub(super) fn status_of(code: u32) -> StatusCode {
    match u16::try_from(code) {
        Ok(code @ 400..=999) => StatusCode::from_u16(code).expect("400 to 999 are statuses"),
        // A failure is never answered like a success.
        Ok(_) | Err(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Lets the requesting page read the response, without credentials. `reader` is the page's origin, if it differs from the listener's.
pub(super) fn allow_origin(answer: &mut Answer, reader: Option<HeaderValue>) {
    let headers = answer.headers_mut();
    headers.insert(
        header::VARY,
        HeaderValue::from_static("origin, access-control-request-method, access-control-request-headers"),
    );
    if let Some(reader) = reader {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, reader);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
    }
}

/// The answer to a browser that asks whether it may send a request with these headers.
pub(super) fn preflight(requested_headers: Option<&HeaderValue>) -> Answer {
    let mut answer = empty(StatusCode::OK);
    let headers = answer.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST"));
    // Repeated, because `*` would not include `authorization`.
    let allowed = requested_headers.cloned().unwrap_or(HeaderValue::from_static("*"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("3600"));
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_labelled_as_their_handler_says() {
        let png = || Some(HeaderValue::from_static("image/png"));
        for (output, gives, expected) in [
            ("1", None, Some("application/json")),
            ("", None, None),
            ("1", Some(Given { content_type: png(), always: false }), Some("image/png")),
            ("", Some(Given { content_type: png(), always: false }), None),
            ("", Some(Given { content_type: png(), always: true }), Some("image/png")),
            ("1", Some(Given { content_type: None, always: false }), None),
        ] {
            let answer = success(Bytes::from(output), gives.as_ref());
            let found = answer.headers().get(header::CONTENT_TYPE).map(|it| it.to_str().unwrap());
            assert_eq!(found, expected, "{output:?} {gives:?}");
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
