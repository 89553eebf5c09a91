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
use tokio::time::Instant;

use super::super::answer::{self, AdminError};
use super::control::ClusterControl;
use super::view::ClusterView;
use super::{orders, render};
use abide_engine::cluster::Cluster;
use abide_engine::cluster::wire::GroupChange;

/// The timeout of a transfer, including the time until the target has caught up and until this node learns of the
/// result.
const TRANSFER_TIME: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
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
    let deadline = Instant::now() + TRANSFER_TIME;
    let mut first_leader = None;
    loop {
        let view = ClusterView::of(control.cluster());
        let is_late = Instant::now() >= deadline;
        match next_step(&view, partition, to)? {
            TransferStep::Done => {
                let from = first_leader.unwrap_or(to).to_string();
                return Ok(answer::json(&PartitionMoved { partition: render::partition(&view, partition), from }));
            }
            TransferStep::Wait(reason) if is_late => return Err(cannot_lead(partition, to, reason)),
            TransferStep::Wait(_) => tokio::time::sleep(POLL_INTERVAL).await,
            TransferStep::Request { leader, .. } if is_late => {
                return Err(AdminError::conflict(format!(
                    "{leader} did not transfer {partition} to {to} within {TRANSFER_TIME:?}; check the leader and retry"
                )));
            }
            TransferStep::Request { leader, successor } => {
                first_leader.get_or_insert(leader);
                let transfer_to = successor.to_u64();
                control.change_group(
                    leader,
                    GroupChange { partition: partition.0, transfer_to, ..GroupChange::default() },
                );
                let leads = |cluster: &Cluster| {
                    ClusterView::of(cluster).group(partition).and_then(|group| group.leader) == Some(successor)
                };
                orders::wait_until(control.cluster(), leads, RESEND_INTERVAL).await;
            }
        }
    }
}

enum TransferStep {
    /// The target leads.
    Done,
    /// The obstacle usually ends by itself. Requesting the transfer now would block writes while the target catches up.
    Wait(&'static str),
    Request {
        leader: NodeId,
        successor: ReplicaId,
    },
}

/// Returns the next step of a transfer to `to`. Fails with the reason if that node cannot lead.
fn next_step(view: &ClusterView, partition: PartitionId, to: NodeId) -> Result<TransferStep, AdminError> {
    let placement = view.placement(partition)?;
    let state = view.row(to)?.state();
    let refuse = |reason: &str| Err(cannot_lead(partition, to, reason));
    if state != NodeState::Active {
        return refuse(&format!("it is {}, and only active nodes can lead", state.word()));
    }
    if let Some(pinned) = placement.pinned_node().filter(|pinned| *pinned != to) {
        return refuse(&format!("the leader is pinned to {pinned}; unpin it first"));
    }
    if !view.is_alive(to) {
        return refuse("it is unreachable");
    }
    let Some((group, leader)) = view.group(partition).and_then(|group| Some((group, group.leader?))) else {
        return Ok(TransferStep::Wait(
            "the partition has no leader, because a majority is unreachable or cannot elect one",
        ));
    };
    if leader.node == to {
        return Ok(TransferStep::Done);
    }
    let Some(successor) = group.voters.iter().copied().find(|voter| voter.node == to) else {
        let follows = group.learners.iter().any(|learner| learner.node == to);
        return refuse(if follows { "its replica has no vote yet" } else { "it has no replica of this partition" });
    };
    let build = view.reports.get(&to).map_or(0, |reported| reported.status.handlers_build);
    if group.active_build != 0 && group.active_build != build {
        if placement.pinned_node().is_some() {
            return Ok(TransferStep::Wait("the partition has not switched to its build"));
        }
        return refuse("it runs another build than the partition; pin the leader to try that build");
    }
    if !view.can_lead(group, successor) {
        return Ok(TransferStep::Wait("its replica has not caught up"));
    }
    Ok(TransferStep::Request { leader: leader.node, successor })
}

fn cannot_lead(partition: PartitionId, node: NodeId, reason: &str) -> AdminError {
    AdminError::conflict(format!("{node} cannot lead {partition}: {reason}"))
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
            let partition = partition.to_string();
            let from = leader.to_string();
            let to = to.node.to_string();
            transfers.push(Transfer { partition, from, to });
        }
    }
    answer::json(&Transfers { transfers })
}
