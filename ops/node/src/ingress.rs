//! The listener for client requests. It serves the paths of service protocol §4 over HTTP/1.1 and h2c on one port.
//!
//! Browser requests from foreign origins are refused first. The other checks run cheapest first: head size, credential, path,
//! method, permissions and quotas ([`access`]), content type.
//!
//! Only then does the ingress read the body and call the engine. [`path`], [`request`] and [`headers`] parse the request; [`answer`] and
//! [`error`] build the response.
//!
//! Clients can call only public handlers ([`directory`]) and see only their invocations.

mod access;
mod answer;
mod directory;
mod error;
mod headers;
mod live;
mod path;
mod request;
mod stream;
mod target;
mod trace;
mod watch;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use abide_access::Authenticator;
use abide_api::Time;
use abide_host::port::{Completion, Refusal};
use abide_model::command::Outcome;
use abide_model::effect::Answer as Verdict;
use abide_model::id::{AwakeableId, InvocationId, Millis};
use abide_model::limits;
use abide_model::protocol::{Failure, SignalResult, Value, Void};
use axum::extract::ConnectInfo;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, Request, StatusCode, Version, header};
use http_body::Body;
use hyper::service::service_fn;
use serde::de::IgnoredAny;
use serde_json::json;
use tower_service::Service;

use self::access::IngressCaller;
use self::answer::BufferedResponse;
use self::directory::{DirectoryCache, HandlerDirectory, PublicHandler};
use self::error::IngressError;
pub use self::live::{LiveBody, LiveIngress};
use self::path::{IngressRoute, PathError, ResultMode, ResultTarget};
use self::trace::RequestSpan;
use self::watch::ResponseMode;
use crate::listener::{Drained, Listener, ListenerSettings, STALL_TIMEOUT};
use crate::open_files::ConnectionLimit;
use crate::origin::{self, OriginPolicy};
use crate::shares::Shares;
use crate::upload::{UploadTimeouts, Uploads, unencoded};
use abide_engine::config;
use abide_engine::delay;
use abide_engine::engine::Engine;
use abide_engine::health::{Health, Phase};
use abide_engine::metrics::{HandlerMetrics, ListenerMetrics, Rejections};
use abide_engine::request::{EngineError, InvokeRequest};
use abide_engine::shutdown::Stop;

#[derive(Clone, Debug)]
pub(crate) struct IngressSettings {
    connections: ConnectionLimit,
    requests_max: u32,
    body_bytes_max: usize,
    pace: UploadTimeouts,
    idle_timeout: Duration,
    /// Whether handlers may receive credential headers.
    credentials: bool,
    origins: OriginPolicy,
    is_loopback: bool,
}

impl IngressSettings {
    pub(crate) fn new(config: &config::Ingress, addr: SocketAddr, connections: ConnectionLimit) -> Self {
        Self {
            connections,
            requests_max: config.requests_max,
            body_bytes_max: config.body_bytes_max.bytes(),
            pace: UploadTimeouts::default(),
            idle_timeout: config.idle_timeout,
            credentials: config.credentials,
            origins: OriginPolicy::ingress(config, addr),
            is_loopback: addr.ip().to_canonical().is_loopback(),
        }
    }
}

/// The ingress of a running node. Clones share their limits and metrics.
///
/// This `tower::Service` serves the same paths as the node's own port, so a web application can mount it behind its middleware. Limits per
/// client use axum's `ConnectInfo`. Requests without it count as one client. With `auth.required`, it checks tokens as the
/// node's own port does. Its responses have complete bodies, so mount [`Ingress::live`] to serve watches too.
#[derive(Clone)]
pub struct Ingress(Arc<IngressState>);

impl Ingress {
    /// Creates the ingress and registers its counters, so that a ready node always exports them. Install the metrics recorder
    /// ([`abide_engine::metrics::recorder`]) first.
    pub(crate) fn new(
        engine: Engine,
        authenticator: Authenticator,
        settings: &IngressSettings,
        health: Health,
    ) -> Self {
        let state = IngressState::new(engine, authenticator, settings, health);
        if state.directories.now().has_requirements && !state.authenticator.is_required() {
            let effect = if state.is_loopback { "accept" } else { "refuse" };
            tracing::warn!("handlers with `require` {effect} all requests until `auth.required` is set");
        }
        Self(Arc::new(state))
    }

