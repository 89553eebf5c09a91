//! Turns and transactions that try again.

use abide_model::command::{AttemptFailed, Form, Invoke, Next, OutboxBody, Outcome};
use abide_model::error::{HANDLER_HELD, INDEX_NOT_READY, KEY_BUSY};
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_model::table::LetterRow;
use abide_model::transaction::Obstacle;

use super::end::EndCause;
use super::part::KEY_WAIT_MS;
use super::timer::Timer;
use super::{ModelStatus, PartitionModel};
use crate::violation::{Check, Invariant, check};

const PATIENCE_MS_MAX: u64 = 160_000;

impl PartitionModel {
    pub(super) fn postpone_or_fail(&mut self, id: InvocationId, mut failure: Failure, obstacle: Option<Obstacle>) {
        if let Some(obstacle) = obstacle {
            if self.invocations[&id].target.part.as_ref().is_some_and(|link| !link.is_first()) {
                failure = obstacle.mark(failure);
            } else if obstacle == Obstacle::HeldKey
                && let Some(inv) = self.invocations.get_mut(&id)
                && inv.last_failure.as_ref().is_some_and(|last| !last.message.starts_with(&failure.message))
                && let Some(link) = inv.target.part.as_mut().filter(|link| link.patience_ms == 0)
            {
                link.patience_ms = KEY_WAIT_MS;
                return self.postpone(id, failure, obstacle, 50);
            } else if let Some(pause) = self.pause_after(id, obstacle) {
                return self.postpone(id, failure, obstacle, pause);
            } else {
                return self.end_obstructed(id, failure);
            }
        }
        self.complete(id, &Outcome::failure(failure), EndCause::Itself, true);
    }

    fn end_obstructed(&mut self, id: InvocationId, failure: Failure) {
        let is_erased = self.is_covered(id) || self.has_erased_part(id);
        let standby = self.invocations[&id].standby.clone().filter(|_| !is_erased);
        self.complete(id, &Outcome::failure(failure), EndCause::Itself, standby.is_none());
        self.kept.entry(id).and_modify(|kept| kept.was_obstructed = true);
        if let Some(send) = standby {
            self.send(OutboxBody::Invoke(send));
        }
    }

    /// Keeps a send from sharing the obstacle of a call with its id.
    pub(super) fn join_send(&mut self, id: InvocationId, send: &Invoke) {
        if self.kept.get(&id).is_some_and(|kept| kept.was_obstructed) {
            self.kept.remove(&id);
        }
        let Some(target) = self.invocations.get(&id).map(|inv| &inv.target) else { return };
        let is_turn = target.form() == Form::Turn && target.exclusive_object().is_some();
        if is_turn
            && send.sink.is_none()
            && !self.is_sent(id)
            && let Some(call) = self.invocations.get_mut(&id)
        {
            call.standby.get_or_insert_with(|| Box::new(send.clone()));
        }
    }

    pub(super) fn is_sent(&self, id: InvocationId) -> bool {
        let terms = &self.invocations[&id].terms;
        terms.one_way || !terms.schedule.is_empty()
    }

    fn pause_after(&self, id: InvocationId, obstacle: Obstacle) -> Option<u64> {
        let inv = &self.invocations[&id];
        let is_patient = self.is_sent(id) || obstacle == Obstacle::HeldCode;
        let (first, longest) = match obstacle {
            _ if !is_patient || inv.target.part.is_none() => (50_u64, 1_000),
            Obstacle::HeldKey | Obstacle::Reservation | Obstacle::Release => (50, 30_000),
            _ => (4_000, 30_000),
        };
        let pause = (first << inv.history.total.min(10)).min(longest);
        let pause = pause - (id.unique % u128::from(pause / 2)) as u64;
        if is_patient || matches!(obstacle, Obstacle::IndexBuild | Obstacle::Release) {
            return Some(pause);
        }
        let waited = if inv.history.total == 0 { 0 } else { self.log_time - inv.history.since() };
        (obstacle == Obstacle::HeldKey && waited < KEY_WAIT_MS).then(|| pause.min(KEY_WAIT_MS - waited))
    }

    fn blocks_later_holder(&self, id: InvocationId) -> bool {
        let first = &self.invocations[&id].target;
        let Some(object) = first.object().and_then(|object| self.objects.get(&object)) else { return false };
        let mut holders = object.queue.iter().flat_map(|call| &self.invocations[call].chain);
        holders.any(|holder| first.later_parts().iter().any(|it| it.service == holder.service && it.key == holder.key))
    }

    fn postpone(&mut self, id: InvocationId, mut failure: Failure, obstacle: Obstacle, pause: u64) {
        self.counts.count("postponed turns");
        self.join_line(id);
        let may_grow = self.is_sent(id) && matches!(obstacle, Obstacle::BusyKey | Obstacle::HeldKey);
        let is_cycle = may_grow && obstacle == Obstacle::BusyKey && self.blocks_later_holder(id);
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        let mut waiters = inv.sinks.iter().filter_map(|sink| InvocationId::from_bytes(&sink.caller));
        if may_grow && waiters.any(|waiter| failure.message.contains(&waiter.to_string())) {
            failure.message.push_str("; the holder waits for this transaction, so cancel one of them");
        }
        if let Some(link) = &mut inv.target.part {
            inv.seq = None;
            if is_cycle {
                link.patience_ms = KEY_WAIT_MS;
            } else if may_grow && inv.last_failure.as_ref().is_some_and(|last| *last != failure) {
                let age = self.log_time.saturating_sub(inv.times.0.max(inv.terms.execute_at));
                link.patience_ms = age.min(2 * link.patience_ms.max(KEY_WAIT_MS)).clamp(KEY_WAIT_MS, PATIENCE_MS_MAX);
            }
            let inv = inv.clone();
            self.leave(id, &inv);
        }
        self.forget_prepared(id);
        if self.invocations[&id].attempt == 0 {
            self.count_attempt(id);
        }
        self.invocations.entry(id).and_modify(|inv| inv.awaits_code = obstacle == Obstacle::MissingCode);
        let next = Some(Next::RetryAfter(pause));
        self.remember(id, &AttemptFailed { failure: Some(failure), next, uncounted: true, ..AttemptFailed::default() });
        self.set(id, ModelStatus::BackingOff(self.log_time + pause));
        self.drop_timers(id);
        self.timers.insert(Timer::retry(self.log_time + pause, id));
    }

    pub(super) fn retry(&mut self, id: InvocationId) {
        match self.invocations.get_mut(&id).filter(|inv| inv.target.part.is_some()) {
            Some(inv) => {
                inv.times.1 = self.log_time;
                inv.attempt += 1;
                inv.awaits_code = false;
                self.admit_with_deadline(id);
            }
            None => self.start(id),
        }
    }

    /// Checks that no accepted send has failed for a passing cause. This holds for any policy of retries.
    pub(super) fn check_letter_causes(&self) -> Check {
        let passing = [KEY_BUSY, HANDLER_HELD, INDEX_NOT_READY].map(|code| code.to_string());
        // A flow may pass on the failure of a transaction that it has called.
        let is_turn = |letter: &&LetterRow| letter.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
        self.letters.values().filter(is_turn).filter_map(|letter| letter.failure.as_ref()).try_for_each(|failure| {
            let is_final = !failure.metadata.iter().any(|fact| passing.contains(&fact.value));
            check(is_final, Invariant::I1NoLostWork, || format!("a send has failed for good with {failure:?}"))
        })
    }
}
