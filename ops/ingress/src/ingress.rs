//! The listener for client requests. It serves the paths of service protocol §4 over HTTP/1.1 and h2c on one port.
//!
//! This file holds the state of the listener and the work that all requests share. Browser requests from foreign
//! origins are refused first.
//!
//! | file | contents |
//! |---|---|
//! | `route` | the checks of every request, and the choice of its route |
//! | `invoke`, `batch`, `transaction`, `result`, `signal`, `index`, `health`, `query_token` | one function for each route |
//! | `watch`, `stream`, `subscriptions`, `live` | responses that stay open |
//! | `path`, `request`, `headers`, `target`, `body` | parse a request |
//! | `access`, `directory`, `visitor` | decide who may call a handler; clients see only public handlers and their invocations |
//! | `answer`, `error`, `trace` | build the response and its span |
//! | `refusal_log` | the warnings about refused origins |
//! | `router`, `route_signals` | a program's own routes on the same port, and their metrics |
//! | `verified` | the check of tokens for those routes |

mod access;
mod answer;
mod batch;
mod body;
mod directory;
mod error;
mod headers;
mod health;
mod index;
mod invoke;
mod live;
mod path;
mod query_token;
mod refusal_log;
mod request;
mod result;
mod retention;
mod route;
mod route_signals;
mod router;
mod signal;
mod stream;
mod subscriptions;
mod target;
mod trace;
mod transaction;
mod verified;
mod visitor;
mod watch;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use abide_access::Authenticator;
use abide_engine::config;
use abide_engine::engine::Engine;
use abide_engine::health::Health;
use abide_engine::metrics::{ListenerMetrics, Rejections};
use abide_engine::request::EngineError;
use abide_engine::shutdown::Stop;
use abide_host::port::Refusal;
use abide_host::request_log;
use abide_model::limits;
pub use axum::Router;
use axum::extract::ConnectInfo;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Version};
use http_body::Body;
use hyper::service::service_fn;
use tower_service::Service;

use self::answer::BufferedResponse;
use self::body::{RequestBody, UnreadBody};
use self::directory::DirectoryCache;
use self::error::IngressError;
pub use self::live::{LiveBody, LiveIngress};
use self::refusal_log::RefusalLog;
use self::route::Observation;
use self::router::{ListenerBody, ProgramRouter};
pub use self::router::{RouterContext, RouterFactory};
use self::trace::RequestSpan;
pub use self::verified::{TokenRefusal, VerifiedCaller};
use self::visitor::VisitorLimits;
use crate::listener::{ConnectionLimit, Drained, Listener, ListenerSettings, STALL_TIMEOUT};
use crate::origin::{OriginError, OriginPolicy};
use crate::shares::Shares;
use crate::upload::{UploadTimeouts, Uploads};

#[derive(Clone, Debug)]
pub struct IngressSettings {
    connections: ConnectionLimit,
    requests_max: u32,
    body_bytes_max: usize,
    pace: UploadTimeouts,
    idle_timeout: Duration,
    /// Whether handlers may receive credential headers.
    credentials: bool,
    origins: OriginPolicy,
    /// Requests per second of visitors.
    anonymous_rate: u32,
    /// The program's own routes.
    router: Option<Router>,
}

impl IngressSettings {
    pub fn new(config: &config::Ingress, addr: SocketAddr, connections: ConnectionLimit) -> Self {
        Self {
            connections,
            requests_max: config.requests_max,
            body_bytes_max: config.body_bytes_max.bytes(),
            pace: UploadTimeouts::default(),
            idle_timeout: config.idle_timeout,
            credentials: config.credentials,
            origins: OriginPolicy::ingress(config, addr),
            anonymous_rate: 0,
            router: None,
        }
    }

    pub fn with_anonymous_rate(self, anonymous_rate: u32) -> Self {
        Self { anonymous_rate, ..self }
    }

    pub fn with_router(self, router: Option<Router>) -> Self {
        Self { router, ..self }
    }
}

/// The ingress of a running node. Clones share their limits and metrics.
///
/// This `tower::Service` serves the same paths as the node's own port, so a web application can mount it behind its
/// middleware. Limits per client use axum's `ConnectInfo`. Requests without it count as one client. With
/// `auth.required`, it checks tokens as the node's own port does. Its responses have complete bodies, so mount
/// [`Ingress::live`] to serve watches too.
#[derive(Clone)]
pub struct Ingress(Arc<IngressState>);

