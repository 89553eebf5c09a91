//! Converts failed requests to store errors. No text contains a request's URL, which may carry a signature.

use std::error::Error;

use hyper::http::response::Parts;

use crate::{
    StoreError,
    store::reason::{shorten, sources},
};

/// The transport's error, which passes through `object_store` as the source of that crate's error.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(super) struct RequestFailure {
    /// The host of a request for a token. `None` for a request to the store.
    pub(super) token_host: Option<String>,
    /// Whether the request went to the service of Azure's managed identities.
    pub(super) is_azure_identity: bool,
    /// A likely cause of missing or refused credentials.
    pub(super) credentials_hint: Option<&'static str>,
    pub(super) cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Cause {
    /// The request cannot be sent safely.
    #[error("{0}")]
    Unsent(String),
    #[error("{0}")]
    Connection(String),
    #[error("the response was {status} {code} {message}")]
    Response { status: u16, code: String, message: String },
}

impl Cause {
    /// Takes only the code and the message of an error, because its other elements quote the request's signature.
    pub(super) fn of_response(head: &Parts, body: &str) -> Self {
        // Azure repeats the code in a header, because a response to HEAD has no body.
        let header = head.headers.get("x-ms-error-code").and_then(|code| code.to_str().ok());
        let code = header.or(between(body, "<Code>", "</Code>")).unwrap_or_default();

        // Google names the missing permission in the details. Token services answer in JSON.
        let details = between(body, "<Details>", "</Details>");
        let description = between(body, "\"error_description\"", "\",").and_then(|value| value.split('"').nth(1));
        let message = details.or(between(body, "<Message>", "</Message>")).or(description).unwrap_or_default();
        let message = message.lines().next().unwrap_or_default();
        Self::Response { status: head.status.as_u16(), code: code.to_owned(), message: message.to_owned() }
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

pub(super) fn classify(action: &'static str, key: &str, error: &object_store::Error) -> StoreError {
    let key = key.to_owned();
    let Some(failure) = sources(error).find_map(<dyn Error>::downcast_ref::<RequestFailure>) else {
        return classify_after_success(action, key, error);
    };
    let RequestFailure { token_host, is_azure_identity, credentials_hint, cause } = failure;
    let with_hint = |reason: String| match credentials_hint {
        Some(hint) => format!("{reason}; {hint}"),
        None => reason,
    };

    // The status of a token service says nothing about the object. Its 404 must not pass for a store without backups.
    if let Some(host) = token_host {
        let reason = with_hint(shorten(format!("cannot get credentials from {host}: {cause}").trim_end()));
        return match cause {
            Cause::Response { status: 429, .. } => StoreError::Throttled { action, key, reason },
            // Azure's service answers with these statuses while it is updated.
            Cause::Response { status: 404 | 410, .. } if *is_azure_identity => {
                StoreError::Unavailable { action, key, reason }
            }
            Cause::Response { status, .. } if is_transient(*status) => StoreError::Unavailable { action, key, reason },
            Cause::Connection(_) => StoreError::Unavailable { action, key, reason },
            Cause::Response { .. } | Cause::Unsent(_) => StoreError::Denied { action, key, reason },
        };
    }

    let reason = shorten(cause.to_string().trim_end());
    match cause {
        Cause::Unsent(_) => StoreError::Rejected { action, key, reason },
        Cause::Connection(_) => StoreError::Unavailable { action, key, reason },
        Cause::Response { status: status @ (401 | 403), code, .. } => {
            classify_status(action, key, *status, code, with_hint(reason))
        }
        Cause::Response { status, code, .. } => classify_status(action, key, *status, code, reason),
    }
}

/// Classifies an error that followed a successful status, such as a broken body.
fn classify_after_success(action: &'static str, key: String, error: &object_store::Error) -> StoreError {
    if matches!(error, object_store::Error::NotFound { .. }) {
        return StoreError::NotFound { key };
    }
    let text = error.to_string();
    let reason = shorten(&text);
    // Azure deletes in batches, and the client reports the status of each deletion only in this text.
    match between(&text, "(code: ", ")").and_then(|status| status.parse().ok()) {
        Some(status) => classify_status(action, key, status, "", reason),
        None => StoreError::Unavailable { action, key, reason },
    }
}

fn classify_status(action: &'static str, key: String, status: u16, code: &str, reason: String) -> StoreError {
    match (status, code) {
        (_, "NoSuchBucket" | "ContainerNotFound") => StoreError::Rejected { action, key, reason },
        (404, _) if action != "list" => StoreError::NotFound { key },
        (412, _) | (409, "BlobAlreadyExists") => StoreError::PreconditionFailed { key },
        (401 | 403, _) => StoreError::Denied { action, key, reason },
        (429, _) => StoreError::Throttled { action, key, reason },
        _ if is_transient(status) => StoreError::Unavailable { action, key, reason },
        _ => StoreError::Rejected { action, key, reason },
    }
}

/// 409 can mean two writes at the same time.
fn is_transient(status: u16) -> bool {
    matches!(status, 408 | 409 | 500..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_response_keeps_only_its_code_and_message() {
        let (head, ()) = hyper::Response::builder().status(403).body(()).unwrap().into_parts();
        for (body, expected) in [
            (
                "<Error><Code>AuthenticationFailed</Code><Message>Wrong signature.\nRequestId:1</Message>\
                 <AuthenticationErrorDetail>hunter2</AuthenticationErrorDetail></Error>",
                "403 AuthenticationFailed Wrong signature.",
            ),
            (
                "<Error><Code>AccessDenied</Code><Message>Denied.</Message><Details>No right.</Details></Error>",
                "403 AccessDenied No right.",
            ),
            (r#"{"error":"invalid_client","error_description": "Expired.","request":"hunter2"}"#, " Expired."),
        ] {
            let text = Cause::of_response(&head, body).to_string();
            assert!(text.ends_with(expected), "{text}");
        }
    }
}
