//! Serves a program's own axum router on the port of the ingress.
//!
//! The ingress keeps `/restate/…` and the paths of services, so no route of the program can shadow a handler. The
//! router has the listener's limits and its origin policy. A route can check tokens with [`Ingress::authenticate`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use abide_engine::activity::Activity;
use abide_engine::metrics::HandlerMetrics;
use abide_engine::shutdown::Stop;
use abide_model::protocol::caller;
use abide_model::transaction;
use abide_sdk::Client;
use axum::extract::ConnectInfo;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router, middleware};
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::request::Parts;
use http::{Method, Request, StatusCode, Version, header};
use http_body::Body as _;
use http_body_util::{BodyStream, Either, Full, StreamBody};
use hyper::upgrade::OnUpgrade;
use percent_encoding::percent_decode_str;
use tower_service::Service;

use super::directory::PLATFORM;
use super::error::IngressError;
use super::live::{self, EVENT_STREAM, LiveBody};
use super::route_signals::{self, OpenSocket, RouteSignals};
use super::{Ingress, IngressState, answer, request};
use crate::listener::{OpenResponse, RequestBody, SocketSlots};
use crate::shares::Reservation;

/// Builds the program's router while the node starts.
pub type RouterFactory = Box<dyn FnOnce(&RouterContext) -> Router + Send>;

/// The parts of a starting node that a program's router can use.
pub struct RouterContext {
    client: Client,
    service: Ingress,
    ingress: SocketAddr,
}

impl RouterContext {
    #[doc(hidden)]
    pub fn new(client: Client, service: Ingress, ingress: SocketAddr) -> Self {
        Self { client, service, ingress }
    }

    /// Returns the in-process client. It is trusted, so tokens and `require` do not restrict it.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the ingress as a `tower::Service`, to serve it under a prefix or on another port as well. Routes
    /// also use it to [verify tokens](Ingress::authenticate).
    #[must_use]
    pub fn service(&self) -> Ingress {
        self.service.clone()
    }

    /// Returns the address on which the ingress and the router listen.
    #[must_use]
    pub fn ingress(&self) -> SocketAddr {
        self.ingress
    }
}

/// Marks the response to a request that matched no route.
#[derive(Clone, Copy)]
pub(super) struct Unmatched;

struct AdmittedRequest {
    body: Bytes,
    /// `None` unless the request asks for a WebSocket.
    socket: Option<SocketSlots>,
}

/// A program's router, ready to serve.
pub(super) struct ProgramRouter {
    /// Receives GET and HEAD requests.
    with_fallback: Router,
    /// Receives the other methods. A fallback that answers 200 would make a call to a misspelled service look accepted.
    without_fallback: Router,
    metrics: HandlerMetrics,
}

impl ProgramRouter {
    pub(super) fn new(router: Router, activity: &Activity) -> Self {
        let without_fallback = router.clone().fallback(|| std::future::ready(Extension(Unmatched)));
        let signals = middleware::from_fn_with_state(Arc::new(RouteSignals::new(activity)), route_signals::observe);
        Self {
            // `with_state` turns the handlers into services once, instead of for each request.
            with_fallback: router.layer(signals.clone()).with_state(()),
            without_fallback: without_fallback.layer(signals).with_state(()),
            metrics: HandlerMetrics::with_rejections(PLATFORM, "router", activity),
        }
    }

