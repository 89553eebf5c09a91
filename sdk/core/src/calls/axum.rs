//! Converts call errors into axum responses, so that axum handlers can use `?`.

use std::collections::BTreeMap;

use abide_model::protocol::Failure;
use axum_core::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde::Serialize;

use super::TransactionError;
use crate::error::{CallError, HandlerError, StoredError, Terminal, encode_error};

/// The error format of the ingress: `{"code": 422, "message": "overdrawn by 5"}`.
#[derive(Serialize)]
struct Body<'a> {
    code: u32,
    message: &'a str,
    /// The handler's own error.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<&'a str, &'a str>,
}

/// A route's client is a user, even if the trusted client has made the call.
fn respond(mut failure: Failure) -> Response {
    failure.conceal_cause();
    let Failure { code, message, metadata } = &failure;
    let status = u16::try_from(*code).ok().filter(|code| (400..600).contains(code));
    let status = status.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let metadata = metadata.iter().map(|entry| (entry.key.as_str(), entry.value.as_str())).collect();
    let body = serde_json::to_string(&Body { code: *code, message, metadata }).unwrap_or_default();
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Returns the failure of an error that is more than a code and a message.
fn own_failure<E: HandlerError>(error: &CallError<E>) -> Option<Failure> {
    let CallError::Domain(own) = error else { return None };
    let failure = encode_error(own);
    let is_terminal = own.__terminal().is_some() || StoredError::of(&failure).is_some_and(StoredError::is_terminal);
    (!is_terminal).then_some(failure)
}

/// Codes from 400 to 599 become the status. Any other code becomes 500. The body has the handler's own error in its
/// `metadata`, like a response of the ingress. It omits the text of a panic or of a step's last error.
impl<E: HandlerError> IntoResponse for CallError<E> {
    fn into_response(self) -> Response {
        let failure = own_failure(&self).unwrap_or_else(|| Failure::new(u32::from(self.code()), self.to_string()));
        let mut response = respond(failure);
        if let Self::Overloaded { retry_after: Some(after), .. } = self {
            response.headers_mut().insert(header::RETRY_AFTER, after.as_secs().max(1).into());
        }
        response
    }
}

/// Codes from 400 to 599 become the status. Any other code becomes 500.
impl IntoResponse for Terminal {
    fn into_response(self) -> Response {
        respond(self.failure())
    }
}

/// Responds like [`TransactionError::as_call_error`].
impl IntoResponse for TransactionError {
    fn into_response(self) -> Response {
        self.as_call_error().clone().into_response()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::error::{AnyError, NoError};

    #[test]
    fn call_errors_convert_to_responses() {
        let own = AnyError::new(422, "overdrawn", 5.into());
        let busy =
            CallError::<NoError>::Overloaded { message: "busy".into(), retry_after: Some(Duration::from_secs(3)) };
        let busy = busy.into_response();
        assert_eq!(
            (busy.status(), busy.headers()[header::RETRY_AFTER].to_str().unwrap()),
            (StatusCode::TOO_MANY_REQUESTS, "3")
        );
        assert_eq!(CallError::Domain(own).into_response().status(), StatusCode::UNPROCESSABLE_ENTITY);
        assert_eq!(Terminal::new(7, "odd").into_response().status(), StatusCode::INTERNAL_SERVER_ERROR);
    }

    #[cfg(feature = "http")]
    #[test]
    fn body_has_the_own_error_unless_that_is_a_terminal() {
        use futures_util::FutureExt as _;
        use http_body_util::BodyExt as _;

        let body = |response: Response| response.into_body().collect().now_or_never().unwrap().unwrap().to_bytes();
        let own = CallError::Domain(AnyError::new(402, "declined", serde_json::json!({ "Declined": 51 })));
        let expected = r#"{"code":402,"message":"declined","metadata":{"abide-error":"{\"Declined\":51}"}}"#;
        assert_eq!(body(own.into_response()), expected);
        let terminal = CallError::Domain(Terminal::new(409, "taken"));
        assert_eq!(body(terminal.into_response()), r#"{"code":409,"message":"taken"}"#);

        let cause = "step `map`: secret";
        for response in [
            Terminal::new(500, cause).into_response(),
            CallError::<NoError>::Terminal { code: 500, message: cause.into() }.into_response(),
            CallError::Domain(AnyError::new(502, "no map", serde_json::json!({ "NoMap": cause }))).into_response(),
        ] {
            let text = String::from_utf8(body(response).to_vec()).unwrap();
            assert!(text.contains("step `map`") && !text.contains("secret"), "{text}");
        }
    }
}
