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
use crate::origin::{Foreign, OriginPolicy};
use crate::upload::{Pace, Uploads, unencoded};
use abide_engine::config;
use abide_engine::metrics::{ListenerMetrics, Rejection, Rejections};

/// Where a request comes from; part of each one.
#[derive(Clone, Copy)]
pub(super) struct Client(pub(super) IpAddr);

/// The state of the layer in front of every path.
pub(super) struct Guard {
    origins: OriginPolicy,
    uploads: Uploads,
    rejections: Arc<Rejections>,
    door: ListenerMetrics,
}

impl Guard {
    pub(super) fn new(settings: &config::Admin, rejections: Arc<Rejections>, door: ListenerMetrics) -> Self {
        let uploads = Uploads::new(BODY_BYTES_MAX, BODIES_BYTES_MAX, Pace::default());
        Self { origins: OriginPolicy::admin(settings), uploads, rejections, door }
    }
}

/// The layer in front of every path.
pub(super) async fn check(
    State(guard): State<Arc<Guard>>,
    Extension(Client(client)): Extension<Client>,
    request: Request,
    next: Next,
) -> Response {
    let _in_flight = guard.door.enter();
    if let Err(foreign) = guard.origins.check(request.method(), request.uri(), request.headers()) {
        guard.rejections.count(match foreign {
            Foreign::Host { .. } => Rejection::Host,
            Foreign::Origin { .. } => Rejection::Origin,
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
