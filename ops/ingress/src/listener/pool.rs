//! Limits a listener's open connections, in total and per client.
//!
//! At the limit, a new connection replaces the one that has been idle longest. If all are busy, it gets a 429.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use abide_engine::metrics::{Rejection, Rejections};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::{self, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::ListenerTls;
use super::activity::{ConnectionActivity, EVICTION_AGE};
use super::stream::ClientStream;
use crate::listener::ConnectionLimit;
use crate::shares::{Reservation, Shares};

/// Maximum wait for a connection to become evictable. The listener accepts nothing meanwhile.
const WAIT_TIME: Duration = EVICTION_AGE.saturating_mul(2);
/// Time without waits after one has failed, so that a listener with only busy clients refuses quickly.
const WAIT_PAUSE: Duration = Duration::from_secs(10);
/// Maximum wait for an evicted connection to close. It stays open if a request has just arrived.
const EVICTION_TIME: Duration = Duration::from_millis(10);
/// Time that a refused client has to read the 429.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// Minimum time between two warnings of the same kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct ConnectionPool {
    addr: SocketAddr,
    limit: usize,
    slots: Arc<Shares>,
    tasks: JoinSet<()>,
    open: HashMap<task::Id, (IpAddr, Arc<ConnectionActivity>)>,
    refusals: Arc<Semaphore>,
    rejections: Arc<Rejections>,
    may_wait_from: Instant,
    warned_at: HashMap<&'static str, Instant>,
}

impl ConnectionPool {
    pub(super) fn new(addr: SocketAddr, limit: ConnectionLimit, rejections: Arc<Rejections>) -> Self {
        Self {
            addr,
            limit: limit.open,
            slots: Shares::new(limit.open),
            tasks: JoinSet::new(),
            open: HashMap::new(),
            refusals: Arc::new(Semaphore::new(limit.refusals)),
            rejections,
            may_wait_from: Instant::now(),
            warned_at: HashMap::new(),
        }
    }

    pub(super) fn reserve(&self, client: IpAddr) -> Option<Reservation> {
        let mut slot = self.slots.reservation(client);
        slot.grow(1).then_some(slot)
    }

    pub(super) async fn reserve_or_evict(&mut self, client: IpAddr) -> Option<Reservation> {
        let mut slot = self.slots.reservation(client);
        let begun = Instant::now();
        let deadline = if begun < self.may_wait_from { begun } else { begun + WAIT_TIME };
        let mut waited = false;
        while !slot.grow(1) {
            let now = Instant::now();
            let until = match self.longest_idle(&slot) {
                Some((at, activity)) if at <= now => {
                    activity.evicted.notify_one();
                    self.warn("closing idle connections to make room for new ones");
                    now + EVICTION_TIME
                }
                Some((at, _)) if at <= deadline => {
                    waited = true;
                    at
                }
                _ => {
                    if waited {
                        self.may_wait_from = now + WAIT_PAUSE;
                    }
                    return None;
                }
            };
            let _ = timeout_at(until, self.reap()).await;
        }
        Some(slot)
    }

    /// Returns the next connection to evict for `slot`, and the time from which it may be evicted. A client that holds
    /// more than half of all slots can evict only its own connections.
    fn longest_idle(&self, slot: &Reservation) -> Option<(Instant, &ConnectionActivity)> {
        let only_own = slot.client_total() > self.limit / 2;
        self.open
            .values()
            .filter(|(client, _)| !only_own || *client == slot.client())
            .filter_map(|(_, activity)| Some((activity.evictable_at()?, &**activity)))
            .min_by_key(|(at, _)| *at)
    }

    pub(super) fn spawn<F>(&mut self, slot: Reservation, serve: impl FnOnce(Arc<ConnectionActivity>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let client = slot.client();
        let activity = Arc::new(ConnectionActivity::new());
        let served = serve(Arc::clone(&activity));
        let task = self.tasks.spawn(async move {
            served.await;
            drop(slot);
        });
        self.open.insert(task.id(), (client, activity));
    }

    pub(super) fn refuse(&mut self, stream: TcpStream, tls: Option<&ListenerTls>) {
        self.rejections.count(Rejection::Connections);
        self.warn("refusing new connections because the open ones are busy");
        if let Ok(permit) = Arc::clone(&self.refusals).try_acquire_owned() {
            let acceptor = tls.map(ListenerTls::http1_acceptor);
            tokio::spawn(async move {
                let _ = timeout(REFUSAL_TIME, send_refusal(stream, acceptor)).await;
                drop(permit);
            });
        }
    }

    /// Waits for a connection to end and removes it. Returns `None` if none is open.
    pub(super) async fn reap(&mut self) -> Option<()> {
        let id = self.tasks.join_next_with_id().await?.map_or_else(|error| error.id(), |(id, ())| id);
        self.open.remove(&id);
        Some(())
    }

    /// Waits until `expiry` for all connections to end. Closes the rest and returns their number.
    pub(super) async fn drain(mut self, expiry: impl Future<Output = ()>) -> usize {
        tokio::select! {
            () = async { while self.reap().await.is_some() {} } => {}
            () = expiry => {}
        }
        let cut = self.tasks.len();
        self.tasks.shutdown().await;
        cut
    }

    fn warn(&mut self, action: &'static str) {
        if self.warned_at.get(action).is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at.insert(action, Instant::now());
            tracing::warn!(
                target: "abide_node::listener::pool",
                listener = %self.addr,
                open = self.open.len(),
                limit = self.limit,
                "{action}: the connection limit, or one address's share of it, is reached"
            );
        }
    }
}

/// Sends a 429 for an excess connection.
async fn send_refusal(stream: TcpStream, acceptor: Option<TlsAcceptor>) -> io::Result<()> {
    const BODY: &str = "{\"code\":429,\"message\":\"too many connections, in total or from your address \
                        (`ingress.connections_max`, or the limit of open files); try again later\",\
                        \"source\":\"ingress\",\"abide_code\":\"AB0429\"}";
    let stream = match acceptor {
        Some(acceptor) => ClientStream::handshake(stream, acceptor).await?,
        None => ClientStream::Plain(stream),
    };
    stream.refuse("429 Too Many Requests", "retry-after: 1\r\nx-restate-error-source: ingress\r\n", BODY).await
}
