//! The routes that start and end sessions.

use std::sync::Arc;

use abide_access::jwt::{JwtError, JwtVerifier, PendingLogin};
use abide_access::{AuditEvent, SignInMethod};
use abide_api::input::unquote;
use abide_model::access::AuditClass;
use abide_model::text::without_bom;
use axum::Router;
use axum::body::to_bytes;
use axum::extract::{RawQuery, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};

use super::browser::{Browser, UiCookie};
use super::{SignInFailure, UiSession, UiSessions};

const HOME: &str = "/ui";
const CALLBACK: &str = "/ui/sign-in/callback";
const FORM_BYTES_MAX: usize = 32 << 10;
/// Maximum length of the address that opens after a sign-in, in bytes.
const NEXT_BYTES_MAX: usize = 2_000;

type Sessions = State<Arc<UiSessions>>;

pub(super) fn router(sessions: Arc<UiSessions>) -> Router {
    Router::new()
        .route("/ui/sign-in", get(show).post(with_token))
        .route("/ui/sign-in/provider", get(to_provider))
        .route(CALLBACK, get(from_provider))
        .route("/ui/sign-out", post(sign_out))
        .with_state(sessions)
}

async fn show(State(sessions): Sessions, RawQuery(query): RawQuery) -> Response {
    let next = next_page(&query.unwrap_or_default());
    if !sessions.authenticator.is_required() {
        return redirect(&next);
    }
    abide_ui::sign_in_page(StatusCode::OK, &next, sessions.provider(), None)
}

async fn with_token(State(sessions): Sessions, browser: Browser, request: Request) -> Response {
    let Some(form) = read_form(request).await else {
        let message = format!("The form needs a Content-Length of at most {FORM_BYTES_MAX} bytes.");
        return sessions.refuse(HOME, (StatusCode::PAYLOAD_TOO_LARGE, message));
    };
    let token = field(&form, "token");
    let next = next_page(&form);
    let token = unquote(without_bom(&token));
    let token = token.strip_prefix("Bearer ").unwrap_or(token);
    start(&sessions, &browser, token, SignInMethod::Form, &next)
        .await
        .unwrap_or_else(|failure| sessions.refuse(&next, failure))
}

/// Checks the declared length first, so that an anonymous client cannot use up the listener's memory for bodies.
async fn read_form(request: Request) -> Option<String> {
    let length: usize = request.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()?;
    if length > FORM_BYTES_MAX {
        return None;
    }
    Some(String::from_utf8_lossy(&to_bytes(request.into_body(), length).await.ok()?).into_owned())
}

async fn to_provider(State(sessions): Sessions, browser: Browser, RawQuery(query): RawQuery) -> Response {
    let next = next_page(&query.unwrap_or_default());
    let begin = async {
        let (url, login) = verifier(&sessions)?.begin_login(browser.url(CALLBACK)).await.map_err(failure)?;
        let cookie = UiCookie::login(login.state());
        browser.store(&cookie, &(login, &next), browser.trim_logins(redirect(&url)))
    };
    begin.await.unwrap_or_else(|failure| sessions.refuse(&next, failure))
}

async fn from_provider(State(sessions): Sessions, browser: Browser, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let state = field(&query, "state");
    let cookie = UiCookie::login(&state);
    let pending = browser.read::<(PendingLogin, String)>(&cookie);
    let Some((login, next)) = pending.filter(|(login, _)| login.has_state(&state)) else {
        let message = "This sign-in has expired or began in another browser. Try again.";
        return sessions.refuse(HOME, (StatusCode::BAD_REQUEST, message.to_owned()));
    };
    let finish = async {
        let code = field(&query, "code");
        if code.is_empty() {
            let error = field(&query, "error");
            let details = field(&query, "error_description");
            let message = format!("The identity provider refused the sign-in: {error:.100} {details:.300}");
            return Err((StatusCode::UNAUTHORIZED, message));
        }
        let jwt = verifier(&sessions)?.finish_login(&login, &code).await.map_err(failure)?;
        start(&sessions, &browser, &jwt, SignInMethod::Provider, &next).await
    };
    browser.clear(&cookie, finish.await.unwrap_or_else(|failure| sessions.refuse(&next, failure)))
}

