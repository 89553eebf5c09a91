//! Middleware that applies the origin policy and body limits to every admin request.

use std::sync::Arc;

use abide_admin::{AdminError, BODY_BYTES_MAX};
use abide_api::ClientAddr;
use abide_ingress::origin::{OriginError, OriginPolicy};
use abide_ingress::upload::{UploadError, UploadTimeouts, Uploads, unencoded};
use axum::Extension;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::sync::oneshot;
use tracing::Instrument as _;

use super::BODIES_BYTES_MAX;
use super::deferred::DeferredBody;
use abide_engine::config;
use abide_engine::metrics::{ListenerMetrics, Rejection, Rejections};

/// Size of the largest body that is received before the token is checked.
const EAGER_BYTES_MAX: u64 = 16 << 10;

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

    fn refuse(&self, error: &UploadError) -> Response {
        let (status, code, rejection) = error.class();
        if let Some(rejection) = rejection {
            self.rejections.count(rejection);
        }
        AdminError::new(status, code, error.to_string()).into_response()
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
    let is_small = body.size_hint().upper().is_some_and(|bytes| bytes <= EAGER_BYTES_MAX);
    let reader = Arc::clone(&guard);
    let headers = head.headers.clone();
    let receive =
        async move { reader.uploads.read(client, body, false).await.and_then(|body| unencoded(&headers, body)) };
    let (report, mut failure) = oneshot::channel();
    let body = if is_small {
        match receive.await {
            Ok(body) => Body::from(body),
            Err(error) => return guard.refuse(&error),
        }
    } else {
        Body::new(DeferredBody::new(async move {
            receive.await.map_err(|error| {
                let message = error.to_string();
                let _ = report.send(error);
                message
            })
        }))
    };
    // The span adds the client's address to every log line of the request.
    let response = next.run(Request::from_parts(head, body)).instrument(tracing::info_span!("operator", %client)).await;
    failure.try_recv().map_or(response, |error| guard.refuse(&error))
}
