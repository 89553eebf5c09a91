//! Removes and replaces nodes.
//!
//! | node | remove | remove with `force` | replace |
//! |---|---|---|---|
//! | removed | done | done | done |
//! | empty | removed, once its requests have ended | the same | removed, if it is dead; else 409 |
//! | alive, not empty | 409: drain it first | 409 | 409: drain it |
//! | dead, not empty | 409 | removed: its groups continue with their other replicas | drained, and removed in the background; 202 |
//!
//! A node cannot be removed while one of its groups has no leader, because data that only this node holds would be
//! lost. The meta group makes the final decision and never removes the last active node.

use std::time::Duration;

use abide_engine::health::Phase;
use abide_model::command::{MetaAction, PlaceReplicas};
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{NodeState, PlacementRow};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use tokio::time::{Instant, sleep};

use super::super::answer::{self, AdminError};
use super::super::request::Parameters;
use super::control::ClusterControl;
use super::nodes::{details, set_state};
use super::orders;
use super::text::named;
use super::view::ClusterView;

/// The maximum number of attempts to remove a dead node from the placements. The meta leader may change them
/// concurrently.
const ATTEMPTS: usize = 5;
/// Maximum time that a removal waits for the groups that the node has already left.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const SETTLE_POLL: Duration = Duration::from_millis(50);
const LIVENESS_POLL: Duration = Duration::from_millis(500);

pub(super) fn routes<H: ClusterControl>() -> Router<H> {
    Router::new()
        .route("/cluster/nodes/{id}/remove", post(remove::<H>))
        .route("/cluster/nodes/{id}/replace", post(replace::<H>))
}

async fn remove<H: ClusterControl>(
    State(control): State<H>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let node = orders::node(&id)?;
    let force = parameters.flag("force")?;
    let view = settled_view(&control, node).await;
    let gone = view.row(node)?.state() == NodeState::Removed;
    if !gone && !view.is_empty(node) {
        may_be_forced(&view, node, force)?;
        abandon(&control, node).await?;
    }

    // The meta group refuses the removal unless another node is active, and the node must then keep serving.
    let has_heir = view.wanted.nodes.iter().any(|(other, row)| *other != node && row.state() == NodeState::Active);
    if !gone && has_heir && view.is_alive(node) {
        // A node never reopens its ingress, so the removal must continue if the client disconnects.
        let removal = tokio::spawn(remove_running(control.clone(), node));
        removal.await.unwrap_or_else(|_| Err(AdminError::not_ready(Phase::Stopping)))?;
    } else {
        set_state(&control, node, NodeState::Removed).await?;
    }

    // The tables of a node that has removed itself may never show that.
    let mut removed = details(&ClusterView::of(control.cluster()), node);
    removed.node.state = Some(abide_api::NodeState::Removed);
    removed.left = None;
    removed.note = None;
    Ok(answer::json(&removed))
}

/// Removes an empty node after its requests in flight have ended. The other nodes refuse a removed node, so those
/// requests could no longer receive their results.
async fn remove_running<H: ClusterControl>(control: H, node: NodeId) -> Result<(), AdminError> {
    // An active node could receive replicas during the wait.
    if ClusterView::of(control.cluster()).state(node) == Some(NodeState::Active) {
        set_state(&control, node, NodeState::Draining).await?;
    }

    let until_dead = async {
        while ClusterView::of(control.cluster()).is_alive(node) {
            sleep(LIVENESS_POLL).await;
        }
    };
    tokio::select! {
        () = control.request_leave(node) => {}
        () = until_dead => {}
    }

    // A node that removes itself may receive no answer, because the others refuse it from then on.
    tokio::select! {
        result = set_state(&control, node, NodeState::Removed) => result,
        () = control.own_removal(), if node == control.cluster().node() => Ok(()),
    }
}

/// Returns the view once a node without placements counts as empty, or after [`SETTLE_TIME`].
///
/// Only a group's leader can confirm that the node has left. The cluster balances its leaders after a drain, so an
/// empty node can look occupied again for a moment.
async fn settled_view<H: ClusterControl>(control: &H, node: NodeId) -> ClusterView {
    let deadline = Instant::now() + SETTLE_TIME;
    loop {
        let view = ClusterView::of(control.cluster());
        let is_placed = |partition: &PartitionId| view.placement(*partition).is_ok_and(|row| row.on(node).is_some());
        let has_left = view.state(node) == Some(NodeState::Draining) && !view.left_on(node).iter().any(is_placed);
        if !has_left || view.is_empty(node) || Instant::now() >= deadline {
            return view;
        }
        sleep(SETTLE_POLL).await;
    }
}

