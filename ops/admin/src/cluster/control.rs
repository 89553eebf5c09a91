//! The node operations behind the cluster routes. Tests replace them to describe clusters with failed nodes.

use std::time::Duration;

use abide_engine::cluster::Cluster;
use abide_engine::cluster::wire::GroupChange;
use abide_engine::engine::Engine;
use abide_engine::health::Health;
use abide_engine::membership::controller::send_group_change;
use abide_engine::request::EngineError;
use abide_engine::transport::Transport;
use abide_model::command::{Body, MetaAction, MetaCommand};
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};

/// Maximum time that a removal waits for the node's requests. The node's own settings normally end the wait much sooner.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(60 * 60);

pub(crate) trait ClusterControl: Clone + Send + Sync + 'static {
    /// Returns this node's view of the cluster.
    fn cluster(&self) -> &Cluster;
    /// Returns the name under which a service is stored.
    fn stored_name<'a>(&'a self, service: &'a str) -> &'a str {
        service
    }
    /// Sends a command to the meta group.
    fn propose(&self, action: MetaAction) -> impl Future<Output = Result<Answer, EngineError>> + Send;
    /// Sends a group change to a leader. The message may be lost.
    fn change_group(&self, leader: NodeId, change: GroupChange);
    /// Makes a node close its ingress, and waits until its requests in flight have ended.
    fn request_leave(&self, node: NodeId) -> impl Future<Output = ()> + Send;
    /// Waits until another node has reported that this one is removed.
    fn own_removal(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

#[derive(Clone)]
pub(crate) struct NodeControl {
    pub(crate) engine: Engine,
    pub(crate) transport: Transport,
    pub(crate) health: Health,
}

impl ClusterControl for NodeControl {
    fn cluster(&self) -> &Cluster {
        self.engine.cluster()
    }

    fn stored_name<'a>(&'a self, service: &'a str) -> &'a str {
        self.engine.registry().stored_name(service)
    }

    fn propose(&self, action: MetaAction) -> impl Future<Output = Result<Answer, EngineError>> + Send {
        self.engine.propose_in(PartitionId::META, Body::Meta(MetaCommand::new(action)))
    }

    fn change_group(&self, leader: NodeId, change: GroupChange) {
        send_group_change(&self.engine, &self.transport, leader, change);
    }

    async fn own_removal(&self) {
        self.health.removed().await;
    }

    async fn request_leave(&self, node: NodeId) {
        if node == self.cluster().node() {
            self.health.leave().await;
        } else if let Err(error) = self.engine.request_leave(node, LEAVE_TIME_MAX).await {
            // The node may have stopped meanwhile, which must not prevent its removal.
            tracing::debug!(%node, %error, "the node has not confirmed that its requests have ended");
        }
    }
}