    /// Serves requests until `stop` is requested. Requests in flight then get up to `drain` to finish.
    pub(crate) fn serve(
        &self,
        listener: Listener,
        settings: IngressSettings,
        stop: Stop,
        drain: Duration,
    ) -> impl Future<Output = Drained> + Send + 'static {
        Arc::clone(&self.0).serve(listener, settings, stop, drain)
    }

    /// Answers a request that a web application has passed on.
    fn answer_mounted<B>(&self, mut request: Request<B>) -> impl Future<Output = BufferedResponse> + Send + use<B>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::fmt::Display,
    {
        let client = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|ConnectInfo(client)| client.ip());
        if !client.is_some_and(|client| client.to_canonical().is_loopback()) {
            request.extensions_mut().insert(access::RemoteClient);
        }
        let (client, state) = (client.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)), Arc::clone(&self.0));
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

/// The failure code for a second run of a workflow.
const ALREADY_INVOKED: u32 = 409;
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
    /// Ends the open responses once the listener closes.
    stopping: Stop,
    origins: OriginPolicy,
    is_loopback: bool,
    /// Whether handlers may receive credential headers.
    credentials: bool,
    metrics: ListenerMetrics,
    rejections: Arc<Rejections>,
    health: Health,
}

impl IngressState {
    fn new(engine: Engine, authenticator: Authenticator, settings: &IngressSettings, health: Health) -> Self {
        Self {
            directories: DirectoryCache::new(engine.registry().clone(), engine.driver().activity().clone()),
            engine,
            uploads: Uploads::new(settings.body_bytes_max, BODIES_BYTES_MAX, settings.pace),
            request_slots: Shares::new(settings.requests_max as usize),
            // Watchers hold their connections, so calls keep a share of their own.
            watcher_slots: Shares::new(settings.connections.open - settings.connections.open / 4),
            stopping: Stop::default(),
            origins: settings.origins.clone(),
            is_loopback: settings.is_loopback,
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
        let (stopped, stopping) = (stop.clone(), self.stopping.clone());
        let end_responses = async move {
            stopped.requested().await;
            stopping.request();
        };
        let service = move |client: IpAddr| {
            let state = Arc::clone(&self);
            service_fn(move |request| {
                let state = Arc::clone(&state);
                // hyper keeps room for this future as long as the connection is open.
                Box::pin(async move { Ok::<_, Infallible>(live::with_events(state.answer(client, request).await)) })
            })
        };
        tokio::join!(listener.serve(service, connections, stop, drain), end_responses).0
    }

    async fn answer<B>(&self, client: IpAddr, request: Request<B>) -> BufferedResponse
    where
        B: Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let begun = Instant::now();
        let _in_flight = self.metrics.enter();
        let (head, body) = request.into_parts();
        // A waiting HTTP/2 body would block the other streams of its connection.
        let upload = UnreadBody { client, body, waits: head.version < Version::HTTP_2 };
        let directory = self.directories.now();
        let mut counted = &directory.unknown;
        let mut span = RequestSpan::default();
        let mut slot = self.request_slots.reservation(client);
        let (reader, answered) = match self.origins.check(&head.method, &head.uri, &head.headers) {
            Err(foreign) => (None, Err(foreign.into())),
            Ok(reader) if !slot.grow(1) => (reader, Err(IngressError::TooMany)),
            Ok(reader) => tokio::select! {
                biased;
                answered = self.route(&directory, &head, upload, &mut counted, &mut span) => (reader, answered),
                // A removed node never receives the outcome.
                () = self.health.removed() => (reader, Err(EngineError::Refused(Refusal::OutcomeUnknown).into())),
            },
        };
        let mut answer = match answered {
            Ok(answer) => answer,
            Err(error) => {
                // Boxed, so that the future of every other request stays small.
                let error = Box::pin(error.during_deploy(&self.engine, &self.directories)).await;
                if let Some(rejection) = error.class().rejection {
                    self.rejections.count(rejection);
                }
                answer::error(&error)
            }
        };
        counted.answered(answer.status().as_u16(), begun.elapsed());
        span.end(&mut answer);
        answer::allow_origin(&mut answer, reader);
        if head.method == Method::HEAD {
            answer::strip_body(&mut answer);
        }
        answer
    }

