//! The network of a simulated cluster. It delays frames and requests, and drops them on cut links.
//!
//! It gives the same guarantees as the real transport (`abide-peer`):
//!
//! * Messages between two processes arrive in order or not at all.
//! * No message from an earlier process arrives after one from a later process.
//! * A connection to a silent peer closes within three seconds, and both ends are notified.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_model::codec;
use abide_model::id::NodeId;
use abide_peer::{Declined, PartStream, PeerCaller, PeerHandler as _, StreamTruncated};
use bytes::Bytes;
use futures_util::stream::unfold;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::forwarding::{ForwardingFaults, Orphan, WireCanary};
use super::hooks::MachineHooks;
use super::process::ProcessTasks;
use crate::changes::Changes;
use crate::cluster::wire::{PeerResponse, Request};
use crate::cluster::{FrameSender, PeerRequester, RequestFailure};
use crate::membership::PeerService;
use crate::transport::read_reply;

/// The timeout of a silent connection, as in the real transport.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time until peers see the connections of a dead process reset.
const RESET: Duration = Duration::from_millis(2);
/// Maximum number of frames in flight from one node to another. Further frames are dropped, and raft recovers from the
/// loss.
const FRAMES_MAX: usize = 4_096;
/// Maximum frame size in bytes; larger frames are dropped. It is an eighth of the real limit, so a smaller backlog
/// exposes oversized frames. Simulated commands must not exceed 3 MiB.
pub(super) const FRAME_BYTES_MAX: usize = 4 << 20;
/// Snapshots travel in pieces of this size, so that frames can interleave.
const PIECE_BYTES: usize = 64 << 10;

/// The latency and bandwidth of a link.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Shortest delay.
    pub least: Duration,
    /// Longest delay.
    pub most: Duration,
    /// Bytes that a link carries in a millisecond.
    pub bytes_per_ms: u64,
}

impl Default for Pace {
    fn default() -> Self {
        Self { least: Duration::from_millis(1), most: Duration::from_millis(3), bytes_per_ms: 100_000 }
    }
}

#[derive(Clone)]
pub(crate) struct Network(Arc<Inner>);

struct Inner {
    state: Mutex<NetworkState>,
    /// Signals every change of a connection.
    changes: Changes,
}

struct NetworkState {
    random: ChaCha8Rng,
    pace: Pace,
    forwarding: ForwardingFaults,
    processes: BTreeMap<NodeId, ProcessEndpoint>,
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Directions whose connection has timed out.
    broken: BTreeSet<(NodeId, NodeId)>,
    /// The arrival time of the last message in each direction.
    busy_until: BTreeMap<(NodeId, NodeId), Instant>,
    /// The number of large snapshots in flight to each node.
    states: BTreeMap<NodeId, usize>,
}

/// The network endpoint of a process.
#[derive(Clone)]
struct ProcessEndpoint {
    boot: u64,
    service: PeerService,
    tasks: ProcessTasks,
    /// Incoming frames by sender.
    frames: BTreeMap<NodeId, mpsc::Sender<(Instant, Bytes)>>,
}

/// The node and boot id of each end.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Connection {
    from: (NodeId, u64),
    to: (NodeId, u64),
}

impl NetworkState {
    /// Applies `change` to both directions of a link. Returns the service and the remote node of each end whose
    /// connection changed.
    fn ends(
        &mut self,
        one: NodeId,
        other: NodeId,
        change: impl Fn(&mut Self, (NodeId, NodeId)) -> bool,
    ) -> Vec<(PeerService, NodeId)> {
        let mut ends = Vec::new();
        for (from, to) in [(one, other), (other, one)] {
            if change(self, (from, to))
                && let Some(process) = self.processes.get(&from)
            {
                ends.push((process.service.clone(), to));
            }
        }
        ends
    }
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        let state = NetworkState {
            random: ChaCha8Rng::seed_from_u64(seed),
            pace: Pace::default(),
            forwarding: ForwardingFaults::default(),
            processes: BTreeMap::new(),
            cut: BTreeSet::new(),
            broken: BTreeSet::new(),
            busy_until: BTreeMap::new(),
            states: BTreeMap::new(),
        };
        Self(Arc::new(Inner { state: Mutex::new(state), changes: Changes::new() }))
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changed(&self) {
        self.0.changes.notify();
    }

