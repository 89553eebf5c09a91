//! Measures a program's own routes by their method and pattern, so that no URL creates a series.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Instant;

use abide_engine::activity::Activity;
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

    fn of(&self, request: &Request) -> Arc<RouteMetrics> {
        let pattern = request.extensions().get::<MatchedPath>().filter(|_| METHODS.contains(request.method()));
        let Some(pattern) = pattern else { return Arc::clone(&self.other) };
        let route = format!("{} {}", request.method(), pattern.as_str());
        if let Some(known) = self.routes.read().unwrap_or_else(PoisonError::into_inner).get(&route) {
            return Arc::clone(known);
        }
        let mut routes = self.routes.write().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(routes.entry(route).or_insert_with_key(|route| Arc::new(RouteMetrics::new(route, &self.activity))))
    }
}

/// The middleware around each route. It turns a panic into a 500.
pub(super) async fn observe(State(signals): State<Arc<RouteSignals>>, request: Request, next: Next) -> Response {
    let begun = Instant::now();
    let route = signals.of(&request);
    let _in_flight = route.enter();
    // The panic hook has already reported a panic.
    let responded = AssertUnwindSafe(next.run(request)).catch_unwind().await;
    let mut response = responded.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response());
    if response.extensions().get::<Unmatched>().is_some() {
        return response;
    }

    let status = response.status();
    if status == StatusCode::SWITCHING_PROTOCOLS {
        response.extensions_mut().insert(OpenSocket(Arc::new(route.open_socket())));
    }
    let counted = if status == StatusCode::METHOD_NOT_ALLOWED { &signals.other } else { &route };
    counted.answered(status.as_u16(), begun.elapsed());
    response
}
