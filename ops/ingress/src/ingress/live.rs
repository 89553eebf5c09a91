//! Responses that stay open: their body, their limit, and the checks that end them.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use abide_access::Authenticator;
use abide_api::Identity;
use abide_engine::health::Health;
use abide_engine::metrics::Rejection;
use abide_engine::shutdown::Stop;
use abide_sdk::Registry;
use abide_sdk::client::BoxStream;
use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, future, stream};
use http::request::Parts;
use http::{HeaderValue, Request, Response, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use tokio::time::{Instant, sleep_until};
use tower_service::Service;

use super::access::{IngressCaller, with_stored_names};
use super::answer::BufferedResponse;
use super::error::IngressError;
use super::{Ingress, IngressState, query_token};
use crate::listener::OpenResponse;
use crate::shares::{Reservation, Shareholder, Shares};

pub(super) const EVENT_STREAM: &str = "text/event-stream";
/// A comment, which keeps proxies from closing a silent connection.
pub(super) const KEEP_ALIVE: Bytes = Bytes::from_static(b":\n\n");
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Minimum time between two events for one client, so that a busy object cannot saturate the listener.
const EVENT_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Time between two checks of an idle client's token.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Total size of the large events that wait for their clients, in bytes.
pub(super) const UNSENT_BYTES_MAX: usize = 256 << 20;
/// Bytes that a connection receives at a time. Only larger events count as unsent.
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// Marks a request whose response must have a complete body.
#[derive(Clone, Copy)]
pub(super) struct BufferedOnly;

/// Like [`Ingress`], and also serves the responses that stay open: watches, streams with `live=sse`, and
/// `/restate/live`.
#[derive(Clone)]
pub struct LiveIngress(Ingress);

impl Ingress {
    /// Returns a service that can also serve watches. Their responses need another type of body.
    #[must_use]
    pub fn live(self) -> LiveIngress {
        LiveIngress(self)
    }
}

impl<B> Service<Request<B>> for LiveIngress
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: std::fmt::Display,
{
    type Response = Response<LiveBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let answer = self.0.answer_mounted(request);
        Box::pin(async move { Ok(with_events(answer.await)) })
    }
}

/// The body of a response of [`LiveIngress`].
pub struct LiveBody {
    complete: Full<Bytes>,
    events: Option<BoxStream<Bytes>>,
}

impl Body for LiveBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match &mut self.events {
            Some(events) => events.poll_next_unpin(cx).map(|event| event.map(|event| Ok(Frame::data(event)))),
            None => Pin::new(&mut self.complete).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.events.is_none() && self.complete.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.events.is_some() { SizeHint::new() } else { self.complete.size_hint() }
    }
}

/// Carries the events of a response as an extension, so that all routes have one type of response.
#[derive(Clone)]
struct PendingEvents(Arc<Mutex<Option<BoxStream<Bytes>>>>);

/// Yields an event in chunks, so that its reservation lasts until the connection has taken all of it.
struct UnsentEvent {
    rest: Bytes,
    _reservation: Reservation,
}

impl Iterator for UnsentEvent {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let chunk = self.rest.split_to(self.rest.len().min(CHUNK_BYTES_MAX));
        // A slice in the connection's buffer would keep the whole event in memory.
        (!chunk.is_empty()).then(|| Bytes::copy_from_slice(&chunk))
    }
}

fn respond(events: impl Stream<Item = Bytes> + Send + 'static) -> BufferedResponse {
    let mut answer = BufferedResponse::default();
    let open = OpenResponse::default();
    answer.extensions_mut().insert(open.clone());
    let events = open.track(events.fuse());
    answer.extensions_mut().insert(PendingEvents(Arc::new(Mutex::new(Some(Box::pin(events))))));
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    // A proxy that compresses the events would hold them back.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    // nginx would otherwise hold events back.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    answer
}

pub(super) fn with_events(mut answer: BufferedResponse) -> Response<LiveBody> {
    let pending = answer.extensions_mut().remove::<PendingEvents>();
    let events = pending.and_then(|pending| pending.0.lock().unwrap_or_else(PoisonError::into_inner).take());
    answer.map(|complete| LiveBody { complete, events })
}

/// Appends an event. `fields` are complete lines, such as `event: failure\n`.
pub(super) fn put_event(out: &mut BytesMut, fields: &str, data: &[u8]) {
    out.reserve(fields.len() + data.len() + 8);
    out.put_slice(fields.as_bytes());
    for line in data.split(|byte| matches!(byte, b'\n' | b'\r')) {
        out.put_slice(b"data: ");
        out.put_slice(line);
        out.put_u8(b'\n');
    }
    out.put_u8(b'\n');
}

/// A client that waits for events.
pub(super) struct LiveClient {
    /// See [`IngressCaller::event_account`].
    pub(super) account: Shareholder,
    _slot: WatcherSlot,
    _response: Reservation,
    authenticator: Authenticator,
    registry: Registry,
    credential: LiveCredential,
    identity: Option<Arc<Identity>>,
    stopping: Stop,
    health: Health,
    last_event: Option<Instant>,
}

/// The place of one open response or subscription.
pub(super) struct WatcherSlot {
    _of_node: Reservation,
    _of_visitors: Option<Reservation>,
}

