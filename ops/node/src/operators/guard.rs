//! Middleware that applies the origin policy and body limits to every admin request.

use std::net::IpAddr;
use std::sync::Arc;

use abide_admin::{AdminError, BODY_BYTES_MAX};
use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tracing::Instrument as _;

use super::BODIES_BYTES_MAX;
use crate::origin::{OriginError, OriginPolicy};
use crate::upload::{UploadTimeouts, Uploads, unencoded};
use abide_engine::config;
use abide_engine::metrics::{ListenerMetrics, Rejection, Rejections};

/// A request extension with the client's address.
#[derive(Clone, Copy)]
pub(super) struct ClientAddr(pub(super) IpAddr);

pub(super) struct AdminGuard {
    origins: OriginPolicy,
    uploads: Uploads,
    rejections: Arc<Rejections>,
    metrics: ListenerMetrics,
}

impl AdminGuard {
    pub(super) fn new(settings: &config::Admin, rejections: Arc<Rejections>, metrics: ListenerMetrics) -> Self {
        let uploads = Uploads::new(BODY_BYTES_MAX, BODIES_BYTES_MAX, UploadTimeouts::default());
        Self { origins: OriginPolicy::admin(settings), uploads, rejections, metrics }
    }
}

pub(super) async fn check(
    State(guard): State<Arc<AdminGuard>>,
    Extension(ClientAddr(client)): Extension<ClientAddr>,
    request: Request,
    next: Next,
) -> Response {
    let _in_flight = guard.metrics.enter();
    if let Err(foreign) = guard.origins.check(request.method(), request.uri(), request.headers()) {
        guard.rejections.count(match foreign {
            OriginError::Host { .. } => Rejection::Host,
            OriginError::Origin { .. } => Rejection::Origin,
        });
        return AdminError::forbidden(foreign).into_response();
    }
    let (head, body) = request.into_parts();
    match guard.uploads.read(client, body, false).await.and_then(|body| unencoded(&head.headers, body)) {
        Ok(body) => {
            // The span adds the client's address to every log line of the request.
            next.run(Request::from_parts(head, Body::from(body)))
                .instrument(tracing::info_span!("operator", %client))
                .await
        }
        Err(error) => {
            let (status, code, rejection) = error.class();
            if let Some(rejection) = rejection {
                guard.rejections.count(rejection);
            }
            AdminError::new(status, code, error.to_string()).into_response()
        }
    }
}
