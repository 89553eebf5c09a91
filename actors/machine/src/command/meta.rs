//! Commands that change the cluster's nodes, placements and settings. Only the meta partition accepts them, and it
//! accepts no others.
//!
//! | command | in meta | in other partitions |
//! |---|---|---|
//! | a command about the cluster | applied; 409 before the founding command | 400 |
//! | a command that this build does not know | fatal, because replicas would diverge | fatal |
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
mod type_history;

use abide_model::command::{MetaAction, MetaCommand};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{Cluster, NodeRow, NodeState, Nodes, Placements};
use abide_model::view::{KeyedRows, ReadError, View as _};

use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, command: MetaCommand) -> Result<(), ReadError> {
    let action = command.action.ok_or_else(newer)?;
    let answer = if txn.partition() == PartitionId::META {
        carry_out(txn, action)?
    } else {
        refusal::invalid("orders about the cluster are for `meta` only")
    };
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}

/// Refuses a command that is not about the cluster.
pub(super) fn refuse_other(txn: &mut Txn<'_>, request: u64) {
    if request != 0 {
        txn.emit(Effect::Answered { request, answer: refusal::invalid("`meta` takes orders about the cluster only") });
    }
}

fn carry_out(txn: &mut Txn<'_>, action: MetaAction) -> Result<Answer, ReadError> {
    match (txn.get::<Cluster>(&())?, action) {
        (known, MetaAction::Found(command)) => found::carry_out(txn, known, command),
        (None, _) => Ok(refusal::conflict("the cluster is not founded yet: wait for its first node")),
        (Some(cluster), MetaAction::Join(command)) => join::carry_out(txn, cluster, command),
        (Some(cluster), MetaAction::Announce(command)) => announce::carry_out(txn, &cluster, command),
        (Some(_), MetaAction::SetNodeState(command)) => node_state::carry_out(txn, command),
        (Some(_), MetaAction::ReplaceNode(node)) => node_state::replace(txn, NodeId(node)),
        (Some(_), MetaAction::Place(command)) => place::carry_out(txn, &command),
        (Some(_), MetaAction::Pin(command)) => pin::carry_out(txn, command),
        (Some(_), MetaAction::SetSetting(command)) => setting::carry_out(txn, command),
        (Some(cluster), MetaAction::RaiseFeatures(command)) => features::carry_out(txn, cluster, command),
        (Some(_), MetaAction::Deploy(command)) => deploy::carry_out(txn, command),
        (Some(_), MetaAction::Undeploy(command)) => deploy::undo(txn, &command),
        (Some(_), MetaAction::Access(command)) => access::carry_out(txn, command),
        (Some(_), MetaAction::ScopeRules(command)) => scope_rule::carry_out(txn, command),
        (Some(_), MetaAction::Hold(command)) => hold::carry_out(txn, *command),
        (Some(_), MetaAction::Subscriptions(row)) => subscriptions::replace(txn, &row),
        (Some(_), MetaAction::RecordType(command)) => type_history::record(txn, &command),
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