/// Moves a dead node's replicas to other nodes, and removes it once it is empty.
async fn replace<H: ClusterControl>(State(control): State<H>, Path(id): Path<String>) -> Result<Response, AdminError> {
    let node = orders::node(&id)?;
    let view = ClusterView::of(control.cluster());
    let state = view.row(node)?.state();
    if state != NodeState::Removed && view.is_alive(node) {
        return Err(AdminError::conflict(format!(
            "{node} is alive, and only a dead node can be replaced; drain it, then remove it"
        )));
    }
    let empty = state != NodeState::Removed && view.is_empty(node);
    match state {
        NodeState::Removed => {}
        _ if empty => set_state(&control, node, NodeState::Removed).await?,
        NodeState::Draining if view.row(node)?.replaced => {}
        NodeState::Active | NodeState::Draining => {
            let shows = |wanted: &abide_placement::Wanted| {
                wanted.nodes.get(&node).is_some_and(|row| row.state() != NodeState::Active)
            };
            orders::apply(&control, MetaAction::ReplaceNode(node.0), shows).await?;
        }
    }
    let view = ClusterView::of(control.cluster());
    let done = empty || view.state(node) == Some(NodeState::Removed);
    let status = if done { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok(answer::json_with(status, &details(&view, node)))
}

/// Checks that a node that still has replicas may be removed.
fn may_be_forced(view: &ClusterView, node: NodeId, force: bool) -> Result<(), AdminError> {
    let left = view.left_on(node);
    if view.is_alive(node) {
        let text = if view.state(node) == Some(NodeState::Draining) {
            let why = view.stuck(node).map_or_else(String::new, |why| format!(": {why}"));
            format!("{node} is not empty yet: {} left{why}", named(&left))
        } else {
            format!("{node} is alive and has {}; drain it first, and remove it when it is empty", named(&left))
        };
        return Err(AdminError::conflict(text));
    }
    if !force {
        return Err(AdminError::conflict(format!(
            "{node} is dead and had {}. Restart it, or `replace` it to rebuild its replicas first. `force=true` \
             abandons them, and the partitions continue with their remaining replicas",
            named(&left)
        )));
    }
    let leaderless: Vec<_> = left.iter().copied().filter(|partition| view.group(*partition).is_none()).collect();
    if !leaderless.is_empty() {
        return Err(AdminError::conflict(format!(
            "{node} cannot be removed: {} without a leader. Data that only {node} holds would be lost; restart it, \
             or save the other nodes with `abide snapshot create --data` and restore the cluster",
            named(&leaderless)
        )));
    }
    Ok(())
}

/// Removes a dead node from all placements.
async fn abandon<H: ClusterControl>(control: &H, node: NodeId) -> Result<(), AdminError> {
    let mut refused = None;
    for _ in 0..ATTEMPTS {
        let wanted = control.cluster().wanted();
        let on_it = |(partition, row): &(&PartitionId, &PlacementRow)| {
            **partition != PartitionId::META && row.on(node).is_some()
        };
        let held: Vec<_> = wanted.placements.iter().filter(on_it).collect();
        if held.is_empty() {
            return Ok(());
        }
        for (partition, row) in held {
            let version = row.version;
            let replicas: Vec<u64> =
                row.wanted().filter(|replica| replica.node != node).map(|replica| replica.to_u64()).collect();
            if replicas.is_empty() {
                return Err(AdminError::conflict(format!(
                    "{node} cannot be removed: it has the only replica of {partition}"
                )));
            }
            let command = MetaAction::Place(PlaceReplicas { partition: partition.0, replicas, version });
            let shows = |wanted: &abide_placement::Wanted| {
                wanted.placements.get(partition).is_some_and(|row| row.version > version)
            };
            match orders::apply(control, command, shows).await {
                Ok(()) => {}
                // The placement changed concurrently.
                Err(error) if error.status == StatusCode::CONFLICT => refused = Some(error),
                Err(error) => return Err(error),
            }
        }
    }
    Err(refused.unwrap_or_else(|| AdminError::conflict(format!("replicas were placed on {node} again; retry"))))
}
