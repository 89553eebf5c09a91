//! Raises a held feature level without restarts.

use std::time::Duration;

use abide_api::RaisedLevel;
use abide_engine::cluster::Cluster;
use abide_model::codec;
use abide_model::table::NodeState;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;

use super::super::answer::{self, AdminError};
use super::control::ClusterControl;
use super::orders;
use super::view::ClusterView;

/// The time for all nodes to learn of the order and offer the level. They need about a second.
const RISE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn routes<H: ClusterControl>() -> Router<H> {
    Router::new().route("/cluster/features/raise", post(raise::<H>))
}

async fn raise<H: ClusterControl>(State(control): State<H>) -> Result<Response, AdminError> {
    let cluster = control.cluster();
    let wanted = codec::features();
    check_nodes(&ClusterView::of(cluster), wanted)?;

    cluster.lift_holds(wanted);
    let has_risen = |cluster: &Cluster| cluster.wanted().cluster.features >= wanted;
    let is_done = orders::wait_until(cluster, has_risen, RISE_TIMEOUT).await;

    let status = if is_done { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok(answer::json_with(status, &RaisedLevel { features: cluster.wanted().cluster.features, wanted }))
}

/// Refuses the order unless it can take effect now. It would otherwise end the chance to roll back at some later time.
fn check_nodes(view: &ClusterView, wanted: u32) -> Result<(), AdminError> {
    if view.wanted.nodes.is_empty() {
        return Err(AdminError::conflict(format!("{} does not know the cluster yet", view.own_node)));
    }

    let must_rise = view.wanted.cluster.features < wanted;
    for (node, row) in view.wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed) {
        if must_rise && (!view.is_alive(*node) || view.is_stopping(*node)) {
            return Err(AdminError::conflict(format!(
                "the level rises only while all nodes run: start or remove {node}"
            )));
        }

        let level = view.build_level(*node, row);
        if level > wanted || (must_rise && level < wanted) {
            return Err(AdminError::conflict(format!(
                "the build of {node} has level {level}, and that of {} has level {wanted}: upgrade all nodes first",
                view.own_node
            )));
        }
    }
    Ok(())
}