async fn sign_out(State(sessions): Sessions, browser: Browser) -> Response {
    let mut response = redirect("/ui/sign-in");
    if let Some(session) = sessions.session(&browser)
        && let Err(denial) = sessions.authenticator.sign_out(session.id).await
    {
        let message = format!("You are signed out here, but other nodes may accept a copy of the session: {denial}");
        response = sessions.refuse(HOME, (denial.status, message));
    }
    browser.clear(&UiCookie::session(), response)
}

async fn start(
    sessions: &UiSessions,
    browser: &Browser,
    token: &str,
    method: SignInMethod,
    next: &str,
) -> Result<Response, SignInFailure> {
    let from_provider = method == SignInMethod::Provider;
    let (identity, result) = match sessions.admit(Some(token)).await {
        Ok(None) => return Ok(redirect(next)),
        Ok(Some(identity)) => {
            tracing::info!(user = identity.name, role = %identity.role, "a user signed in to the UI");
            let id = sessions.authenticator.new_session_id(&identity);
            let jwt = sessions.authenticator.jwt_session(id, token, &identity, method);
            let token = if jwt.is_some() { String::new() } else { token.to_owned() };
            let session = UiSession { id, token, from_provider, jwt };
            (Some(identity), browser.store(&UiCookie::session(), &session, redirect(next)))
        }
        Err(failure) => (None, Err(failure)),
    };
    let (status, detail) = match &result {
        Ok(response) => (response.status().as_u16(), None),
        Err((status, message)) => (status.as_u16(), Some(message.as_str())),
    };
    let (method, path) = if from_provider { ("GET", CALLBACK) } else { ("POST", "/ui/sign-in") };
    let class = if identity.is_some() { AuditClass::Access } else { AuditClass::Anonymous };
    let identity = identity.as_deref();
    let address = browser.address;
    sessions.authenticator.record(&AuditEvent { class, identity, address, method, path, detail, status });
    if !sessions.authenticator.try_flush_audit().await
        && let Some(identity) = identity
    {
        tracing::warn!(method, path, status, by = identity.name, "the audit entry is not stored yet");
    }
    result
}

fn verifier(sessions: &UiSessions) -> Result<&JwtVerifier, SignInFailure> {
    let verifier = sessions.authenticator.jwt().filter(|verifier| verifier.login_host().is_some());
    verifier.ok_or_else(|| (StatusCode::NOT_FOUND, "This node has no `auth.jwt.client_id`.".to_owned()))
}

fn failure(error: JwtError) -> SignInFailure {
    match error {
        JwtError::Invalid(message) => (StatusCode::UNAUTHORIZED, message),
        JwtError::NoRole(message) => (StatusCode::FORBIDDEN, message),
        JwtError::Unavailable(message) => (StatusCode::BAD_GATEWAY, message),
    }
}

fn redirect(to: &str) -> Response {
    Redirect::to(to).into_response()
}

fn field(form: &str, name: &str) -> String {
    let found = form_urlencoded::parse(form.as_bytes()).find(|(key, _)| key == name);
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
}

fn next_page(form: &str) -> String {
    local_page(&field(form, "next")).to_owned()
}

/// Returns `address` if it is a page of the UI, or else the home page. A link must not send a user elsewhere after the
/// sign-in.
pub(super) fn local_page(address: &str) -> &str {
    let is_page = (address.starts_with("/ui/") || address.starts_with("/ui?")) && !address.starts_with("/ui/sign-");
    let is_plain = address.len() <= NEXT_BYTES_MAX && address.bytes().all(|byte| byte.is_ascii_graphic());
    if is_page && is_plain { address } else { HOME }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_page_outside_the_ui_becomes_the_home_page() {
        for address in ["", "//other.example/ui/", "https://other.example", "/uix", "/ui/\r\na: b", "/ui/sign-out"] {
            assert_eq!(local_page(address), HOME);
        }
        assert_eq!(next_page("next=%2Fui%2Finvocations%3Fq%3Da%2520b"), "/ui/invocations?q=a%20b");
    }
}
