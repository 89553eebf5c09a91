//! The handle of the transport.

use std::{
    collections::{BTreeMap, HashMap},
    net::TcpListener,
    sync::{Arc, Mutex, RwLock},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::{
    runtime::Handle,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::DropGuard;

use crate::{
    admission::PeerAdmission,
    bound::{Bound, RequestClass},
    context::PeerContext,
    error::{NotSent, PeerError, RequestError, SendError},
    identity::{NodeId, PeerIdentity},
    link::{self, PeerLink},
    listen,
    local_key::LocalKey,
    outbound::connect,
    parts::{Pieces, TooLarge},
    service::PeerHandler,
    settings::{PeerSettings, TlsMode},
    tls::TlsStore,
};

/// How long a stop waits for handlers that are being dropped.
const STOP_TIME: Duration = Duration::from_secs(5);

/// A shared handle to a node's transport. The transport ends with [`stop`](Self::stop), or when all handles are
/// dropped, including the service's.
#[derive(Clone)]
pub struct Peers(Arc<PeersInner>);

struct PeersInner {
    context: Arc<PeerContext>,
    runtime: Handle,
    /// Cleared on stop, because the service may hold a handle to the transport.
    events: Mutex<Option<Arc<dyn PeerHandler>>>,
    roster: Mutex<Roster>,
    /// The current peers, outside the roster so that senders do not contend for its lock.
    slots: RwLock<HashMap<NodeId, Arc<PeerLink>>>,
    _stop: DropGuard,
}

/// The peers that this node should connect to.
#[derive(Default)]
struct Roster {
    wanted: BTreeMap<NodeId, String>,
    /// All current and former peers. Each has a task.
    slots: HashMap<NodeId, Arc<PeerLink>>,
}

/// The connection status of one peer, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub node: NodeId,
    pub addr: String,
    pub connected: bool,
    /// Should be true for all peers before TLS is required.
    pub encrypted: bool,
    /// `None` while disconnected, as are `protocol` and `build`.
    pub boot_id: Option<u64>,
    pub protocol: Option<u32>,
    pub build: Option<String>,
    pub last_error: Option<String>,
}

impl Peers {
    /// Starts accepting connections. Opens none until [`set_peers`](Self::set_peers) is called.
    ///
    /// All work runs on `runtime`; one thread is enough. `listener` may be bound to any port.
    ///
    /// # Errors
    /// [`PeerError::PlainRemote`] if connections without certificates would be accepted from other machines although
    /// that is not allowed; any error about settings, certificates and the listener. Nothing was started then.
    pub fn start<S: PeerHandler>(
        runtime: &Handle,
        listener: TcpListener,
        identity: PeerIdentity,
        settings: PeerSettings,
        service: S,
    ) -> Result<Self, PeerError> {
        settings.check()?;
        if identity.protocol.min > identity.protocol.max {
            return Err(PeerError::Settings { reason: "the protocol range is empty" });
        }
        let listen_error = |source| PeerError::Listen { source };
        let addr = listener.local_addr().map_err(listen_error)?;
        if settings.tls_mode() != TlsMode::Require
            && !addr.ip().to_canonical().is_loopback()
            && !settings.allow_plain_remote
        {
            return Err(PeerError::PlainRemote { addr });
        }
        let tls = match &settings.tls {
            Some(tls) if tls.mode != TlsMode::Off => Some(TlsStore::open(tls.files.clone(), identity.node)?),
            _ => None,
        };
        listener.set_nonblocking(true).map_err(listen_error)?;
        let listener = {
            let _entered = runtime.enter();
            tokio::net::TcpListener::from_std(listener).map_err(listen_error)?
        };
        crate::metrics::register();
        let context = Arc::new(PeerContext::new(identity, settings, tls));
        let service = Arc::new(service);
        context.tasks.spawn_on(listen::run(listener, context.clone(), service.clone()), runtime);
        Ok(Self(Arc::new(PeersInner {
            _stop: context.stop.clone().drop_guard(),
            context,
            runtime: runtime.clone(),
            events: Mutex::new(Some(service)),
            roster: Mutex::default(),
            slots: RwLock::default(),
        })))
    }

    /// Connects to all of these nodes, and disconnects from all others. Addresses are `host:port`; hosts are looked up
    /// for each attempt. A changed address is tried at once. The own node is skipped.
    ///
    /// May be called at any time; connections are made as soon as the node knows its cluster and its number.
    pub fn set_peers(&self, peers: BTreeMap<NodeId, String>) {
        let mut roster = self.roster();
        roster.wanted = peers;
        self.connect_wanted(&mut roster);
    }

    pub fn set_cluster(&self, cluster_id: String) {
        self.change_identity(|identity| identity.cluster_id = Some(cluster_id));
    }

    pub fn set_node(&self, node: NodeId) {
        self.change_identity(|identity| identity.node = Some(node));
    }

    /// Decides which peers need a credential, and closes the connections of those that lack one.
    pub fn set_admission(&self, admission: PeerAdmission) {
        self.0.context.admission.send_if_modified(|current| std::mem::replace(current, admission) != admission);
    }

    /// Checks that this node can authenticate itself. Without certificates, this creates the local key if necessary.
    ///
    /// # Errors
    /// [`PeerError::NoCredential`], or the reason why the local key cannot be used.
    pub fn check_credential(&self) -> Result<(), PeerError> {
        let context = &self.0.context;
        if context.tls.is_some() {
            return Ok(());
        }
        let path = context.settings.local_key.as_ref().ok_or(PeerError::NoCredential)?;
        LocalKey::read_or_create(path).map(drop)
    }

    #[must_use]
    pub fn boot_id(&self) -> u64 {
        self.0.context.identity().boot_id
    }

    /// Returns when the node's certificate (`peer`) and its authority (`peer-ca`) expire. Without TLS the list is
    /// empty.
    #[must_use]
    pub fn certificate_ends(&self) -> Vec<(&'static str, SystemTime)> {
        self.0.context.tls.as_ref().map(|tls| tls.current().ends()).unwrap_or_default()
    }

    /// Reloads the certificate files for new connections, even if they appear unchanged. A failure is logged.
    pub fn reload_certificates(&self) {
        if let Some(tls) = &self.0.context.tls {
            tls.reload();
        }
    }

    /// Ends all connections with a node that was removed, and refuses it until the process ends. The caller repeats
    /// this after a restart.
    pub fn ban(&self, node: NodeId) {
        match self.0.context.registry.member(node) {
            Ok(member) => member.ban(),
            Err(refusal) => tracing::error!(node, %refusal, "the removed node cannot be banned"),
        }
    }

    /// Puts a frame into the queue of a peer. Callable from any thread; never blocks.
    ///
    /// # Errors
    /// The frame was dropped and counted, see [`SendError`]. Without an error it can still be lost with the connection.
    pub fn send(&self, to: NodeId, frame: Bytes) -> Result<(), SendError> {
        let slots = self.0.slots.read().expect("the lock is not poisoned");
        slots.get(&to).ok_or(SendError::Unknown)?.queue.push(frame)
    }

    /// Sends a request and awaits the response. Dropping the future cancels the peer's handler.
    ///
    /// # Errors
    /// [`RequestError::NotSent`] if no handler saw the request, [`RequestError::Unknown`] if one may have (as after
    /// `timeout`), [`RequestError::Declined`] if it declined.
    pub async fn request(&self, to: NodeId, request: Bytes, timeout: Duration) -> Result<Bytes, RequestError> {
        self.wait(to, request, RequestClass::Immediate, timeout).await
    }

    /// Like [`request`](Self::request), for a request of any class.
    pub async fn wait(
        &self,
        to: NodeId,
        request: Bytes,
        class: RequestClass,
        timeout: Duration,
    ) -> Result<Bytes, RequestError> {
        let slot = self.slot(to).ok_or(RequestError::NotSent(NotSent::NotAPeer))?;
        let _waiting = slot.metrics.waits();
        let result = self.request_over(&slot, request, class, timeout).await;
        slot.metrics.record_request(&result);
        result
    }

    async fn request_over(
        &self,
        slot: &PeerLink,
        request: Bytes,
        class: RequestClass,
        time: Duration,
    ) -> Result<Bytes, RequestError> {
        self.check_size(&request)?;
        let _permit = slot.permits.take(class, request.len()).map_err(RequestError::NotSent)?;
        let wire = slot.wire().ok_or(RequestError::NotSent(NotSent::NotConnected))?;
        let result = async {
            if class == RequestClass::Immediate {
                return wire.request(request).await;
            }
            let lease = slot.pool.lease(slot.node, || slot.connected_address(), &self.0.context, &self.0.runtime);
            let lease = lease.await.map_err(RequestError::NotSent)?;
            lease.request(request).await
        };
        timeout(time, result).await.unwrap_or_else(|_| Err(late(time)))
    }

    /// Sends a request to `host:port` over a dedicated connection. Joining nodes use this because they know no node
    /// ids.
    pub async fn request_addr(&self, addr: &str, request: Bytes, timeout: Duration) -> Result<Bytes, RequestError> {
        self.check_size(&request)?;
        let deadline = Instant::now() + timeout;
        let connection = timeout_at(deadline, connect(&self.0.context, addr, None, 0))
            .await
            .map_err(|_| RequestError::NotSent(NotSent::Connect("the connection timed out".to_owned())))?
            .map_err(|error| RequestError::NotSent(error.into()))?;
        timeout_at(deadline, connection.wire.request(request)).await.unwrap_or_else(|_| Err(late(timeout)))
    }

    /// Streams parts to a peer over a dedicated connection and awaits its response, which may precede the last part.
    /// About 3 MB are buffered. There is no timeout: drop the future to abort the transfer.
    ///
    /// # Errors
    /// As [`request`](Self::request). A part above the limit of a frame ends the transfer with
    /// [`RequestError::Unknown`].
    pub async fn stream(
        &self,
        to: NodeId,
        header: Bytes,
        parts: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Bytes, RequestError> {
        self.check_size(&header)?;
        let slot = self.slot(to).ok_or(RequestError::NotSent(NotSent::NotAPeer))?;
        let addr = slot.target.borrow().addr.clone().ok_or(RequestError::NotSent(NotSent::NotAPeer))?;
        let connection =
            connect(&self.0.context, &addr, Some(to), 0).await.map_err(|error| RequestError::NotSent(error.into()))?;
        let too_large = TooLarge::default();
        let limit = self.0.context.settings.limits.frame_bytes;
        let pieces = Pieces::new(header, parts, limit, too_large.clone());
        tokio::select! {
            biased;
            result = connection.wire.stream(pieces) => result,
            () = too_large.signalled() => Err(RequestError::Unknown(format!("a part is larger than {limit} bytes"))),
        }
    }

    #[must_use]
    pub fn status(&self) -> Vec<PeerStatus> {
        let roster = self.roster();
        let wanted = roster.wanted.iter().filter_map(|(node, addr)| Some((roster.slots.get(node)?, addr)));
        wanted
            .map(|(slot, addr)| {
                let state = slot.state();
                let peer = state.peer;
                PeerStatus {
                    node: slot.node,
                    addr: addr.clone(),
                    connected: peer.is_some(),
                    encrypted: state.encrypted,
                    boot_id: peer.as_ref().map(|peer| peer.boot),
                    protocol: peer.as_ref().map(|peer| peer.protocol),
                    build: peer.map(|peer| peer.build.to_string()),
                    last_error: state.last_error,
                }
            })
            .collect()
    }

    /// Returns the limits reached in the last ten seconds, by peer.
    #[must_use]
    pub fn full(&self) -> Vec<(NodeId, Bound)> {
        let slots = self.0.slots.read().expect("the lock is not poisoned");
        let of = |slot: &PeerLink| {
            let frames = slot.queue.is_full().then_some(Bound::Frames);
            frames.into_iter().chain(slot.permits.full().map(Bound::Requests)).map(|bound| (slot.node, bound)).collect()
        };
        slots.values().flat_map(|slot| -> Vec<_> { of(slot) }).collect()
    }

    /// Closes all connections, cancels the handlers and waits up to five seconds for all tasks. This affects all
    /// handles.
    pub async fn stop(self) {
        let context = &self.0.context;
        context.stop.cancel();
        self.0.events.lock().expect("the lock is not poisoned").take();
        context.tasks.close();
        if timeout(STOP_TIME, context.tasks.wait()).await.is_err() {
            tracing::warn!(tasks = context.tasks.len(), "peer transport stopped with handlers still running");
        }
    }

    fn slot(&self, node: NodeId) -> Option<Arc<PeerLink>> {
        self.0.slots.read().expect("the lock is not poisoned").get(&node).cloned()
    }

    fn roster(&self) -> std::sync::MutexGuard<'_, Roster> {
        self.0.roster.lock().expect("the lock is not poisoned")
    }

    fn connect_wanted(&self, roster: &mut Roster) {
        let context = &self.0.context;
        let own = context.identity().node;
        let Roster { wanted, slots } = roster;
        let events = self.0.events.lock().expect("the lock is not poisoned").clone();
        let Some(events) = events else { return };
        let mut present: HashMap<NodeId, Arc<PeerLink>> = HashMap::new();
        for (node, addr) in wanted.iter().filter(|(node, _)| Some(**node) != own) {
            let slot = slots.entry(*node).or_insert_with(|| {
                let slot = Arc::new(PeerLink::new(*node, &context.settings));
                let task = link::run(slot.clone(), context.clone(), events.clone());
                context.tasks.spawn_on(task, &self.0.runtime);
                slot
            });
            slot.set_address(Some(addr));
            present.insert(*node, slot.clone());
        }
        for (_, gone) in slots.iter().filter(|(node, _)| !present.contains_key(node)) {
            gone.set_address(None);
        }
        let wakeups = present.iter().map(|(node, slot)| (*node, slot.reachable.clone())).collect();
        *context.wakeups.write().expect("the lock is not poisoned") = wakeups;
        *self.0.slots.write().expect("the lock is not poisoned") = present;
    }

    /// Changes the identity and reconnects, because existing connections announced the old one.
    fn change_identity(&self, change: impl FnOnce(&mut PeerIdentity)) {
        let mut roster = self.roster();
        self.0.context.change_identity(change);
        self.connect_wanted(&mut roster);
        for slot in roster.slots.values() {
            slot.target.send_modify(|target| target.epoch += 1);
        }
    }

    fn check_size(&self, request: &Bytes) -> Result<(), RequestError> {
        let limit = self.0.context.settings.limits.frame_bytes;
        if request.len() > limit { Err(RequestError::NotSent(NotSent::TooLarge(limit))) } else { Ok(()) }
    }
}

fn late(time: Duration) -> RequestError {
    RequestError::Unknown(format!("no answer within {} ms", time.as_millis()))
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("identity", &self.0.context.identity()).finish_non_exhaustive()
    }
}
