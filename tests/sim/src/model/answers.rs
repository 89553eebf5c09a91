//! Queries and checks against the model's current state.

use abide_model::command::{Outcome, Target};
use abide_model::id::{InvocationId, ObjectId, PartitionId};

use super::timer::WAKE;
use super::{Model, ModelStatus, ObjectModel, PartitionModel};
use crate::violation::{Check, Invariant, check};

/// No flow of the workload asks for a longer sleep, in ms.
const SLEEP_MS_MAX: u64 = 60_000;

impl Model {
    pub(super) fn part(&self, id: InvocationId) -> &PartitionModel {
        &self.parts[PartitionId::of(id.partition_key, self.parts.len() as u32).0 as usize]
    }

    pub(crate) fn object(&self, object: &ObjectId) -> Option<&ObjectModel> {
        self.parts.iter().find_map(|part| part.objects.get(object))
    }

    pub(crate) fn counter(&self, key: &str) -> i64 {
        self.object(&ObjectId { service: "Counter".into(), key: key.into() }).map_or(0, ObjectModel::value)
    }

    /// Returns the incarnation and attempt of a running invocation.
    pub(crate) fn running(&self, id: &[u8]) -> Option<(u64, u32)> {
        let id = InvocationId::from_bytes(id)?;
        let inv = self.part(id).invocations.get(&id)?;
        (inv.status == ModelStatus::Running).then_some((inv.incarnation, inv.attempt))
    }

    /// Returns the matching invocations. A completed one has no status.
    pub(crate) fn select(&self, matches: impl Fn(&Target, Option<&ModelStatus>) -> bool) -> Vec<InvocationId> {
        let active = self
            .parts
            .iter()
            .flat_map(|part| &part.invocations)
            .filter(|(_, inv)| matches(&inv.target, Some(&inv.status)));
        let completed = self.parts.iter().flat_map(|part| &part.kept).filter(|(_, kept)| matches(&kept.target, None));
        active.map(|(id, _)| *id).chain(completed.map(|(id, _)| *id)).collect()
    }

    /// Returns the number of step results in the journal of an unfinished invocation.
    pub(crate) fn step_result_count(&self, id: InvocationId) -> Option<usize> {
        Some(self.part(id).invocations.get(&id)?.step_results().count())
    }

    /// Returns the number of committed events after which a step of `id` may run again. Each end of an incarnation
    /// counts, because a later one starts from the beginning.
    pub(crate) fn interruption_count(&self, id: InvocationId) -> usize {
        let part = self.part(id);
        part.interruptions.get(&id).copied().unwrap_or(0) + part.ends.get(&id).map_or(0, Vec::len)
    }

    pub(crate) fn last_outcome(&self, id: InvocationId) -> Option<Outcome> {
        self.part(id).ends.get(&id)?.last().cloned()
    }

    pub(crate) fn check_accepted(&self, id: InvocationId) -> Check {
        check(self.part(id).ends.contains_key(&id), Invariant::I1NoLostWork, || {
            format!("{id} was acknowledged, but no committed entry accepts it")
        })
    }

    pub(crate) fn check_outcome(&self, id: InvocationId, outcome: &Outcome) -> Check {
        let committed = self.part(id).ends.get(&id);
        check(committed.is_some_and(|all| all.contains(outcome)), Invariant::I6CompletedOnce, || {
            format!("{id} was answered with {outcome:?}, but the log has {committed:?}")
        })
    }

    /// Checks that each delivered message was sent under its number. One pass may apply the sender's and the receiver's
    /// entries, so this runs after the pass.
    pub(crate) fn check_deliveries(&mut self) -> Check {
        for (to, delivery) in self.deliveries.drain(..) {
            let sender = &self.parts[delivery.from as usize];
            for (seq, message) in (delivery.first..).zip(&delivery.messages) {
                check(sender.history.get(&(to, seq)) == Some(message), Invariant::I16Exchange, || {
                    format!("p{to} received a message {seq} that p{} did not send: {message:?}", delivery.from)
                })?;
            }
        }
        Ok(())
    }
}

impl PartitionModel {
    /// A draining attempt times its sleeps by its own node's clock. If no majority corrects that clock, it can be hours
    /// ahead of the new leader's, and the run cannot wait that long.
    fn sleeps_by_another_clock(&self, id: InvocationId) -> bool {
        let is_far = |due: u64| due > self.log_time + SLEEP_MS_MAX;
        self.timers.iter().any(|timer| timer.kind == WAKE && timer.owner == id && is_far(timer.due))
    }

    /// Checks that no work is left, and that no timer or expiry was due before `time`.
    pub(crate) fn check_idle(&self, time: u64, clocks_agree: bool) -> Check {
        let has_work = self.invocations.keys().any(|id| clocks_agree || !self.sleeps_by_another_clock(*id));
        let is_idle = !has_work && self.schedules.is_empty() && self.outbox.is_empty();
        check(is_idle, Invariant::L6Progress, || {
            let active: Vec<_> = self
                .invocations
                .iter()
                .take(10)
                .map(|(id, inv)| format!("{id} {} {:?}", inv.target, inv.status))
                .collect();
            let schedules = self.schedules.len();
            let messages = self.outbox.len();
            format!("p{} still has {schedules} schedules, {messages} messages and {active:?}", self.number)
        })?;
        check(self.erasures.is_idle(), Invariant::L6Progress, || format!("p{} still erases a key", self.number))?;
        check(self.limits.is_empty(), Invariant::I26Permits, || {
            format!("p{} still has {:?}", self.number, self.limits)
        })?;
        check(!self.is_late(time), Invariant::I20Expiry, || format!("p{} has an overdue expiry", self.number))
    }
}

impl ObjectModel {
    /// Returns the value of a counter or an account.
    pub(crate) fn value(&self) -> i64 {
        self.fields.get("value").map_or(0, |json| serde_json::from_slice(json).expect("the field is a number"))
    }
}
