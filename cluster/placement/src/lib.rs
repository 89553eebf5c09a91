//! Plans the steps that move replicas and leaders to their wanted nodes.
//!
//! Nodes join, drain, fail and leave, while every group must keep its data and its quorum. Membership therefore changes
//! in small steps, and another node may take over planning between any two of them.
//!
//! The planner is stateless. Every half second the meta leader calls [`plan`] with [`Wanted`] (the meta tables) and
//! [`Seen`] (the reports of group leaders). Group leaders may or may not execute the steps, and the next round sees the
//! outcome. A settled cluster has an empty plan.
//!
//! Each partition takes these steps, one at a time:
//!
//! 1. The meta tables are updated if the wanted placement has changed ([`Action::Meta`]).
//! 2. Missing replicas join as learners, meta first, in at most [`PlanLimits::joining_max`] partitions at once.
//! 3. Once all future voters have caught up, one change installs the wanted members.
//! 4. Leaders leave draining nodes immediately, move to their pinned nodes and spread over nodes and drivers.
//! 5. When these steps are done and every node is reachable, replicas move one by one until they are spread evenly.
//!
//! # Where a partition is wanted
//!
//! | nodes | replica |
//! |---|---|
//! | active, and not silent for longer than `replace_after` | as many as the replication factor says; those that have one keep it, others are chosen by zone, then by number of replicas |
//! | draining, or silent for longer | leaves, unless the group would have fewer votes than it has |
//! | removed | none |
//!
//! Meta is wanted on every node that is not removed. The largest odd number of wanted replicas votes, up to the
//! replication factor, or five for meta. Two nodes therefore hold one voter and one learner.
//!
//! A node whose stored types are not accepted yet gains no partition and no vote.
//!
//! # Guarantees
//!
//! The planner skips a group that has no known leader, is changing members or lacks a reachable majority. No change
//! leaves a group without a reachable majority or demotes its leader. A replica never joins while its node holds
//! another member of the group. The planner completes a move before it reverses it, unless a node of that move is lost.
//! Drains and a replication factor of three or more therefore never leave a healthy group with two voters.
//!
//! This crate reads no clock: callers pass in durations.

mod action;
mod context;
mod drivers;
mod leaders;
mod members;
mod plan;
mod seen;
mod spread;
mod target;
mod wanted;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use action::{Action, PlanLimits};
pub use drivers::driver_of;
pub use members::voters_wanted;
pub use plan::{is_empty, plan};
pub use seen::{GroupSeen, Liveness, ReplicaProgress, Seen};
pub use target::TOLERANT_VOTERS_MIN;
pub use wanted::Wanted;
