//! The `/cluster` routes: nodes, partitions, settings and hashes.
//!
//! Any node answers from its own replica of meta and the last reports of the other nodes. A node that has just joined
//! may have an incomplete view. Orders go to the leader of meta or of the partition.

mod backups;
mod control;
mod features;
mod hashes;
mod leaders;
mod nodes;
mod orders;
pub(super) mod problems;
mod quotas;
mod remove;
mod render;
pub(super) mod rollout;
mod settings;
mod symptoms;
mod text;
mod view;

use abide_api::Partitions;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;

use self::control::ClusterControl;
pub(super) use self::control::NodeControl;
use self::view::ClusterView;
use super::answer;

pub(super) fn router<H: ClusterControl>(control: H) -> Router {
    Router::new()
        .route("/cluster", get(all::<H>))
        .route("/cluster/partitions", get(partitions::<H>))
        .merge(nodes::routes())
        .merge(remove::routes())
        .merge(leaders::routes())
        .merge(features::routes())
        .merge(settings::routes())
        .merge(quotas::routes())
        .merge(hashes::routes())
        .with_state(control)
}

async fn all<H: ClusterControl>(State(control): State<H>) -> Response {
    let view = ClusterView::of(control.cluster());
    let cluster = &view.wanted.cluster;
    answer::json(&abide_api::Cluster {
        cluster_id: Some(cluster.cluster_id.clone()).filter(|id| !id.is_empty()),
        asked: view.own_node.to_string(),
        features: cluster.features,
        settings: settings::values(&view.wanted),
        nodes: render::nodes(&view),
        partitions: render::partitions(&view),
        backups: backups::summary(&view),
        problems: problems::find(&view),
        rollout: rollout::find(&view),
    })
}

async fn partitions<H: ClusterControl>(State(control): State<H>) -> Response {
    answer::json(&Partitions { partitions: render::partitions(&ClusterView::of(control.cluster())) })
}

#[cfg(test)]
mod tests;
