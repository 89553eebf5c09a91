//! Transfers, pins and balances leaders.

use std::time::Duration;

use abide_api::{NodeBody, PartitionMoved, Transfer, Transfers};
use abide_model::command::{MetaAction, PinLeader};
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::NodeState;
use abide_placement::{Action, PlanLimits, plan};
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::{post, put};

use super::super::answer::{self, AdminError};
use super::control::ClusterControl;
use super::view::ClusterView;
use super::{orders, render};
use abide_engine::cluster::wire::GroupChange;

/// The timeout of a transfer, including the time until this node learns of it.
const TRANSFER_TIME: Duration = Duration::from_secs(3);
/// The interval for resending a transfer request, which may be lost.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn routes<H: ClusterControl>() -> Router<H> {
    Router::new()
        .route("/cluster/partitions/{id}/leader", post(transfer::<H>))
        .route("/cluster/partitions/{id}/pin", put(pin::<H>).delete(unpin::<H>))
        .route("/cluster/leaders/balance", post(balance::<H>))
}

/// Transfers leadership to another node.
async fn transfer<H: ClusterControl>(
    State(control): State<H>,
    Path(id): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let partition = orders::partition(&id)?;
    let to = orders::node(&orders::body::<NodeBody>(body).await?.node)?;
    let view = ClusterView::of(control.cluster());
    let (from, successor) = successor(&view, partition, to)?;
    let leads =
        || ClusterView::of(control.cluster()).group(partition).and_then(|group| group.leader) == Some(successor);
    let change = GroupChange { partition: partition.0, transfer_to: successor.to_u64(), ..GroupChange::default() };
    let (mut done, mut waited) = (from == to, Duration::ZERO);
    while !done && waited < TRANSFER_TIME {
        let leader = ClusterView::of(control.cluster()).group(partition).and_then(|group| group.leader);
        control.change_group(leader.map_or(from, |leader| leader.node), change.clone());
        done = orders::wait_until(control.cluster(), |_| leads(), RESEND_INTERVAL).await;
        waited += RESEND_INTERVAL;
    }
    if !done {
        return Err(AdminError::conflict(format!(
            "{from} did not transfer {partition} to {to} within {TRANSFER_TIME:?}; check the leader and retry"
        )));
    }
    let partition = render::partition(&ClusterView::of(control.cluster()), partition);
    Ok(answer::json(&PartitionMoved { partition, from: from.to_string() }))
}

/// Returns the leading node and the replica on `to` that can take over. Fails with the reason if there is none.
fn successor(view: &ClusterView, partition: PartitionId, to: NodeId) -> Result<(NodeId, ReplicaId), AdminError> {
    let placement = view.placement(partition)?;
    let state = view.row(to)?.state();
    let refuse = |why: &str| Err(AdminError::conflict(format!("{to} cannot lead {partition}: {why}")));
    if state != NodeState::Active {
        return refuse(&format!("it is {}, and only active nodes can lead", state.word()));
    }
    if let Some(pinned) = placement.pinned_node().filter(|pinned| *pinned != to) {
        return refuse(&format!("the leader is pinned to {pinned}; unpin it first"));
    }
    let Some((group, leader)) = view.group(partition).and_then(|group| Some((group, group.leader?))) else {
        return refuse("the partition has no leader; an election is in progress, or a majority is unreachable");
    };
    let Some(replica) = group.voters.iter().copied().find(|voter| voter.node == to) else {
        let follows = group.learners.iter().any(|learner| learner.node == to);
        return refuse(if follows { "its replica has no vote yet" } else { "it has no replica of this partition" });
    };
    if !view.is_alive(to) {
        return refuse("it is unreachable");
    }
    if !view.can_lead(group, replica) {
        return refuse("its replica has not caught up");
    }
    Ok((leader.node, replica))
}

/// Makes a node the leader whenever it is able to lead.
async fn pin<H: ClusterControl>(
    State(control): State<H>,
    Path(id): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let partition = orders::partition(&id)?;
    let node = orders::node(&orders::body::<NodeBody>(body).await?.node)?;
    set_pin(&control, partition, Some(node)).await
}

async fn unpin<H: ClusterControl>(State(control): State<H>, Path(id): Path<String>) -> Result<Response, AdminError> {
    set_pin(&control, orders::partition(&id)?, None).await
}

async fn set_pin<H: ClusterControl>(
    control: &H,
    partition: PartitionId,
    node: Option<NodeId>,
) -> Result<Response, AdminError> {
    let order = PinLeader { partition: partition.0, node: node.map_or(0, |node| node.0) };
    let shows = |wanted: &abide_placement::Wanted| {
        wanted.placements.get(&partition).is_some_and(|row| row.pinned_node() == node)
    };
    orders::apply(control, MetaAction::Pin(order), shows).await?;
    Ok(answer::json(&render::partition(&ClusterView::of(control.cluster()), partition)))
}

/// Balances all leaders now. The controller otherwise moves them gradually.
async fn balance<H: ClusterControl>(State(control): State<H>) -> Response {
    let view = ClusterView::of(control.cluster());
    let limits = PlanLimits { settle_ms: 0, transfers_max: usize::MAX, ..PlanLimits::default() };
    let mut transfers = Vec::new();
    for action in plan(&view.wanted, &view.seen, &limits) {
        if let Action::Transfer { partition, leader, to } = action {
            control.change_group(
                leader,
                GroupChange { partition: partition.0, transfer_to: to.to_u64(), ..GroupChange::default() },
            );
            let (partition, from, to) = (partition.to_string(), leader.to_string(), to.node.to_string());
            transfers.push(Transfer { partition, from, to });
        }
    }
    answer::json(&Transfers { transfers })
}
