//! Checks each request against the role of its route, and records it in the audit log.

mod causes;
mod job;
mod record;
mod redact;
mod rule;

use std::sync::Arc;

use abide_access::{Authenticator, Denial, bearer};
use abide_api::{Identity, JwtSession, Role};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

pub(super) use self::job::JobRecorder;
use self::record::RequestRecord;
use self::rule::AccessRule;
use super::{AdminError, BODY_BYTES_MAX};

/// The middleware around every route of the API. It adds the caller's `Arc<Identity>` to the request if tokens are
/// required.
pub(super) async fn check(State(access): State<Authenticator>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let rule = AccessRule::of(&head);
    let Some(role) = rule.role else { return next.run(Request::from_parts(head, body)).await };
    let mut record = RequestRecord::new(&access, &head, &rule);
    // Only the web UI sets this extension, on its requests within the process.
    let verified = match head.extensions.get::<JwtSession>() {
        Some(session) if rule.is_diagnosis() => access.resume_for_diagnosis(session).await,
        Some(session) => access.resume(session).await,
        None if rule.is_diagnosis() => access.authenticate_for_diagnosis(bearer(&head.headers)).await,
        None => access.authenticate(bearer(&head.headers)).await,
    };
    let identity = match verified {
        Ok(identity) => identity,
        Err(denial) => return refuse(record, denial).await,
    };
    head.extensions.remove::<Arc<Identity>>();
    if let Some(identity) = &identity {
        record.identify(identity);
        if !rule.allows_any_role()
            && let Err(message) = authorize(identity, role)
        {
            return refuse(record, Denial::not_permitted(message)).await;
        }
        head.extensions.insert(Arc::clone(identity));
    }
    // The listener receives a large body only when it is read here. It replaces this error with the exact cause.
    let Ok(body) = axum::body::to_bytes(body, BODY_BYTES_MAX).await else {
        let message = format!("the body is incomplete or exceeds {BODY_BYTES_MAX} bytes");
        return AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, abide_model::error::TOO_LARGE, message).into_response();
    };
    record.begin(&rule, &body).await;
    let method = head.method.clone();
    let uri = head.uri.clone();
    let response = next.run(Request::from_parts(head, body.into())).await;
    record.finish(response.status()).await;
    match identity {
        Some(identity) if rule.is_change() => {
            if !access.try_flush_audit().await {
                let path = abide_access::mask(uri.path());
                let status = response.status().as_u16();
                tracing::warn!(%method, path, status, by = identity.name, "the audit entry is not stored yet");
            }
            response
        }
        None if rule.is_change() => {
            access.flush_audit().await;
            response
        }
        Some(identity) if !identity.has_role(Role::Operate) && rule.may_quote_failures() => {
            let edit = |document: &mut _| {
                causes::conceal_all(document);
                if !identity.role.includes(Role::Read) {
                    redact::remove_payloads(document);
                }
            };
            redact::response(response, edit).await
        }
        _ => response,
    }
}

pub(crate) fn authorize(
    Identity { name, role, services, key_prefixes, .. }: &Identity,
    needed: Role,
) -> Result<(), String> {
    if !role.includes(needed) {
        return Err(format!("this request needs the role `{needed}`, but `{name}` has the role `{role}`"));
    }
    // A JWT can combine these limits with any role, and admin routes do not apply them.
    if !services.is_empty() || !key_prefixes.is_empty() {
        return Err(format!("`{name}` is limited to services or key prefixes, so it may use only the ingress"));
    }
    Ok(())
}

async fn refuse(record: RequestRecord<'_>, denial: Denial) -> Response {
    record.refuse(&denial).await;
    let mut response = AdminError::new(denial.status, denial.code, denial.message).into_response();
    if denial.status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"abide\""));
    }
    response
}
