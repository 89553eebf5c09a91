//! Serves many watches, streams and members in one response, because a browser opens only six connections to an address.
//!
//! The request lists every subscription and its position, so a node keeps no session. A client repeats the request on
//! any node to change the set, or to continue after a failure.

mod event;
mod feed;
mod list;
mod member;

use std::sync::Arc;

use abide_sdk::client::BoxStream;
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, SelectAll};
use futures_util::{FutureExt as _, StreamExt as _};
use http::Method;

use self::event::LiveEvent;
use self::feed::Subscriber;
use super::IngressState;
use super::answer::BufferedResponse;
use super::body::{RequestBody, UnreadBody};
use super::error::{IngressError, invalid};
use super::live::{BufferedOnly, KEEP_ALIVE_INTERVAL, LiveClient, Waited};
use super::route::RoutedRequest;
use crate::listener::MemberResponse;

/// Maximum size of a subscription's argument, in bytes. The node keeps it outside of the budget for bodies.
pub(super) const ARGUMENT_BYTES_MAX: usize = 8 << 10;
/// Size in bytes from which a write takes no further events.
const WRITE_BYTES_SOFT_MAX: usize = 256 << 10;

impl IngressState {
    pub(super) async fn serve_subscriptions(
        self: &Arc<Self>,
        routed: &RoutedRequest<'_>,
        mut body: UnreadBody<impl RequestBody>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        if routed.head.extensions.get::<BufferedOnly>().is_some() {
            return Err(invalid("`/restate/live` needs the node's own port, or a mounted `Ingress::live`"));
        }
        let address = body.client;
        body.client = routed.caller.account(address);
        let entries = list::parse(&self.read_json(routed.head, body).await?)?;
        let client = self.live_client(address, routed.head, &routed.caller)?;
        let subscriber = Arc::new(Subscriber::new(Arc::clone(self), address, routed));
        let has_member = entries.iter().any(list::ListEntry::is_join);
        let mut feeds = SelectAll::new();
        for entry in entries {
            feeds.push(feed::events(Arc::clone(&subscriber), entry));
        }
        let rest = stream::unfold(Multiplexer { client, feeds }, Multiplexer::next_write);
        let events = stream::iter([heartbeat()]).chain(rest);
        let mut response = self.respond_live(routed.caller.event_account(address), events);
        if has_member {
            response.extensions_mut().insert(MemberResponse);
        }
        Ok(response)
    }
}

/// Merges the events of a client's subscriptions.
struct Multiplexer {
    client: LiveClient,
    feeds: SelectAll<BoxStream<Bytes>>,
}

impl Multiplexer {
    async fn next_write(mut self) -> Option<(Bytes, Self)> {
        let bytes = match self.client.wait(KEEP_ALIVE_INTERVAL, ready_events(&mut self.feeds)).await {
            Waited::Ready(events) => events?,
            Waited::TimedOut => heartbeat(),
            Waited::Ended => return None,
        };
        Some((bytes, self))
    }
}

/// Waits for an event and adds those that are ready, because a client's writes are paced. Returns `None` once all
/// subscriptions are over. Dropping the future loses no event.
async fn ready_events(feeds: &mut SelectAll<BoxStream<Bytes>>) -> Option<Bytes> {
    let mut events = BytesMut::from(feeds.next().await?);
    while events.len() < WRITE_BYTES_SOFT_MAX
        && let Some(event) = feeds.next().now_or_never().flatten()
    {
        events.extend_from_slice(&event);
    }
    Some(events.freeze())
}

fn heartbeat() -> Bytes {
    LiveEvent::Heartbeat { interval_ms: KEEP_ALIVE_INTERVAL.as_millis() }.encode()
}