    pub(crate) fn set_pace(&self, pace: Pace) {
        self.state().pace = pace;
    }

    pub(crate) fn disturb_forwarding(&self, breaks: u64, canary: Option<WireCanary>) {
        let forwarding = &mut self.state().forwarding;
        forwarding.breaks = breaks;
        forwarding.canary = canary;
    }

    /// Like [`Network::ask`], with the faults of forwarded requests.
    async fn ask_disturbed(
        &self,
        from: NodeId,
        to: NodeId,
        mut request: Request,
    ) -> Result<PeerResponse, RequestFailure> {
        let (held, orphan) = {
            let NetworkState { forwarding, random, .. } = &mut *self.state();
            forwarding.apply_canary(&mut request);
            (forwarding.release(from, to, &request), forwarding.strike(from, to, &request, random))
        };
        let deliver = |request: Request, delay: Duration| {
            let network = self.clone();
            tokio::spawn(async move {
                sleep(delay).await;
                // The answer is lost with the connection.
                let _ = network.ask(Some(from), to, request).await;
            });
        };
        if let Some(held) = held {
            deliver(held, Duration::ZERO);
            sleep(RESET).await;
        }
        let early_ack = self.state().forwarding.early_ack(&request);
        if let Some(response) = early_ack {
            deliver(request, RESET);
            return Ok(response);
        }
        match orphan {
            None => {
                let response = self.ask(Some(from), to, request).await?;
                return Ok(self.state().forwarding.alter_response(response));
            }
            Some(Orphan::Late(delay)) => deliver(request, delay),
            Some(Orphan::Lost | Orphan::Held) => {}
        }
        sleep(RESET).await;
        Err(RequestFailure::Unknown("the connection was reset".into()))
    }

    /// Connects a new process.
    pub(crate) fn open(&self, node: NodeId, boot: u64, service: PeerService, tasks: ProcessTasks) {
        let others: Vec<_> = {
            let mut state = self.state();
            state.processes.insert(node, ProcessEndpoint { boot, service, tasks, frames: BTreeMap::new() });
            state.broken.retain(|(from, to)| *from != node && *to != node);
            state
                .processes
                .iter()
                .filter(|(other, _)| **other != node)
                .map(|(other, it)| (*other, it.clone()))
                .collect()
        };
        for (_, other) in others {
            other.service.connected(node.0);
        }
        self.changed();
    }

    /// Disconnects a dead process and notifies its peers.
    pub(crate) fn close(&self, node: NodeId) {
        let Some(gone) = self.state().processes.remove(&node) else { return };
        let network = self.clone();
        tokio::spawn(async move {
            sleep(RESET).await;
            let others: Vec<_> = {
                let state = network.state();
                // The node may have restarted and reconnected already.
                if state.processes.get(&node).is_some_and(|now| now.boot != gone.boot) {
                    return;
                }
                state.processes.values().cloned().collect()
            };
            for other in others {
                other.service.disconnected(node.0);
            }
            network.changed();
        });
        self.changed();
    }

    pub(crate) fn cut(&self, from: NodeId, to: NodeId, cut: bool) {
        if cut {
            if self.state().cut.insert((from, to)) {
                let network = self.clone();
                tokio::spawn(async move {
                    sleep(SILENCE_MAX).await;
                    network.time_out(from, to);
                });
            }
            return;
        }
        let healed = {
            let mut state = self.state();
            state.cut.remove(&(from, to));
            let whole = !state.cut.contains(&(to, from));
            if whole { state.ends(from, to, |state, direction| state.broken.remove(&direction)) } else { Vec::new() }
        };
        for (service, other) in healed {
            service.connected(other.0);
        }
        self.changed();
    }

