//! The `/cluster` routes: nodes, partitions, settings and hashes.
//!
//! Any node answers from its own replica of meta and the last reports of the other nodes. A node that has just joined may have an
//! incomplete view. Orders go to the leader of meta or of the partition.

mod backups;
mod hashes;
mod leaders;
mod nodes;
mod orders;
mod picture;
pub(super) mod problems;
mod remove;
mod render;
mod settings;

use std::sync::Arc;

use abide_api::Partitions;
use abide_model::command::{Body as Order, MetaAction, MetaOrder};
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post, put};

use self::picture::Picture;
use super::answer;
use abide_engine::cluster::Cluster;
use abide_engine::cluster::wire::GroupChange;
use abide_engine::engine::Engine;
use abide_engine::membership::controller;
use abide_engine::membership::controller::send_wish;
use abide_engine::request::EngineError;
use abide_engine::transport::Transport;

/// The node operations that the cluster routes use.
pub(super) trait ClusterControl: Clone + Send + Sync + 'static {
    /// Returns this node's view of the cluster.
    fn cluster(&self) -> &Cluster;
    /// Sends an order to the meta group.
    fn order(&self, action: MetaAction) -> impl Future<Output = Result<Answer, EngineError>> + Send;
    /// Sends a group change to a leader. The message may be lost.
    fn wish(&self, leader: NodeId, wish: GroupChange);
}

#[derive(Clone)]
pub(super) struct NodeControl {
    pub(super) engine: Engine,
    pub(super) transport: Transport,
}

impl ClusterControl for NodeControl {
    fn cluster(&self) -> &Cluster {
        self.engine.cluster()
    }

    fn order(&self, action: MetaAction) -> impl Future<Output = Result<Answer, EngineError>> + Send {
        self.engine.order_in(PartitionId::META, Order::Meta(MetaOrder::new(action)))
    }

    fn wish(&self, leader: NodeId, wish: GroupChange) {
        send_wish(&self.engine, &self.transport, leader, wish);
    }
}

type Shared<H> = State<Arc<H>>;

pub(super) fn router<H: ClusterControl>(control: H) -> Router {
    Router::new()
        .route("/cluster", get(all::<H>))
        .route("/cluster/nodes", get(nodes::list::<H>))
        .route("/cluster/nodes/{id}", get(nodes::describe::<H>))
        .route("/cluster/nodes/{id}/drain", post(nodes::drain::<H>))
        .route("/cluster/nodes/{id}/activate", post(nodes::activate::<H>))
        .route("/cluster/nodes/{id}/remove", post(remove::remove::<H>))
        .route("/cluster/nodes/{id}/replace", post(remove::replace::<H>))
        .route("/cluster/partitions", get(partitions::<H>))
        .route("/cluster/partitions/{id}/leader", post(leaders::transfer::<H>))
        .route("/cluster/partitions/{id}/pin", put(leaders::pin::<H>).delete(leaders::unpin::<H>))
        .route("/cluster/leaders/balance", post(leaders::balance::<H>))
        .route("/cluster/settings", get(settings::list::<H>))
        .route("/cluster/settings/{name}", get(settings::one::<H>).put(settings::set::<H>).delete(settings::unset::<H>))
        .route("/cluster/hashes", get(hashes::show::<H>))
        .route("/cluster/hashes/check", post(hashes::check::<H>))
        .with_state(Arc::new(control))
}

async fn all<H: ClusterControl>(State(control): Shared<H>) -> Response {
    let picture = Picture::of(control.cluster());
    let cluster = &picture.wanted.cluster;
    answer::json(&abide_api::Cluster {
        cluster_id: Some(cluster.cluster_id.clone()).filter(|id| !id.is_empty()),
        asked: picture.asked.to_string(),
        features: cluster.features,
        settings: settings::values(&picture.wanted),
        nodes: render::nodes(&picture),
        partitions: render::partitions(&picture),
        backups: Some(backups::summary(&picture)),
        problems: problems::find(&picture),
    })
}

async fn partitions<H: ClusterControl>(State(control): Shared<H>) -> Response {
    answer::json(&Partitions { partitions: render::partitions(&Picture::of(control.cluster())) })
}

#[cfg(test)]
mod tests;
