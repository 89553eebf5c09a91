//! Passes frames from other nodes to the driver and their requests to the engine.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use abide_model::codec;
use abide_model::id::NodeId;
use abide_partition::Dropped;
use abide_peer::{
    Declined, PartStream, PeerCaller, PeerError, PeerHandler, PeerIdentity, PeerSettings, Peers, Refusal as PeerRefusal,
};
use bytes::Bytes;
use metrics::{Counter, counter};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::join::{self, Callers, EMPTY};
use super::wildcard;
use crate::cluster::wire::{Addresses, PeerRequest, PeerResponse, Reply, Request, WireRefusal};
use crate::cluster::{Claim, Unreached};
use crate::driver::{DriverHandle, PeerInput, decode_frame};
use crate::engine::Engine;
use crate::health::{Health, Phase};
use crate::transport::transfer;

/// Codes of declined requests. [`EMPTY`] is the fourth.
const NOT_UNDERSTOOD: u32 = 1;
const NOT_A_MEMBER: u32 = 2;
const NOT_READY: u32 = 3;

/// Handles incoming traffic from other nodes.
#[derive(Clone)]
pub struct PeerService {
    driver: DriverHandle,
    health: Health,
    /// Whether this node's folder belongs to no cluster yet.
    empty: Arc<AtomicBool>,
    callers: Callers,
    /// Set when the node is ready.
    engine: Arc<OnceLock<Engine>>,
    /// Frames for which the driver had no room.
    dropped: Counter,
}

impl PeerService {
    pub fn new(driver: DriverHandle, health: Health, empty: bool) -> Self {
        let empty = Arc::new(AtomicBool::new(empty));
        let dropped = counter!("abide_raft_messages_dropped_total", "reason" => Dropped::Full.label());
        Self { driver, health, empty, callers: Callers::default(), engine: Arc::default(), dropped }
    }

    pub fn callers(&self) -> &Callers {
        &self.callers
    }

    /// Records that the folder now belongs to a cluster.
    pub fn settle(&self) {
        self.empty.store(false, Ordering::Release);
    }

    /// Starts serving requests.
    pub fn open(&self, engine: Engine) {
        let _ = self.engine.set(engine);
    }

    /// Starts the transport with this service. Unlike the generic [`Peers::start`], it is compiled in this crate.
    pub fn listen(
        self,
        runtime: &Handle,
        listener: TcpListener,
        identity: PeerIdentity,
        settings: PeerSettings,
    ) -> Result<Peers, PeerError> {
        Peers::start(runtime, listener, identity, settings, self)
    }

    async fn answer(&self, from: &PeerCaller, request: Bytes) -> Result<PeerResponse, Declined> {
        let decline = |code, message: &str| Declined { code, message: message.to_owned() };
        let request: Request =
            codec::decode("a request", &request).map_err(|error| decline(NOT_UNDERSTOOD, &error.to_string()))?;
        let ask = request.ask.ok_or_else(|| decline(NOT_UNDERSTOOD, "unknown request type"))?;
        if let PeerRequest::Join(join) = &ask
            && let Err(refusal) =
                wildcard::check_join(&join.address, from.remote, self.engine.get().map(Engine::cluster))
        {
            tracing::warn!(remote = %from.remote, %refusal, "refused a joining node");
            return Ok(PeerResponse::Refused(refusal.into()));
        }
        if self.empty.load(Ordering::Acquire) {
            return Err(decline(EMPTY, "the node belongs to no cluster yet"));
        }
        let engine = self.engine.get().ok_or_else(|| decline(NOT_READY, "the node is starting"))?;
        if let PeerRequest::Join(join) = &ask
            && let Some(member) = join::live_member_at(engine.cluster(), join)
        {
            return Err(decline(
                NOT_READY,
                &format!("{member} is alive and has the same peer address as the joining node"),
            ));
        }
        match ask {
            PeerRequest::Join(join) => Ok(join::admit_node(engine, join)
                .await
                .map_or_else(|refusal| PeerResponse::Refused(WireRefusal::from(refusal)), PeerResponse::Joined)),
            _ if !from.member => Err(decline(NOT_A_MEMBER, "only members of the cluster may send this request")),
            PeerRequest::Meet(Addresses { nodes }) => {
                engine.cluster().locate(&nodes);
                Ok(PeerResponse::Met(Addresses { nodes: engine.cluster().reported_addresses() }))
            }
            PeerRequest::Leave(_) => {
                self.health.leave().await;
                Ok(PeerResponse::NoResult(true))
            }
            ask => Ok(engine.serve(ask).await),
        }
    }
}

impl PeerHandler for PeerService {
    fn received(&self, from: u32, frames: Vec<Bytes>) {
        for frame in frames {
            for input in decode_frame(NodeId(from), &frame) {
                // A full queue drops the message, as the network may.
                if !self.driver.mail(input) {
                    self.dropped.increment(1);
                }
            }
        }
    }

    async fn handle_request(&self, from: PeerCaller, request: Bytes) -> Result<Bytes, Declined> {
        let response = self.answer(&from, request).await?;
        Ok(codec::encode(&Reply { response: Some(response) }))
    }

    async fn streamed(&self, from: PeerCaller, header: Bytes, parts: PartStream) -> Result<Bytes, Declined> {
        if !from.member {
            return Err(Declined { code: NOT_A_MEMBER, message: "only members of the cluster send state".into() });
        }
        match transfer::receive(&self.driver, header, parts).await {
            Ok(()) => Ok(Bytes::new()),
            Err(reason) => {
                tracing::warn!(%reason, "rejected a snapshot");
                Err(Declined { code: NOT_UNDERSTOOD, message: reason.to_string() })
            }
        }
    }

    fn connected(&self, node: u32) {
        tracing::info!(node = %NodeId(node), "connected");
        if let Some(engine) = self.engine.get() {
            engine.cluster().reached(NodeId(node));
        }
    }

    fn disconnected(&self, node: u32) {
        tracing::info!(node = %NodeId(node), "disconnected");
        self.driver.mail(PeerInput::Disconnected(NodeId(node)));
        if let Some(engine) = self.engine.get() {
            engine.cluster().silent(NodeId(node));
        }
    }

    fn unreached(&self, node: u32, refusal: Option<PeerRefusal>, reason: &str) {
        if let Some(engine) = self.engine.get() {
            engine.cluster().not_reached(NodeId(node), Unreached { refusal, reason: reason.to_owned() });
        }
    }

    fn banned(&self, by: u32) {
        if self.health.phase() < Phase::Removed {
            self.health.note_removal(Some(NodeId(by)));
        }
    }

    fn refused(&self, from: &PeerIdentity, remote: SocketAddr, meant: Option<u32>, refusal: PeerRefusal) {
        let (Some(cluster), Some(node), Some(meant)) = (&from.cluster_id, from.node, meant) else { return };
        let by = NodeId(node);
        let meant = NodeId(meant);
        match (refusal, &from.address) {
            // A caller without a credential may still have this node's data, so it also prevents a second cluster.
            (PeerRefusal::NotJoined | PeerRefusal::Unauthenticated, Some(address)) => {
                self.callers.add(address.clone());
            }
            (PeerRefusal::OtherCluster, address) => {
                let Some(engine) = self.engine.get() else { return };
                let cluster_id = cluster.clone();
                let address = address.clone();
                let at = Instant::now();
                if engine.cluster().claimed(Claim { cluster_id, by, address, meant, at }) {
                    tracing::error!(
                        cluster, %by, %remote, %meant,
                        "a node of another cluster expects one of its members here; see `abide cluster status`"
                    );
                }
            }
            _ => {}
        }
    }
}