    /// Closes a link's connections in both directions if it is still cut.
    fn time_out(&self, from: NodeId, to: NodeId) {
        let ends = {
            let mut state = self.state();
            let cut = state.cut.contains(&(from, to));
            if cut { state.ends(from, to, |state, direction| state.broken.insert(direction)) } else { Vec::new() }
        };
        for (service, other) in ends {
            service.disconnected(other.0);
        }
        self.changed();
    }

    fn connection(&self, from: NodeId, to: NodeId) -> Option<Connection> {
        let state = self.state();
        if state.broken.contains(&(from, to)) {
            return None;
        }
        let boot = |node| Some((node, state.processes.get(&node)?.boot));
        Some(Connection { from: boot(from)?, to: boot(to)? })
    }

    /// Waits until `connection` breaks.
    async fn lost(&self, connection: Connection) {
        let mut changes = self.0.changes.watch();
        while self.connection(connection.from.0, connection.to.0) == Some(connection) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Queues `bytes` on a link and returns their arrival time.
    fn arrival(&self, from: NodeId, to: NodeId, bytes: usize) -> Instant {
        let mut state = self.state();
        let Pace { least, most, bytes_per_ms } = state.pace;
        let spread = u64::try_from((most.saturating_sub(least)).as_millis()).unwrap_or(0) + 1;
        let delay = least + Duration::from_millis(state.random.next_u64() % spread);
        let transfer = Duration::from_millis(bytes as u64 / bytes_per_ms.max(1));
        let free = state.busy_until.get(&(from, to)).copied().unwrap_or_else(Instant::now);
        let arrives = free.max(Instant::now() + delay) + transfer;
        state.busy_until.insert((from, to), arrives);
        arrives
    }

    /// Waits for a message that is due at `arrives`. A briefly cut link delays it. Returns `false` if the connection
    /// broke meanwhile.
    async fn travel(&self, from: NodeId, to: NodeId, arrives: Instant) -> bool {
        sleep_until(arrives).await;
        let mut changes = self.0.changes.watch();
        loop {
            {
                let state = self.state();
                if state.broken.contains(&(from, to)) {
                    return false;
                }
                if !state.cut.contains(&(from, to)) {
                    return true;
                }
            }
            if changes.changed().await.is_err() {
                return false;
            }
        }
    }

    fn send_frame(&self, from: NodeId, to: NodeId, frame: Bytes) {
        if frame.len() > FRAME_BYTES_MAX {
            return;
        }
        let arrives = self.arrival(from, to, frame.len());
        let network = self.clone();
        let mut state = self.state();
        if state.broken.contains(&(from, to)) {
            return;
        }
        let Some(process) = state.processes.get_mut(&to) else { return };
        let frames = process.frames.entry(from).or_insert_with(|| {
            let (sender, mut frames) = mpsc::channel::<(Instant, Bytes)>(FRAMES_MAX);
            let service = process.service.clone();
            process.tasks.spawn(async move {
                while let Some((arrives, frame)) = frames.recv().await {
                    if network.travel(from, to, arrives).await {
                        service.received(from.0, vec![frame]);
                    }
                }
            });
            sender
        });
        // A full queue drops the frame.
        let _ = frames.try_send((arrives, frame));
    }

    /// Runs `visit` in another node's process, with the delays of a round trip.
    async fn visit<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        from: NodeId,
        to: NodeId,
        bytes: usize,
        visit: impl FnOnce(PeerService) -> F,
    ) -> Result<T, RequestFailure> {
        let connection =
            self.connection(from, to).ok_or_else(|| RequestFailure::NotSent("there is no connection".into()))?;
        let round_trip = async {
            self.travel(from, to, self.arrival(from, to, bytes)).await.then_some(())?;
            let target = self.state().processes.get(&to).cloned()?;
            let (answer, answered) = oneshot::channel();
            let visiting = visit(target.service);
            target.tasks.spawn(async move {
                let mut answer = answer;
                // Cancel the request if the caller stops waiting.
                let result = tokio::select! {
                    biased;
                    () = answer.closed() => return,
                    result = visiting => result,
                };
                let _ = answer.send(result);
            });
            let result = answered.await.ok()?;
            self.travel(to, from, self.arrival(to, from, 0)).await.then_some(result)
        };
        tokio::select! {
            biased;
            result = round_trip => result.ok_or_else(|| RequestFailure::Unknown("the other process is gone".into())),
            () = self.lost(connection) => Err(RequestFailure::Unknown("the connection is gone".into())),
        }
    }