enum LiveCredential {
    Bearer(Option<String>),
    Query(String),
    /// A visitor's targets need no token for as long as the process runs.
    Unneeded,
}

pub(super) enum Waited<T> {
    Ready(T),
    TimedOut,
    /// The node is stopping, or the client's token is no longer valid.
    Ended,
}

impl IngressState {
    /// Returns a response with a body of server-sent `events`. It ends before an event that exceeds the client's share
    /// of [`UNSENT_BYTES_MAX`], and the client then reconnects.
    pub(super) fn respond_live(
        &self,
        client: Shareholder,
        events: impl Stream<Item = Bytes> + Send + 'static,
    ) -> BufferedResponse {
        let unsent = Arc::clone(&self.unsent_events);
        let rejections = Arc::clone(&self.rejections);
        let admitted = events.scan((), move |(), event| {
            let mut reservation = unsent.reservation_of(client);
            let has_room = event.len() <= CHUNK_BYTES_MAX || reservation.grow(event.len());
            if !has_room {
                rejections.count(Rejection::Watchers);
            }
            future::ready(has_room.then_some(UnsentEvent { rest: event, _reservation: reservation }))
        });
        respond(admitted.flat_map(stream::iter))
    }

    pub(super) fn watcher_slot(&self, client: IpAddr, caller: &IngressCaller) -> Result<WatcherSlot, IngressError> {
        let holder = Shareholder::new(client, caller.identity());
        let visitors = self.visitors.as_ref().filter(|_| caller.is_visitor());
        Ok(WatcherSlot {
            _of_visitors: visitors.map(|limits| reserve_one(&limits.watcher_slots, holder)).transpose()?,
            _of_node: reserve_one(&self.watcher_slots, holder)?,
        })
    }

    pub(super) fn live_client(
        &self,
        client: IpAddr,
        head: &Parts,
        caller: &IngressCaller,
    ) -> Result<LiveClient, IngressError> {
        let credential = match query_token::find(head) {
            Some(token) => LiveCredential::Query(token.into_owned()),
            None if caller.is_visitor() => LiveCredential::Unneeded,
            None => LiveCredential::Bearer(abide_access::bearer(&head.headers).map(str::to_owned)),
        };
        Ok(LiveClient {
            account: caller.event_account(client),
            _slot: self.watcher_slot(client, caller)?,
            _response: reserve_one(&self.open_responses, Shareholder::new(client, None))?,
            authenticator: self.authenticator.clone(),
            registry: self.engine.registry().clone(),
            credential,
            identity: if let IngressCaller::Verified(identity) = caller { Some(Arc::clone(identity)) } else { None },
            stopping: self.stopping.clone(),
            health: self.health.clone(),
            last_event: None,
        })
    }
}

fn reserve_one(slots: &Arc<Shares>, holder: Shareholder) -> Result<Reservation, IngressError> {
    let mut slot = slots.reservation_of(holder);
    if slot.grow(1) { Ok(slot) } else { Err(IngressError::TooManyWatchers) }
}

impl LiveClient {
    /// Waits for `event` for up to `limit`.
    pub(super) async fn wait<T>(&mut self, limit: Duration, event: impl Future<Output = T>) -> Waited<T> {
        let now = Instant::now();
        let earliest = self.last_event.map(|last| last + EVENT_INTERVAL_MIN);
        let until = now + limit;
        let mut event = pin!(async {
            if let Some(earliest) = earliest.filter(|earliest| *earliest > now) {
                sleep_until(earliest).await;
            }
            event.await
        });
        loop {
            let check =
                if self.authenticator.is_required() { until.min(Instant::now() + CHECK_INTERVAL) } else { until };
            let ready = tokio::select! {
                biased;
                () = self.stopping.requested() => return Waited::Ended,
                ready = &mut event => Some(ready),
                () = self.health.removed() => return Waited::Ended,
                () = sleep_until(check) => None,
            };
            if self.authenticator.is_required() && !Box::pin(self.is_still_valid()).await {
                return Waited::Ended;
            }
            if let Some(ready) = ready {
                self.last_event = Some(Instant::now());
                return Waited::Ready(ready);
            }
            if check == until {
                return Waited::TimedOut;
            }
        }
    }

    /// A changed identity ends the response too, because the permissions were checked for the old one.
    async fn is_still_valid(&self) -> bool {
        let verified = match &self.credential {
            LiveCredential::Unneeded => return true,
            LiveCredential::Bearer(token) => self.authenticator.authenticate(token.as_deref()).await,
            LiveCredential::Query(token) => self.authenticator.authenticate_query(token).await,
        };
        let is_same = |identity| Some(with_stored_names(&self.registry, identity)) == self.identity;
        verified.is_ok_and(|identity| identity.is_none_or(is_same))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn put_event_with_line_breaks_cannot_end_the_event() {
        let mut out = BytesMut::new();
        put_event(&mut out, "event: data\n", b"[1,\n\nevent: x\r2]");
        assert_eq!(&out[..], b"event: data\ndata: [1,\ndata: \ndata: event: x\ndata: 2]\n\n");
    }
}