    /// Routes and executes a request. Sets `counted` to the request's metrics target as soon as that is known.
    async fn route<'a, B>(
        &self,
        directory: &'a HandlerDirectory,
        head: &Parts,
        body: UnreadBody<B>,
        counted: &mut &'a HandlerMetrics,
        span: &mut RequestSpan,
    ) -> Result<BufferedResponse, IngressError>
    where
        B: Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        request::check_head(head)?;
        if head.method == Method::OPTIONS {
            return Ok(answer::preflight(head.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS)));
        }
        let route = path::parse(head.uri.path(), |service| directory.kind(service));
        // Authenticate before reporting a bad path, because that error reveals which services exist.
        let caller = match route {
            Ok(IngressRoute::Health | IngressRoute::Ready) => IngressCaller::Anonymous,
            _ => self.authenticate(head).await?,
        };
        self.count_request(&caller)?;
        if let Err(PathError::UnknownService(service)) = &route {
            caller.check_service(service)?;
        }
        let route = route?;
        if self.health.phase() == Phase::Removed {
            return Err(IngressError::NotReady(Phase::Removed));
        }
        match route {
            IngressRoute::Invoke { scope, mut service, key, mut handler, send } => {
                directory.use_stored_names(&mut service, Some(&mut handler));
                let scoped_key = scope.zip(key.as_deref()).map(|(scope, key)| scope.qualify(key));
                caller.check_target(&service, scoped_key.as_deref().or(key.as_deref()))?;
                let found = directory.get(&service).and_then(|service| service.handler(&handler));
                let Some(found) = found else {
                    let (service, handler) = (service.into_owned(), handler.into_owned());
                    if directory.is_private(&service, &handler) {
                        return Err(IngressError::Private { service, handler });
                    }
                    return Err(IngressError::UnknownHandler { service, handler });
                };
                *counted = &found.metrics;
                caller.check_requirement(found.requirement.as_ref())?;
                allow_invocation(head, found, send)?;
                let (client, mode) = (body.client, ResponseMode::of(head, found, send));
                request::check_key(key.as_deref())?;
                let idempotency_key = request::idempotency_key(&head.headers)?;
                self.check_quotas(&caller, &service, send || idempotency_key.is_some() || !found.is_shared)?;
                headers::warn_of_ignored_priority(head, found, &service, &handler);
                // The body is read last, so that an invalid head is refused first.
                let mut invoke = InvokeRequest {
                    service: service.into_owned(),
                    handler: handler.into_owned(),
                    key: key.map(|key| key.into_owned()),
                    idempotency_key,
                    execute_at: self.start(head.uri.query().unwrap_or_default(), send)?,
                    headers: headers::for_handler(head, found, self.credentials, caller.identity()),
                    input: self.input(found, head, body).await?,
                };
                if let Some(scope) = scope {
                    scope.qualify_request(invoke.key.as_mut(), invoke.idempotency_key.as_mut());
                    invoke.headers.push(scope.header());
                }
                // Boxed, so that the future of every other request stays small.
                match mode {
                    ResponseMode::Watch => {
                        Box::pin(self.watch(self.live_client(client, head, &caller)?, head, invoke)).await
                    }
                    ResponseMode::Stream => Box::pin(self.read_stream((client, &caller), head, invoke)).await,
                    ResponseMode::Single => {
                        span.begin(&self.engine, &head.method, &mut invoke, send);
                        if send { self.send(invoke).await } else { self.call(invoke, found).await }
                    }
                }
            }
            IngressRoute::Result { of, wait } => {
                *counted = &directory.results;
                allow(head, &[Method::GET], "GET")?;
                self.result(directory, &caller, &of, wait).await
            }
            IngressRoute::ResultByBody { wait } => {
                *counted = &directory.results;
                allow(head, &[Method::POST], "POST")?;
                self.result(directory, &caller, &target::read(&request::json(self.read(head, body).await?)?)?, wait)
                    .await
            }
            IngressRoute::Lookup => {
                *counted = &directory.lookups;
                allow(head, &[Method::POST], "POST")?;
                let (id, _) =
                    caller.resolve(&target::read(&request::json(self.read(head, body).await?)?)?, directory)?;
                Ok(answer::json(StatusCode::OK, json!({ "invocationId": id.to_string() }).to_string()))
            }
            IngressRoute::Awakeable { id, resolve } => {
                *counted = &directory.awakeables;
                allow(head, &[Method::POST], "POST")?;
                self.awakeable(directory, &caller, &id, resolve, head, body).await
            }
            IngressRoute::Signal { id, name } => {
                *counted = &directory.signals;
                allow(head, &[Method::POST], "POST")?;
                self.signal(directory, &caller, &id, name.into_owned(), head, body).await
            }
            IngressRoute::Health => {
                *counted = &directory.health_checks;
                allow(head, &[Method::GET, Method::HEAD], "GET, HEAD")?;
                match self.health.phase() {
                    Phase::Ready => Ok(self.list_services(directory, head).await),
                    phase => Err(IngressError::NotReady(phase)),
                }
            }
            IngressRoute::Ready => {
                *counted = &directory.health_checks;
                allow(head, &[Method::GET, Method::HEAD], "GET, HEAD")?;
                match self.health.phase() {
                    Phase::Ready => {
                        self.engine
                            .cluster()
                            .check_ready(self.engine.partitions())
                            .map_err(IngressError::Unavailable)?;
                        Ok(answer::empty(StatusCode::OK))
                    }
                    phase => Err(IngressError::NotReady(phase)),
                }
            }
        }
    }

    /// Answers a health check. It needs no token, but lists only the services that the sender may call.
    async fn list_services(&self, directory: &HandlerDirectory, head: &Parts) -> BufferedResponse {
        let caller = self.authenticate_health_check(head).await;
        let is_visible = |name: &&String| caller.as_ref().is_some_and(|caller| caller.check_service(name).is_ok());
        let names: Vec<_> = directory.public_services.iter().filter(is_visible).collect();
        answer::json(StatusCode::OK, json!({ "services": names }).to_string())
    }

    /// Reads the body and checks it against the handler's input type.
    async fn input<B>(&self, handler: &PublicHandler, head: &Parts, body: UnreadBody<B>) -> Result<Bytes, IngressError>
    where
        B: Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let Some(takes) = &handler.takes else { return self.read_json(head, body).await };
        let input = if takes.content_type.as_deref() == Some("application/json") {
            // Other character sets are passed on, because some SDKs read them.
            let input = self.read(head, body).await?;
            request::json(input.clone()).unwrap_or(input)
        } else {
            // A handler that takes raw bytes can decompress them itself.
            self.uploads.read(body.client, body.body, body.waits).await?
        };
        request::check_media(&head.headers, &input, takes)?;
        Ok(input)
    }

    async fn read_json<B>(&self, head: &Parts, body: UnreadBody<B>) -> Result<Bytes, IngressError>
    where
        B: Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let content_type = request::check_content_type(&head.headers)?;
        let json = request::json(self.read(head, body).await?)?;
        content_type.check(&json)?;
        Ok(json)
    }

    async fn read<B>(&self, head: &Parts, upload: UnreadBody<B>) -> Result<Bytes, IngressError>
    where
        B: Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        Ok(unencoded(&head.headers, self.uploads.read(upload.client, upload.body, upload.waits).await?)?)
    }

    /// Returns the start time that `query` requests, or `None` for an immediate start.
    fn start(&self, query: &str, send: bool) -> Result<Option<Millis>, IngressError> {
        // Calls take no start time, and webhooks append short names that resemble `at`.
        let known: &[&str] = if send { &["delay", "at"] } else { &["delay"] };
        delay::check_spelling(query, known).map_err(IngressError::BadDelay)?;
        let (delay, at) = (delay::parameter(query, "delay"), delay::parameter(query, "at"));
        if !send && (delay.is_some() || at.is_some()) {
            return Err(IngressError::DelayOnCall);
        }
        let now = self.engine.clock();
        let at = match (delay, at) {
            (Some(_), Some(_)) => return Err(IngressError::DelayAndTime),
            (Some(delay), None) => now.plus(delay::ms(delay::parse(&delay).map_err(IngressError::BadDelay)?)),
            (None, Some(at)) => delay::parse_time(&at, now).map_err(IngressError::BadDelay)?,
            (None, None) => now,
        };
        Ok((at > now).then_some(at))
    }

    async fn call(&self, invoke: InvokeRequest, handler: &PublicHandler) -> Result<BufferedResponse, IngressError> {
        let begun = Instant::now();
        let (invocation, result) = self.engine.call(invoke)?;
        match result.await.unwrap_or(Err(Refusal::OutcomeUnknown)) {
            Ok(completion) => {
                // An answer from a stored result is not another execution.
                if let Some(recent) = handler.recent.as_ref().filter(|_| completion.expires_at.is_none()) {
                    recent.answered(begun.elapsed());
                }
                Ok(answer::completion(completion, handler.output_type.as_ref()))
            }
            // Report a repeated run as the invocation's own failure, because clients retry errors of the ingress.
            Err(Refusal::Invalid(failure)) if handler.run && failure.code == ALREADY_INVOKED => {
                let outcome = Outcome::failure(failure);
                Ok(answer::completion(Completion { invocation, outcome, expires_at: None }, None))
            }
            Err(refusal) => Err(IngressError::Refused { refusal, invocation }),
        }
    }

    async fn send(&self, invoke: InvokeRequest) -> Result<BufferedResponse, IngressError> {
        let accepted = self.engine.send(invoke).await?;
        let mut body = json!({
            "invocationId": accepted.invocation.to_string(),
            "status": if accepted.known { "PreviouslyAccepted" } else { "Accepted" },
        });
        if let Some(at) = accepted.execute_at {
            body["executionTime"] = Time(at).to_string().into();
        }
        Ok(answer::with_id(answer::json(StatusCode::ACCEPTED, body.to_string()), accepted.invocation))
    }

    async fn result(
        &self,
        directory: &HandlerDirectory,
        caller: &IngressCaller,
        of: &ResultTarget<'_>,
        wait: ResultMode,
    ) -> Result<BufferedResponse, IngressError> {
        use abide_engine::request::EngineError::NotFound;
        let (id, named) = caller.resolve(of, directory)?;
        // A handler given by name is public, or its name would not have resolved to an id.
        let handler = if named.is_some() { named } else { self.public_handler(directory, caller, id).await? };
        let Some(handler) = handler else {
            return match wait {
                ResultMode::Attach => Ok(answer::with_id(answer::error(&IngressError::AttachNotFound), id)),
                ResultMode::Output => Err(IngressError::InvocationNotFound),
            };
        };
        match wait {
            ResultMode::Attach => match self.engine.attach(id).await {
                Ok(completion) => Ok(answer::completion(completion, handler.output_type.as_ref())),
                // Restate's clients expect this error to appear to come from the invocation.
                Err(NotFound(id)) => Ok(answer::with_id(answer::error(&IngressError::AttachNotFound), id)),
                Err(error) => Err(error.into()),
            },
            ResultMode::Output => match self.engine.output(id).await {
                Ok(Some(completion)) => Ok(answer::completion(completion, handler.output_type.as_ref())),
                Ok(None) => Err(IngressError::NotCompleted),
                Err(NotFound(_)) => Err(IngressError::InvocationNotFound),
                Err(error) => Err(error.into()),
            },
        }
    }

    /// Completes an awakeable, even one of a private handler. As in Restate, an unknown or finished awakeable is not an error.
    async fn awakeable<B>(
        &self,
        directory: &HandlerDirectory,
        caller: &IngressCaller,
        id: &str,
        resolve: bool,
        head: &Parts,
        body: UnreadBody<B>,
    ) -> Result<BufferedResponse, IngressError>
    where
        B: Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let id: AwakeableId = id.parse().map_err(|error| IngressError::AwakeableId(format!("{error}")))?;
        if id.signal < AwakeableId::FIRST_SIGNAL {
            // Lower numbers are built-in signals: 1 would cancel the invocation.
            return Err(IngressError::AwakeableId(format!("signal {} is reserved", id.signal)));
        }
        let may_exist = self.authorize_awakeable(directory, caller, id.invocation).await?;
        let content = self.read(head, body).await?;
        let result = if resolve {
            SignalResult::Value(Value { content })
        } else {
            let reason = std::str::from_utf8(&content).map_err(|_| IngressError::ReasonEncoding)?;
            SignalResult::Failure(Failure::new(500, reason))
        };
        if !may_exist {
            return Ok(answer::empty(StatusCode::ACCEPTED));
        }
        match self.engine.complete_awakeable(id, result).await? {
            Verdict::Done
            | Verdict::Appended
            | Verdict::Created(_)
            | Verdict::Node(_)
            | Verdict::NotFound
            | Verdict::AlreadyCompleted => Ok(answer::empty(StatusCode::ACCEPTED)),
            Verdict::Refused(failure) => {
                let refusal = Refusal::Invalid(failure);
                Err(IngressError::Refused { refusal, invocation: id.invocation })
            }
        }
    }

    /// Sends a named signal. Unlike an awakeable, a signal names its invocation, so the caller gets an error if that does not exist.
    async fn signal<B>(
        &self,
        directory: &HandlerDirectory,
        caller: &IngressCaller,
        id: &str,
        name: String,
        head: &Parts,
        body: UnreadBody<B>,
    ) -> Result<BufferedResponse, IngressError>
    where
        B: Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let id: InvocationId = id.parse().map_err(|error| IngressError::InvocationId(format!("{error}")))?;
        if name.len() > limits::NAME_BYTES_MAX {
            return Err(IngressError::SignalName);
        }
        let handler = self.public_handler(directory, caller, id).await?;
        let content = self.read_json(head, body).await?;
        let result = if content.is_empty() {
            SignalResult::Void(Void {})
        } else {
            serde_json::from_slice::<IgnoredAny>(&content)
                .map_err(|error| IngressError::SignalBody(error.to_string()))?;
            SignalResult::Value(Value { content })
        };
        if handler.is_none() {
            return Err(IngressError::InvocationNotFound);
        }
        match self.engine.signal(id, name, result).await? {
            Verdict::Done | Verdict::Appended | Verdict::Created(_) | Verdict::Node(_) => {
                Ok(answer::empty(StatusCode::ACCEPTED))
            }
            Verdict::NotFound => Err(IngressError::InvocationNotFound),
            Verdict::AlreadyCompleted => Err(IngressError::AlreadyCompleted),
            Verdict::Refused(failure) => {
                Err(IngressError::Refused { refusal: Refusal::Invalid(failure), invocation: id })
            }
        }
    }
}

/// An unread request body.
struct UnreadBody<B> {
    client: IpAddr,
    body: B,
    /// Whether the body may wait for memory.
    waits: bool,
}

fn allow_invocation(head: &Parts, handler: &PublicHandler, send: bool) -> Result<(), IngressError> {
    if handler.is_stream && !send {
        allow(head, &[Method::GET, Method::HEAD, Method::POST], "GET, HEAD, POST")
    } else if handler.reads && !send || handler.is_deployed && !origin::may_be_cross_site(&head.headers) {
        allow(head, &[Method::GET, Method::POST], "GET, POST")
    } else {
        // Clients, especially browsers, assume that GET has no side effects.
        allow(head, &[Method::POST], "POST")
    }
}

fn allow(head: &Parts, methods: &[Method], names: &'static str) -> Result<(), IngressError> {
    if methods.contains(&head.method) { Ok(()) } else { Err(IngressError::Method(names)) }
}

#[cfg(test)]
mod tests;
