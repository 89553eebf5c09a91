//! Opens the persistent connection to one peer and reconnects when it fails.

use std::{
    sync::{
        Arc, Mutex, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use abide_model::backoff::Backoff;
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

use crate::{
    context::PeerContext,
    error::NotSent,
    identity::NodeId,
    metrics::OutboundMetrics,
    outbound::{DialError, OutboundConnection, connect},
    permits::RequestPermits,
    pool::PeerPool,
    queue::FrameQueue,
    refusal::{Agreement, Refusal},
    service::PeerHandler,
    settings::PeerSettings,
    wire::Wire,
};

/// A connection that lasts this long resets the backoff.
const STABLE_TIME: Duration = Duration::from_secs(1);
/// The time for which a peer may be down without a warning, because every deploy restarts it.
const RESTART_MAX: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkTarget {
    /// `host:port`; `None` while the node is not a peer.
    pub(crate) addr: Option<String>,
    /// Changes to force a reconnect to the same address.
    pub(crate) epoch: u64,
}

/// State shared by the handle and the connection task of one peer.
pub(crate) struct PeerLink {
    pub(crate) node: NodeId,
    pub(crate) queue: Arc<FrameQueue>,
    pub(crate) metrics: Arc<OutboundMetrics>,
    pub(crate) permits: RequestPermits,
    pub(crate) pool: PeerPool,
    pub(crate) target: watch::Sender<LinkTarget>,
    /// Notified when the peer connects to this node, which ends the backoff.
    pub(crate) reachable: Arc<Notify>,
    /// Connections to this peer so far.
    links: AtomicU64,
    wire: RwLock<Option<Wire>>,
    state: Mutex<LinkState>,
}

/// The connection status, for operators.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkState {
    pub(crate) peer: Option<Agreement>,
    pub(crate) encrypted: bool,
    pub(crate) last_error: Option<String>,
}

impl PeerLink {
    pub(crate) fn new(node: NodeId, settings: &PeerSettings) -> Self {
        let metrics = Arc::new(OutboundMetrics::new(node));
        Self {
            node,
            queue: Arc::new(FrameQueue::new(settings.limits, metrics.clone())),
            metrics,
            permits: RequestPermits::new(&settings.limits),
            pool: PeerPool::default(),
            target: watch::Sender::new(LinkTarget::default()),
            reachable: Arc::default(),
            links: AtomicU64::new(0),
            wire: RwLock::new(None),
            state: Mutex::default(),
        }
    }

    /// Sets the peer's address. A change causes an immediate reconnect.
    pub(crate) fn set_address(&self, addr: Option<&str>) {
        self.target.send_if_modified(|target| {
            let changed = target.addr.as_deref() != addr;
            if changed {
                target.addr = addr.map(str::to_owned);
            }
            changed
        });
    }

    pub(crate) fn wire(&self) -> Option<Wire> {
        self.wire.read().expect("the lock is not poisoned").clone()
    }

    /// Returns the peer's address while it is connected.
    pub(crate) fn connected_address(&self) -> Result<String, NotSent> {
        self.wire().ok_or(NotSent::NotConnected)?;
        self.target.borrow().addr.clone().ok_or(NotSent::NotAPeer)
    }

    pub(crate) fn state(&self) -> LinkState {
        self.state.lock().expect("the lock is not poisoned").clone()
    }

    fn set_wire(&self, wire: Option<Wire>) {
        *self.wire.write().expect("the lock is not poisoned") = wire;
    }

    fn set_state(&self, peer: Option<(Agreement, bool)>, last_error: Option<String>) {
        let mut state = self.state.lock().expect("the lock is not poisoned");
        // A successful connection clears the last error.
        let last_error = if peer.is_some() { None } else { last_error.or(state.last_error.take()) };
        let (peer, encrypted) = peer.map_or((None, false), |(peer, encrypted)| (Some(peer), encrypted));
        *state = LinkState { peer, encrypted, last_error };
    }
}

/// Runs until the node stops. The task outlives the peer's membership, so that events stay ordered if the peer returns.
pub(crate) async fn run(slot: Arc<PeerLink>, context: Arc<PeerContext>, events: Arc<dyn PeerHandler>) {
    let mut target = slot.target.subscribe();
    let timing = context.settings.timing;
    let mut backoff = Backoff::new(timing.backoff_min, timing.backoff_max);
    let mut outage = None;
    loop {
        let addr = target.borrow_and_update().addr.clone();
        // A joining node only sends requests by address.
        let addr = addr.filter(|_| context.identity().is_member());
        let delay = {
            let attempt = async {
                let addr = addr?;
                let lived = session(&slot, &context, &*events, &addr, &mut outage).await;
                if lived >= STABLE_TIME {
                    backoff.reset();
                }
                // Jitter of up to 50 % keeps nodes from reconnecting in step.
                Some(backoff.next_pause().mul_f64(0.5 + fastrand::f64() / 2.0))
            };
            tokio::select! {
                biased;
                () = context.stop.cancelled() => break,
                _ = target.changed() => {
                    backoff.reset();
                    continue;
                }
                delay = attempt => delay,
            }
        };
        let rest = async {
            match delay {
                Some(delay) => sleep(delay).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = context.stop.cancelled() => break,
            _ = target.changed() => backoff.reset(),
            () = slot.reachable.notified(), if delay.is_some() => {}
            () = rest => {}
        }
    }
}

/// Runs one connection and returns its lifetime.
async fn session(
    slot: &Arc<PeerLink>,
    context: &Arc<PeerContext>,
    events: &dyn PeerHandler,
    addr: &str,
    outage: &mut Option<Outage>,
) -> Duration {
    let link = slot.links.fetch_add(1, Ordering::Relaxed) + 1;
    let connection = match connect(context, addr, Some(slot.node), link).await {
        Ok(connection) => connection,
        Err(error) => {
            failed(slot, context, addr, &error, outage.get_or_insert_with(Outage::new));
            match error {
                DialError::Refused(Refusal::Banned) => events.banned(slot.node),
                error => events.unreached(slot.node, error.refusal(), &error.to_string()),
            }
            return Duration::ZERO;
        }
    };
    let began = Instant::now();
    context.refusals.forget(|(whom, _)| whom == addr);
    connection.wire.share(&context.tasks, connection.over.clone());
    let reason = carry(slot, events, addr, &connection).await;
    tracing::info!(node = slot.node, addr, reason, "disconnected from peer");
    slot.set_state(None, Some(reason));
    *outage = Some(Outage { follows_connection: true, ..Outage::new() });
    began.elapsed()
}

/// Sends frames until the connection closes, and returns the reason.
async fn carry(slot: &Arc<PeerLink>, events: &dyn PeerHandler, addr: &str, connection: &OutboundConnection) -> String {
    let OutboundConnection { wire, peer, encrypted, over, .. } = connection;
    slot.metrics.connects_ok.increment(1);
    slot.set_state(Some((peer.clone(), *encrypted)), None);
    tracing::info!(node = slot.node, addr, boot = peer.boot, protocol = peer.protocol, encrypted, "connected to peer");
    let batches = slot.queue.open();
    slot.set_wire(Some(wire.clone()));
    let _up = ConnectedGuard::new(slot, events);
    tokio::select! {
        biased;
        () = over.cancelled() => "the connection ended".to_owned(),
        end = wire.send(batches) => match end {
            Ok(reply) => match Refusal::from_number(reply.refusal) {
                Some(refusal) => refusal.to_string(),
                None => "the peer ended the stream of frames".to_owned(),
            },
            Err(status) => status.message().to_owned(),
        },
    }
}

/// The time without a connection to a peer.
struct Outage {
    since: Instant,
    follows_connection: bool,
    has_warned: bool,
}

impl Outage {
    fn new() -> Self {
        Self { since: Instant::now(), follows_connection: false, has_warned: false }
    }

    /// Returns whether a start or a restart of the peer explains `error`.
    fn is_expected(&self, error: &DialError) -> bool {
        // A stopping peer may break off a handshake. Before the first connection, a wrong setting is more likely.
        let is_transient = self.follows_connection || matches!(error, DialError::Tcp(_) | DialError::Timeout);
        is_transient && self.since.elapsed() < RESTART_MAX
    }
}

fn failed(slot: &PeerLink, context: &PeerContext, addr: &str, error: &DialError, outage: &mut Outage) {
    slot.metrics.connects_failed.increment(1);
    let text = error.to_string();
    let last = slot.state().last_error;
    let is_expected = outage.is_expected(error);
    let is_first_warning = !is_expected && !std::mem::replace(&mut outage.has_warned, true);
    // Log each reason once per outage.
    if last.as_deref() != Some(&text) || is_first_warning {
        match error {
            // The peer has advertised its address, but is still starting.
            DialError::Refused(Refusal::NotJoined) | DialError::Refusing(Refusal::NotJoined) => {
                tracing::info!(node = slot.node, addr, error = text, "no connection to peer yet; trying again");
            }
            // A removed node learns of its removal in this way. Its handler knows whether that was planned.
            DialError::Refused(Refusal::Banned) => {
                tracing::info!(node = slot.node, addr, error = text, "no connection to peer");
            }
            DialError::Refused(refusal) | DialError::Refusing(refusal) => {
                if context.refusals.first((addr.to_owned(), *refusal)) {
                    tracing::error!(
                        node = slot.node,
                        addr,
                        reason = refusal.label(),
                        error = text,
                        "no connection to peer"
                    );
                }
            }
            _ if is_expected => {
                tracing::info!(node = slot.node, addr, error = text, "no connection to peer; trying again");
            }
            _ => tracing::warn!(node = slot.node, addr, error = text, "no connection to peer; trying again"),
        }
    }
    slot.set_state(None, Some(text));
}

/// Marks the peer as connected, and reports the disconnect when dropped.
struct ConnectedGuard<'a> {
    slot: &'a PeerLink,
    events: &'a dyn PeerHandler,
}

impl<'a> ConnectedGuard<'a> {
    fn new(slot: &'a PeerLink, events: &'a dyn PeerHandler) -> Self {
        slot.metrics.connected.set(1.0);
        events.connected(slot.node);
        Self { slot, events }
    }
}

impl Drop for ConnectedGuard<'_> {
    fn drop(&mut self) {
        self.slot.set_wire(None);
        self.slot.pool.end();
        self.slot.queue.close();
        self.slot.set_state(None, None);
        self.slot.metrics.connected.set(0.0);
        self.events.disconnected(self.slot.node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_longer_than_a_restart_is_not_expected() {
        let mut outage = Outage::new();
        assert!(outage.is_expected(&DialError::Timeout));
        outage.since -= RESTART_MAX;
        assert!(!outage.is_expected(&DialError::Timeout));
    }

    #[test]
    fn tls_error_before_the_first_connection_is_not_expected() {
        let error = DialError::Tls("unknown issuer".to_owned());
        assert!(!Outage::new().is_expected(&error));
        assert!(Outage { follows_connection: true, ..Outage::new() }.is_expected(&error));
    }
}
