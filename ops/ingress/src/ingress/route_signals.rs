//! Measures a program's own routes by their method and pattern, so that no URL creates a series.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Instant;

use abide_engine::activity::{Activity, RejectedStatus};
use abide_engine::metrics::{InFlight, OTHER_ROUTE, RouteMetrics};
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use futures_util::FutureExt as _;
use http::{Method, StatusCode};

use super::router::Unmatched;

/// A client may invent any other method.
const METHODS: [Method; 7] =
    [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS];

/// An extension of a response 101, which counts its socket as open until it is dropped.
#[derive(Clone)]
pub(super) struct OpenSocket(pub(super) Arc<InFlight>);

pub(super) struct RouteSignals {
    activity: Activity,
    other: Arc<RouteMetrics>,
    routes: RwLock<HashMap<String, Arc<RouteMetrics>>>,
}

impl RouteSignals {
    pub(super) fn new(activity: &Activity) -> Self {
        let other = Arc::new(RouteMetrics::new(OTHER_ROUTE, activity));
        Self { activity: activity.clone(), other, routes: RwLock::default() }
    }

    fn known(&self, route: &str) -> Option<Arc<RouteMetrics>> {
        self.routes.read().unwrap_or_else(PoisonError::into_inner).get(route).cloned()
    }

    fn register(&self, route: String) -> Arc<RouteMetrics> {
        let mut routes = self.routes.write().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(routes.entry(route).or_insert_with_key(|route| Arc::new(RouteMetrics::new(route, &self.activity))))
    }
}

/// The route of a request. Only a response shows that the pattern has the request's method.
enum RouteOf {
    Known(Arc<RouteMetrics>),
    New(String),
}

/// A request without a response. If its future is dropped, it counts as abandoned, so that a route that hangs shows.
struct PendingRequest<'a> {
    signals: &'a RouteSignals,
    /// `None` once the request has its response.
    route: Option<RouteOf>,
    begun: Instant,
    _in_flight: InFlight,
}

impl<'a> PendingRequest<'a> {
    fn new(signals: &'a RouteSignals, request: &Request) -> Self {
        let pattern = request.extensions().get::<MatchedPath>().filter(|_| METHODS.contains(request.method()));
        let route = match pattern.map(|pattern| format!("{} {}", request.method(), pattern.as_str())) {
            Some(name) => signals.known(&name).map_or(RouteOf::New(name), RouteOf::Known),
            None => RouteOf::Known(Arc::clone(&signals.other)),
        };
        let in_flight = if let RouteOf::Known(known) = &route { known.enter() } else { signals.other.enter() };
        Self { signals, route: Some(route), begun: Instant::now(), _in_flight: in_flight }
    }

    /// Counts the request once, and returns the metrics of its route.
    fn finish(&mut self, status: u16) -> Option<Arc<RouteMetrics>> {
        let metrics = match self.route.take()? {
            _ if status == StatusCode::METHOD_NOT_ALLOWED => Arc::clone(&self.signals.other),
            RouteOf::Known(known) => known,
            RouteOf::New(name) => self.signals.register(name),
        };
        metrics.answered(status, self.begun.elapsed());
        Some(metrics)
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.finish(RejectedStatus::Abandoned.code());
    }
}

/// The middleware around each route. It turns a panic into a 500.
pub(super) async fn observe(State(signals): State<Arc<RouteSignals>>, request: Request, next: Next) -> Response {
    let mut pending = PendingRequest::new(&signals, &request);
    // The panic hook has already reported a panic.
    let responded = AssertUnwindSafe(next.run(request)).catch_unwind().await;
    let mut response = responded.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response());
    if response.extensions().get::<Unmatched>().is_some() {
        pending.route.take();
        return response;
    }

    let status = response.status();
    if let Some(route) = pending.finish(status.as_u16()).filter(|_| status == StatusCode::SWITCHING_PROTOCOLS) {
        response.extensions_mut().insert(OpenSocket(Arc::new(route.open_socket())));
    }
    response
}
