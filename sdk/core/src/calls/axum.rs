//! Converts call errors into axum responses, so that axum handlers can use `?`.

use abide_model::protocol::Failure;
use axum_core::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde::Serialize;

use super::TransactionError;
use crate::error::{CallError, HandlerError, Terminal};

/// The error format of the ingress: `{"code": 422, "message": "overdrawn by 5"}`.
#[derive(Serialize)]
struct Body<'a> {
    code: u32,
    message: &'a str,
}

fn respond(Failure { code, message, .. }: &Failure) -> Response {
    let status = u16::try_from(*code).ok().filter(|code| (400..600).contains(code));
    let status = status.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let body = serde_json::to_string(&Body { code: *code, message }).unwrap_or_default();
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Codes from 400 to 599 become the status. Any other code becomes 500.
impl<E: HandlerError> IntoResponse for CallError<E> {
    fn into_response(self) -> Response {
        let mut response = respond(&Failure::new(u32::from(self.code()), self.to_string()));
        if let Self::Overloaded { retry_after: Some(after), .. } = self {
            response.headers_mut().insert(header::RETRY_AFTER, after.as_secs().max(1).into());
        }
        response
    }
}

/// Codes from 400 to 599 become the status. Any other code becomes 500.
impl IntoResponse for Terminal {
    fn into_response(self) -> Response {
        respond(&self.failure())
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
        let own = AnyError { code: 422, message: "overdrawn".into(), value: 5.into() };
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
}