    pub(crate) fn is_sent_state(&self, to: NodeId) -> bool {
        self.state().states.contains_key(&to)
    }

    /// Sends a snapshot. The connection can break after any part.
    pub(crate) async fn stream(
        &self,
        from: NodeId,
        to: NodeId,
        header: Bytes,
        parts: Vec<Bytes>,
    ) -> Result<(), String> {
        let is_large = parts.iter().map(Bytes::len).sum::<usize>() > PIECE_BYTES;
        let _guard = is_large.then(|| TransferGuard::new(self, to));
        let caller = caller(Some(from));
        let network = self.clone();
        let parts = unfold((network, parts.into_iter()), move |(network, mut parts)| async move {
            let part = parts.next()?;
            let mut arrives = true;
            for piece in part.chunks(PIECE_BYTES) {
                arrives = arrives && network.travel(from, to, network.arrival(from, to, piece.len())).await;
            }
            let part =
                arrives.then_some(part).ok_or_else(|| StreamTruncated { reason: "the connection is gone".into() });
            Some((part, (network, parts)))
        });
        let taken = self.visit(from, to, header.len(), |service| async move {
            service.streamed(caller, header, PartStream::of(parts)).await
        });
        taken.await.map_err(|error| error.to_string())?.map(drop).map_err(|declined| declined.message)
    }

    /// Sends a request. `from` is `None` for a node that has not joined yet.
    pub(crate) async fn ask(
        &self,
        from: Option<NodeId>,
        to: NodeId,
        request: Request,
    ) -> Result<PeerResponse, RequestFailure> {
        let request = codec::encode(&request);
        let caller = caller(from);
        let answer = async move |service: PeerService, request: Bytes| service.handle_request(caller, request).await;
        let reply: Result<Bytes, Declined> = match from {
            Some(from) => {
                let bytes = request.len();
                self.visit(from, to, bytes, |service| answer(service, request)).await?
            }
            None => {
                let service = self.state().processes.get(&to).map(|process| process.service.clone());
                answer(service.ok_or_else(|| RequestFailure::NotSent("the node is down".into()))?, request).await
            }
        };
        read_reply(&reply.map_err(|declined| RequestFailure::NotSent(declined.message))?)
    }
}

/// Counts a snapshot transfer until it is dropped.
struct TransferGuard(Network, NodeId);

impl TransferGuard {
    fn new(network: &Network, to: NodeId) -> Self {
        *network.state().states.entry(to).or_default() += 1;
        Self(network.clone(), to)
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.0.state().states.entry(self.1) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

fn caller(node: Option<NodeId>) -> PeerCaller {
    PeerCaller {
        node: node.map(|node| node.0),
        remote: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        member: node.is_some(),
        protocol: 1,
        build: "simulated".into(),
    }
}

pub(crate) struct NetworkSender {
    pub(crate) network: Network,
    pub(crate) node: NodeId,
    pub(super) hooks: MachineHooks,
}

impl FrameSender for NetworkSender {
    fn send(&self, to: NodeId, frame: Bytes) {
        if let Some(frame) = self.hooks.edit_frame(to, frame) {
            self.network.send_frame(self.node, to, frame);
        }
    }
}

impl PeerRequester for NetworkSender {
    fn request(
        &self,
        to: NodeId,
        request: Request,
        patience: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<PeerResponse, RequestFailure>> + Send + '_>> {
        Box::pin(async move {
            let result = timeout(patience, self.network.ask_disturbed(self.node, to, request)).await;
            result.unwrap_or_else(|_| Err(RequestFailure::Unknown("the request timed out".into())))
        })
    }
}
