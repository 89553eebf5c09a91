//! The node operations behind the cluster routes. Tests replace them to describe clusters with failed nodes.

use abide_engine::cluster::Cluster;
use abide_engine::cluster::wire::GroupChange;
use abide_engine::engine::Engine;
use abide_engine::membership::controller::send_group_change;
use abide_engine::request::EngineError;
use abide_engine::transport::Transport;
use abide_model::command::{Body as Order, MetaAction, MetaCommand};
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};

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
}

#[derive(Clone)]
pub(crate) struct NodeControl {
    pub(crate) engine: Engine,
    pub(crate) transport: Transport,
}

impl ClusterControl for NodeControl {
    fn cluster(&self) -> &Cluster {
        self.engine.cluster()
    }

    fn stored_name<'a>(&'a self, service: &'a str) -> &'a str {
        self.engine.registry().stored_name(service)
    }

    fn propose(&self, action: MetaAction) -> impl Future<Output = Result<Answer, EngineError>> + Send {
        self.engine.propose_in(PartitionId::META, Order::Meta(MetaCommand::new(action)))
    }

    fn change_group(&self, leader: NodeId, change: GroupChange) {
        send_group_change(&self.engine, &self.transport, leader, change);
    }
}