    pub(super) async fn answer(
        self: Arc<Self>,
        state: Arc<IngressState>,
        client: IpAddr,
        request: Request<RequestBody>,
    ) -> http::Response<ListenerBody> {
        let begun = Instant::now();
        let in_flight = state.metrics.enter();
        let (head, body) = request.into_parts();
        let mut slot = state.request_slots.reservation(client);
        let response = match state.admit_to_router(&head, body, &mut slot).await {
            Ok(AdmittedRequest { body, socket }) => {
                let mut response = self.dispatch(client, head.clone(), body.clone()).await;
                if response.extensions().get::<Unmatched>().is_some() {
                    drop((slot, in_flight, socket));
                    let answer = state.answer(client, Request::from_parts(head, Full::new(body))).await;
                    return live::with_events(answer).map(ListenerBody::Left);
                }
                if let Some(slots) = socket.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
                    let counted = response.extensions_mut().remove::<OpenSocket>();
                    response.extensions_mut().insert(slots.with_count(counted.map(|OpenSocket(count)| count)));
                }
                track_streaming(response, state.stopping.clone()).map(ListenerBody::Right)
            }
            Err(error) => {
                if let Some(rejection) = error.class().rejection {
                    state.rejections.count(rejection);
                }
                let mut answer = answer::error(&error);
                self.metrics.refused(answer.status().as_u16(), || error.to_string());
                answer::restrict_use(&mut answer, false);
                if head.method == Method::HEAD {
                    answer::strip_body(&mut answer);
                }
                live::with_events(answer).map(ListenerBody::Left)
            }
        };
        self.metrics.answered(response.status().as_u16(), begun.elapsed());
        response
    }

    async fn dispatch(&self, client: IpAddr, mut head: Parts, body: Bytes) -> Response {
        let is_read = head.method == Method::GET || head.method == Method::HEAD;
        let mut router = if is_read { self.with_fallback.clone() } else { self.without_fallback.clone() };
        // Handlers trust these headers, and so might a route.
        for name in caller::IDENTITY_HEADERS {
            head.headers.remove(name);
        }
        // The listener can limit and close only those upgrades whose protocol it knows.
        if !asks_for_socket(&head) {
            head.extensions.remove::<OnUpgrade>();
        }
        head.extensions.insert(ConnectInfo(SocketAddr::new(client, 0)));
        let request = Request::from_parts(head, axum::body::Body::from(body));
        // A router is always ready, so `poll_ready` is not needed.
        Service::call(&mut router, request).await.into_response()
    }
}

impl IngressState {
    /// Returns whether `path` belongs to the ingress. During a deploy, that includes services that only other nodes
    /// have.
    pub(super) fn owns_path(&self, path: &str) -> bool {
        let Some((first, _)) = path.strip_prefix('/').and_then(|rest| rest.split_once('/')) else { return false };
        let Ok(name) = percent_decode_str(first).decode_utf8() else { return false };
        name == PLATFORM
            || name == transaction::SERVICE
            || self.directories.now().kind(&name).is_some()
            || self.engine.code_elsewhere(&name, None).is_some()
    }

    /// Applies the origin policy and the limits of the listener, and reads the whole body.
    async fn admit_to_router(
        &self,
        head: &Parts,
        body: RequestBody,
        slot: &mut Reservation,
    ) -> Result<AdmittedRequest, IngressError> {
        self.check_origin(head)?;
        if !slot.grow(1) {
            return Err(IngressError::TooMany);
        }
        request::check_head(head)?;
        let socket = asks_for_socket(head).then(|| self.socket_slots(slot.client())).transpose()?;
        // A waiting HTTP/2 body would block the other streams of its connection.
        let waits = head.version < Version::HTTP_2;
        Ok(AdmittedRequest { body: self.uploads.read(slot.client(), body, waits).await?, socket })
    }

    /// Counts a socket like a watch. Neither can be evicted, so together they must leave connections for calls.
    fn socket_slots(&self, client: IpAddr) -> Result<SocketSlots, IngressError> {
        let mut slots = [self.watcher_slots.reservation(client), self.open_responses.reservation(client)];
        if slots.iter_mut().all(|slot| slot.grow(1)) {
            Ok(SocketSlots::new(slots))
        } else {
            Err(IngressError::TooManyWatchers)
        }
    }
}

fn asks_for_socket(head: &Parts) -> bool {
    let protocol = head.headers.get(header::UPGRADE);
    head.version == Version::HTTP_11 && protocol.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Keeps the connection of a silent streaming response from counting as idle. Server-sent events end at `stopping`,
/// because they would delay every stop. Other bodies may finish, because a shortened one would look complete.
fn track_streaming(mut response: Response, stopping: Stop) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let has_events = content_type.is_some_and(|value| value.as_bytes().starts_with(EVENT_STREAM.as_bytes()));
    let ended = async move {
        if has_events {
            stopping.requested().await;
        } else {
            std::future::pending::<()>().await;
        }
    };
    let open = OpenResponse::default();
    response.extensions_mut().insert(open.clone());
    response.map(|body| axum::body::Body::new(StreamBody::new(open.track(BodyStream::new(body).take_until(ended)))))
}

/// The body of a response on the port of the ingress. Unlike axum's body, it needs no allocation for the ingress.
pub(super) type ListenerBody = Either<LiveBody, axum::body::Body>;