impl Ingress {
    /// Creates the ingress and registers its counters, so that a ready node always exports them. Install the metrics
    /// recorder ([`abide_engine::metrics::recorder`]) first.
    #[doc(hidden)]
    pub fn new(engine: Engine, authenticator: Authenticator, settings: &IngressSettings, health: Health) -> Self {
        let state = IngressState::new(engine, authenticator, settings, health);
        let indexes = state.engine.indexes().declared();
        let has_requirements =
            state.directories.now().has_requirements || indexes.iter().any(|index| index.require.is_some());
        let has_authorize =
            state.directories.now().has_authorize || indexes.iter().any(|index| index.authorize.is_some());
        if has_requirements && !state.authenticator.is_required() {
            tracing::warn!(
                target: "abide_node::ingress",
                "indexes and handlers with `require` refuse all requests on the ingress until `auth.required` is set"
            );
        }
        if has_authorize && !state.authenticator.is_required() {
            tracing::warn!(
                target: "abide_node::ingress",
                "`authorize` functions see no caller on the ingress until `auth.required` is set"
            );
        }
        Self(Arc::new(state))
    }

    /// Serves requests until `stop` is requested. Requests in flight then get up to `drain` to finish.
    #[doc(hidden)]
    pub fn serve(
        &self,
        listener: Listener,
        settings: IngressSettings,
        stop: Stop,
        drain: Duration,
    ) -> BoxFuture<'static, Drained> {
        Box::pin(Arc::clone(&self.0).serve(listener, settings, stop, drain))
    }

    /// Returns whether no request is in flight, including those that a web application has passed on.
    #[doc(hidden)]
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.0.request_slots.is_unused()
    }

    /// Answers a request that a web application has passed on.
    fn answer_mounted<B>(&self, request: Request<B>) -> impl Future<Output = BufferedResponse> + Send + use<B>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::fmt::Display,
    {
        let client = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|ConnectInfo(client)| client.ip());
        let client = client.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let state = Arc::clone(&self.0);
        async move { state.answer(client, request).await }
    }
}

impl<B> Service<Request<B>> for Ingress
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: std::fmt::Display,
{
    type Response = BufferedResponse;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<BufferedResponse, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        request.extensions_mut().insert(live::BufferedOnly);
        let answer = self.answer_mounted(request);
        Box::pin(async move { Ok(answer.await) })
    }
}

/// Memory budget in bytes for bodies that arrive in several chunks.
const BODIES_BYTES_MAX: usize = 64 << 20;

const _: () = assert!(BODIES_BYTES_MAX >= 2 * limits::BODY_BYTES_MAX);

struct IngressState {
    engine: Engine,
    authenticator: Authenticator,
    directories: DirectoryCache,
    uploads: Uploads,
    request_slots: Arc<Shares>,
    watcher_slots: Arc<Shares>,
    /// The open responses by address. The callers behind a proxy together must leave it connections for calls.
    open_responses: Arc<Shares>,
    /// The bytes of large events that their clients have not read yet.
    unsent_events: Arc<Shares>,
    visitors: Option<VisitorLimits>,
    /// Ends the open responses once the listener closes.
    stopping: Stop,
    origins: OriginPolicy,
    refusal_log: RefusalLog,
    /// Whether handlers may receive credential headers.
    credentials: bool,
    metrics: ListenerMetrics,
    rejections: Arc<Rejections>,
    health: Health,
}

impl IngressState {
    fn new(engine: Engine, authenticator: Authenticator, settings: &IngressSettings, health: Health) -> Self {
        // Watchers hold their connections, so calls keep a share of their own.
        let watchers_max = settings.connections.open - settings.connections.open / 4;
        Self {
            visitors: VisitorLimits::new(&engine, settings.anonymous_rate, watchers_max),
            directories: DirectoryCache::new(engine.registry().clone(), engine.driver().activity().clone()),
            engine,
            uploads: Uploads::new(settings.body_bytes_max, BODIES_BYTES_MAX, settings.pace),
            request_slots: Shares::new(settings.requests_max as usize),
            watcher_slots: Shares::new(watchers_max),
            // One address gets three quarters of this amount, which is seven eighths of the watchers.
            open_responses: Shares::new(watchers_max.saturating_add(watchers_max / 6)),
            unsent_events: Shares::new(live::UNSENT_BYTES_MAX),
            stopping: Stop::default(),
            origins: settings.origins.clone(),
            refusal_log: RefusalLog::default(),
            authenticator,
            credentials: settings.credentials,
            metrics: ListenerMetrics::new("ingress"),
            rejections: Arc::new(Rejections::new("ingress")),
            health,
        }
    }

