//! Orders that change the cluster's nodes, placements and settings. Only the meta partition accepts them, and it
//! accepts no others.
//!
//! | command | in meta | in other partitions |
//! |---|---|---|
//! | an order about the cluster | applied; 409 before the founding order | 400 |
//! | an order that this build does not know | fatal, because replicas would diverge | fatal |
//! | a leader's start | applied | applied |
//! | anything else | 400; nothing changes | applied |

mod access;
mod announce;
mod audit;
mod deploy;
mod features;
mod found;
mod hold;
mod info;
mod join;
mod node_state;
mod pin;
mod place;
mod quota;
mod scope_rule;
mod setting;
mod subscriptions;

use abide_model::command::{MetaAction, MetaOrder};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{Cluster, NodeRow, NodeState, Nodes, Placements};
use abide_model::view::{KeyedRows, ReadError, View as _};

use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, order: MetaOrder) -> Result<(), ReadError> {
    let action = order.action.ok_or_else(newer)?;
    let answer = if txn.partition() == PartitionId::META {
        carry_out(txn, action)?
    } else {
        refusal::invalid("orders about the cluster are for `meta` only")
    };
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}

/// Refuses a command that is not a cluster order.
pub(super) fn refuse_other(txn: &mut Txn<'_>, request: u64) {
    if request != 0 {
        txn.emit(Effect::Answered { request, answer: refusal::invalid("`meta` takes orders about the cluster only") });
    }
}

fn carry_out(txn: &mut Txn<'_>, action: MetaAction) -> Result<Answer, ReadError> {
    match (txn.get::<Cluster>(&())?, action) {
        (known, MetaAction::Found(order)) => found::carry_out(txn, known, order),
        (None, _) => Ok(refusal::conflict("the cluster is not founded yet: wait for its first node")),
        (Some(cluster), MetaAction::Join(order)) => join::carry_out(txn, cluster, order),
        (Some(cluster), MetaAction::Announce(order)) => announce::carry_out(txn, &cluster, order),
        (Some(_), MetaAction::SetNodeState(order)) => node_state::carry_out(txn, order),
        (Some(_), MetaAction::ReplaceNode(node)) => node_state::replace(txn, NodeId(node)),
        (Some(_), MetaAction::Place(order)) => place::carry_out(txn, &order),
        (Some(_), MetaAction::Pin(order)) => pin::carry_out(txn, order),
        (Some(_), MetaAction::SetSetting(order)) => setting::carry_out(txn, order),
        (Some(cluster), MetaAction::RaiseFeatures(order)) => features::carry_out(txn, cluster, order),
        (Some(_), MetaAction::Deploy(order)) => deploy::carry_out(txn, order),
        (Some(_), MetaAction::Undeploy(order)) => deploy::undo(txn, &order),
        (Some(_), MetaAction::Access(order)) => access::carry_out(txn, order),
        (Some(_), MetaAction::ScopeRules(order)) => scope_rule::carry_out(txn, order),
        (Some(_), MetaAction::Hold(order)) => hold::carry_out(txn, *order),
        (Some(_), MetaAction::Subscriptions(row)) => subscriptions::replace(txn, &row),
    }
}

fn newer() -> ReadError {
    ReadError("an order about the cluster is of a kind this build does not know: start the newer build".into())
}

/// All nodes as they were before this command.
fn nodes(txn: &Txn<'_>) -> Result<KeyedRows<Nodes>, ReadError> {
    txn.view_before().all::<Nodes>()
}

/// All placements as they were before this command.
fn placements(txn: &Txn<'_>) -> Result<KeyedRows<Placements>, ReadError> {
    txn.view_before().all::<Placements>()
}

/// Returns the row of a node that belongs to the cluster.
fn member(txn: &Txn<'_>, node: NodeId) -> Result<Result<NodeRow, Answer>, ReadError> {
    Ok(match txn.get::<Nodes>(&node)? {
        Some(row) if row.state() == NodeState::Removed => Err(gone(node)),
        Some(row) => Ok(row),
        None => Err(refusal::not_found(format!("there is no node {node}"))),
    })
}

fn gone(node: NodeId) -> Answer {
    refusal::node_removed(format!(
        "{node} was removed: start it with an empty data folder and `--join` to use it again"
    ))
}

#[cfg(test)]
mod builders;
#[cfg(test)]
mod tests;
