//! Issues the short-lived tokens that watches and streams accept in the query, and finds them in requests.

use std::borrow::Cow;

use abide_access::{Denial, QueryToken};
use abide_engine::delay;
use http::request::Parts;
use http::{Method, StatusCode};
use serde_json::json;

use super::IngressState;
use super::answer::{self, BufferedResponse};
use super::error::IngressError;
use super::route::RoutedRequest;

pub(super) const PARAMETER: &str = "access_token";

/// Returns the query token of a request. Other values of the parameter may be from a proxy or a webhook.
pub(super) fn find(head: &Parts) -> Option<Cow<'_, str>> {
    delay::parameter(head.uri.query()?, PARAMETER).filter(|value| abide_access::is_query_token(value))
}

/// Like [`find`], but also returns another value if it is the only credential, so that its refusal names the cause.
pub(super) fn credential(head: &Parts) -> Option<Cow<'_, str>> {
    let value = delay::parameter(head.uri.query()?, PARAMETER)?;
    (abide_access::is_query_token(&value) || abide_access::bearer(&head.headers).is_none()).then_some(value)
}

/// Refuses a request that has a query token. This also applies without `auth.required`, because the query of a call is
/// stored.
pub(super) fn refuse(head: &Parts) -> Result<(), IngressError> {
    if find(head).is_none() {
        return Ok(());
    }
    Err(IngressError::Denied(Denial::unauthenticated(
        "a token in the query is valid only on the path of a watch or stream; use `Authorization: Bearer TOKEN`",
    )))
}

impl IngressState {
    pub(super) async fn issue_query_token(&self, routed: &RoutedRequest<'_>) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        let issued = self.authenticator.issue_query_token(abide_access::bearer(&routed.head.headers)).await;
        let QueryToken { token, expires_in } = issued.map_err(IngressError::Denied)?;
        let body = json!({ "token": token, "expiresIn": expires_in.as_secs() });
        Ok(answer::json(StatusCode::OK, body.to_string()))
    }
}
