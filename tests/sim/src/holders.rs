//! Counts the code that runs under each limit (invariant I26).
//!
//! A leader that is cut off or paused still runs code whose permits have returned. A holder therefore counts only while
//! the committed log has its attempt running. Like `steps`, this keeps its state in the thread.

use std::cell::RefCell;
use std::collections::BTreeMap;

use abide::Limit;
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::Invocations;
use abide_model::view::View as _;
use abide_partition::Partition;

use crate::canary::Canary;
use crate::counts::EventCounts;
use crate::model::Model;
use crate::scenario::Scenario;
use crate::steps;
use crate::violation::{Check, Invariant, check};

thread_local! {
    static HOLDERS: RefCell<HolderTracker> = RefCell::default();
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObservedLimit {
    pub(crate) name: &'static str,
    pub(crate) tenant: &'static str,
    pub(crate) max: u32,
}

impl ObservedLimit {
    pub(crate) fn limit(self) -> Limit {
        Limit::concurrency(self.name, self.max).tenant(self.tenant)
    }
}

/// A limit, an invocation, and its attempt if that is known.
type Holding = (ObservedLimit, InvocationId, Option<u32>);

#[derive(Default)]
struct HolderTracker {
    scenario: Scenario,
    /// The invocations that the current pass has started.
    started: Vec<InvocationId>,
    /// By machine and invocation: the starts that have not reached the code yet, and the attempt of the last one.
    starts: BTreeMap<(usize, InvocationId), (u32, Option<u32>)>,
    holdings: Vec<Holding>,
}

/// Counts as a holder until it is dropped.
pub(crate) struct PermitHolder(Holding);

impl PermitHolder {
    pub(crate) fn new(limit: ObservedLimit, id: InvocationId, attempt: Option<u32>) -> Self {
        HOLDERS.with_borrow_mut(|tracker| tracker.holdings.push((limit, id, attempt)));
        Self((limit, id, attempt))
    }
}

impl Drop for PermitHolder {
    fn drop(&mut self) {
        HOLDERS.with_borrow_mut(|tracker| {
            if let Some(place) = tracker.holdings.iter().position(|holding| *holding == self.0) {
                tracker.holdings.remove(place);
            }
        });
    }
}

pub(crate) fn reset(scenario: Scenario) {
    HOLDERS.set(HolderTracker { scenario, ..HolderTracker::default() });
}

pub(crate) fn are_limits_ignored() -> bool {
    HOLDERS.with_borrow(|tracker| tracker.scenario.has(Canary::IgnoreLimit))
}

pub(crate) fn observe(effect: &Effect) {
    if let Effect::Start { invocation } = effect {
        HOLDERS.with_borrow_mut(|tracker| tracker.started.push(*invocation));
    }
}

/// Reads the attempts that a pass has started from its own replicas, because the model may be ahead of a deposed
/// leader.
pub(crate) fn after_pass(place: usize, partition_count: u32, replicas: &[(PartitionId, &Partition)]) {
    HOLDERS.with_borrow_mut(|tracker| {
        for id in tracker.started.drain(..) {
            let own = PartitionId::of(id.partition_key, partition_count);
            let replica = replicas.iter().find(|(partition, _)| *partition == own);
            let row = replica.and_then(|(_, replica)| replica.view().get::<Invocations>(&id).ok()?);
            let (pending, attempt) = tracker.starts.entry((place, id)).or_default();
            *pending += 1;
            *attempt = row.map(|row| row.attempt);
        }
    });
}

/// Returns the number of the attempt whose code begins now, or `None` if it may belong to an earlier start.
pub(crate) fn begin_attempt(id: InvocationId) -> Option<u32> {
    HOLDERS.with_borrow_mut(|tracker| {
        let (pending, attempt) = tracker.starts.get_mut(&(steps::place(), id))?;
        *pending = pending.checked_sub(1)?;
        attempt.filter(|_| *pending == 0)
    })
}

pub(crate) fn check_limits(model: &Model, counts: &mut EventCounts) -> Check {
    let mut holders: BTreeMap<ObservedLimit, Vec<InvocationId>> = BTreeMap::new();
    HOLDERS.with_borrow(|tracker| {
        for (limit, id, attempt) in &tracker.holdings {
            if model.running(&id.to_bytes()).is_some_and(|(_, running)| Some(running) == *attempt) {
                holders.entry(*limit).or_default().push(*id);
            }
        }
    });
    holders.iter().try_for_each(|(limit, ids)| {
        counts.add("passes with shared limits", u64::from(ids.len() > 1));
        check(ids.len() <= limit.max as usize, Invariant::I26Permits, || format!("{ids:?} run under {limit:?}"))
    })
}
