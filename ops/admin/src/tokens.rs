//! The routes of access control: tokens, the caller's identity and the audit log.

use std::sync::Arc;

use abide_access::Authenticator;
use abide_api::{Identity, TokenDetails, Tokens, Whoami};
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Extension, Router};
use bytes::Bytes;

use super::answer::{self, AdminError};
use super::request::{self, Parameters};

type Caller = Option<Extension<Arc<Identity>>>;

pub(super) fn router(access: Authenticator) -> Router {
    Router::new()
        .route("/whoami", get(whoami))
        .route("/tokens", get(list).post(create))
        .route("/tokens/{name}", get(describe).delete(revoke))
        .route("/auth", delete(disable))
        .route("/auth/rotate-key", post(rotate_key))
        .route("/audit", get(audit))
        .with_state(access)
}

async fn whoami(State(access): State<Authenticator>, caller: Caller) -> Response {
    let identity = caller.map(|caller| Identity::clone(&caller));
    let warnings = access.warnings();
    answer::json(&Whoami { identity, open: !warnings.is_empty(), warnings })
}

async fn list(State(access): State<Authenticator>) -> Result<Response, AdminError> {
    Ok(answer::json(&Tokens { tokens: access.tokens().await? }))
}

async fn create(State(access): State<Authenticator>, caller: Caller, body: Bytes) -> Result<Response, AdminError> {
    let created = access.create(&request::json(&body)?, caller.as_ref().map(|caller| &*caller.0)).await?;
    Ok(([(header::CACHE_CONTROL, "no-store")], answer::json_with(StatusCode::CREATED, &created)).into_response())
}

async fn describe(State(access): State<Authenticator>, Path(name): Path<String>) -> Result<Response, AdminError> {
    found(&name, access.token(&name).await?)
}

async fn revoke(State(access): State<Authenticator>, Path(name): Path<String>) -> Result<Response, AdminError> {
    found(&name, access.revoke(&name).await?)
}

fn found(name: &str, token: Option<TokenDetails>) -> Result<Response, AdminError> {
    token.map(|token| answer::json(&token)).ok_or_else(|| {
        let shown: String = abide_access::mask(name).chars().take(64).collect();
        AdminError::not_found(format!("no token has the name `{shown}`; `abide tokens list` shows the names"))
    })
}

async fn disable(State(access): State<Authenticator>) -> Result<StatusCode, AdminError> {
    let nodes = access.configured_nodes();
    if !nodes.is_empty() {
        return Err(AdminError::conflict(format!("first restart {} without `auth.required`", nodes.join(", "))));
    }
    access.disable().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn rotate_key(State(access): State<Authenticator>) -> Result<StatusCode, AdminError> {
    access.rotate_session_key().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn audit(State(access): State<Authenticator>, parameters: Parameters) -> Result<Response, AdminError> {
    let given = |name| parameters.get(name).filter(|value| !value.is_empty());
    Ok(answer::json(&access.audit(given("name").as_deref(), parameters.limit()?, given("after").as_deref()).await?))
}