    async fn serve(
        self: Arc<Self>,
        listener: Listener,
        settings: IngressSettings,
        stop: Stop,
        drain: Duration,
    ) -> Drained {
        let connections = ListenerSettings {
            limit: settings.connections,
            stall_timeout: STALL_TIMEOUT,
            idle_timeout: settings.idle_timeout,
            open: self.metrics.connections.clone(),
            rejections: Arc::clone(&self.rejections),
        };
        let stopped = stop.clone();
        let stopping = self.stopping.clone();
        let end_responses = async move {
            stopped.requested().await;
            stopping.request();
        };
        let router =
            settings.router.map(|router| Arc::new(ProgramRouter::new(router, self.engine.driver().activity())));
        let service = move |client: IpAddr| {
            let state = Arc::clone(&self);
            let router = router.clone();
            service_fn(move |request: Request<crate::listener::RequestBody>| {
                let state = Arc::clone(&state);
                // Boxed, because hyper keeps room for the future as long as the connection is open.
                match &router {
                    Some(router) if !state.owns_path(request.uri().path()) => {
                        Arc::clone(router).answer(state, client, request).map(Ok::<_, Infallible>).boxed()
                    }
                    _ => async move {
                        let answer = state.answer(client, request).await;
                        Ok::<_, Infallible>(live::with_events(answer).map(ListenerBody::Left))
                    }
                    .boxed(),
                }
            })
        };
        tokio::join!(listener.serve(service, connections, stop, drain), end_responses).0
    }

    /// Applies [`OriginPolicy::check`], and logs a new refusal.
    fn check_origin(&self, head: &Parts) -> Result<Option<HeaderValue>, OriginError> {
        self.origins.check(&head.method, &head.uri, &head.headers).inspect_err(|error| self.refusal_log.report(error))
    }

    async fn answer(self: &Arc<Self>, client: IpAddr, request: Request<impl RequestBody>) -> BufferedResponse {
        let begun = Instant::now();
        let _in_flight = self.metrics.enter();
        let (head, body) = request.into_parts();
        // A waiting HTTP/2 body would block the other streams of its connection.
        let upload = UnreadBody { client, body, waits: head.version < Version::HTTP_2 };
        let directory = self.directories.now();
        let mut observed = Observation { metrics: &directory.unknown, span: RequestSpan::default() };
        let mut slot = self.request_slots.reservation(client);
        let (allowed_origin, answered) = match self.check_origin(&head) {
            Err(foreign) => (None, Err(foreign.into())),
            Ok(allowed_origin) if !slot.grow(1) => (allowed_origin, Err(IngressError::TooMany)),
            Ok(allowed_origin) => {
                // Pinned here, because `select!` would copy this large future.
                let routed = pin!(self.route(&directory, &head, upload, &mut observed));
                let removed = pin!(self.health.removed());
                let answered = tokio::select! {
                    biased;
                    answered = routed => answered,
                    // A removed node never receives the outcome.
                    () = removed => Err(EngineError::Refused(Refusal::OutcomeUnknown).into()),
                };
                (allowed_origin, answered)
            }
        };
        let mut answer = match answered {
            Ok(answer) => answer,
            Err(error) => {
                // Boxed, so that the future of every other request stays small.
                let error = Box::pin(error.during_deploy(&self.engine, &self.directories)).await;
                if let Some(rejection) = error.class().rejection {
                    self.rejections.count(rejection);
                }
                let answer = answer::error(&error);
                observed.reject(&directory, self.engine.driver().activity(), &head, answer.status(), &error);
                answer
            }
        };
        observed.metrics.answered(answer.status().as_u16(), begun.elapsed());
        if request_log::may_be_enabled() {
            let invocation = answer.headers().get("x-restate-id").and_then(|id| id.to_str().ok());
            request_log::log_response(invocation, answer.status().as_u16());
        }
        observed.span.end(&mut answer);
        answer::restrict_use(&mut answer, allowed_origin.is_some());
        answer::allow_origin(&mut answer, allowed_origin);
        if head.method == Method::HEAD {
            answer::strip_body(&mut answer);
        }
        answer
    }
}

#[cfg(test)]
mod tests;
