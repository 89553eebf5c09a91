//! The `/cluster` routes: nodes, partitions, settings and hashes.
//!
//! Any node answers from its own replica of meta and the last reports of the other nodes. A node that has just joined may have an
//! incomplete view. Orders go to the leader of meta or of the partition.

mod backups;
mod control;
mod hashes;
mod leaders;
mod nodes;
mod orders;
mod picture;
pub(super) mod problems;
mod remove;
mod render;
mod settings;
mod text;

use abide_api::Partitions;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;

use self::control::ClusterControl;
pub(super) use self::control::NodeControl;
use self::picture::Picture;
use super::answer;

pub(super) fn router<H: ClusterControl>(control: H) -> Router {
    Router::new()
        .route("/cluster", get(all::<H>))
        .route("/cluster/partitions", get(partitions::<H>))
        .merge(nodes::routes())
        .merge(remove::routes())
        .merge(leaders::routes())
        .merge(settings::routes())
        .merge(hashes::routes())
        .with_state(control)
}

async fn all<H: ClusterControl>(State(control): State<H>) -> Response {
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

async fn partitions<H: ClusterControl>(State(control): State<H>) -> Response {
    answer::json(&Partitions { partitions: render::partitions(&Picture::of(control.cluster())) })
}

#[cfg(test)]
mod tests;
