//! Turns and failed attempts.

use abide_model::command::{AttemptFailed, Form, Invoke, Next, OutboxBody, Outcome, Target, Turn};
use abide_model::error::HANDLER_HELD;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::limits::FAILURES_KEPT;
use abide_model::protocol::{Code, Failure, Input, PlainCommand, Value};
use abide_model::table::FailedAttempt;
use abide_model::transaction::Obstacle;
use prost::Message as _;

use super::end::EndCause;
use super::kept::refused_replay;
use super::part::with_results;
use super::timer::Timer;
use super::{InvocationModel, ModelOptions, ModelStatus, ObjectModel, PartitionModel, binary};
use crate::app::bank::OPENING_BALANCE;
use crate::app::basket::GATED_STEP;
use crate::violation::{Check, Invariant, check};

/// The error codes of a journal mismatch and of a protocol violation.
const REPLAY_ERRORS: [u32; 2] = [570, 571];

impl PartitionModel {
    pub(super) fn turn(&mut self, turn: Turn) -> Check {
        let Some(id) = InvocationId::from_bytes(&turn.id) else { return Ok(()) };
        let base = turn.base.map(|base| (base.version, base.writer));
        let outcome = turn.outcome.clone().unwrap_or_default();
        if let Some(invoke) = turn.accept.clone() {
            return self.turn_with_request(id, &invoke, &turn, base, outcome);
        }
        self.erase_if_covered(id);
        let Some(inv) = self.invocations.get(&id) else { return Ok(()) };
        let target = inv.target.clone();
        let ttl = inv.terms.ttl;
        let runs = matches!(inv.status, ModelStatus::Running | ModelStatus::Queued) && target.form() == Form::Turn;
        if !runs || inv.incarnation != turn.incarnation {
            return Ok(());
        }
        if let Some(object) = target.exclusive_object() {
            let Some(obj) = self.objects.get(&object) else { return Ok(()) };
            if obj.queue.front() != Some(&id) || base != Some(obj.version) {
                return Ok(());
            }
        }
        if self.must_wait_in_line(id) {
            self.park(id);
            return Ok(());
        }
        let input = inv.input();
        if self.prepare(id, &target, &turn) {
            return Ok(());
        }
        self.commit(id, &target, &input, &turn, ttl)?;
        self.complete(id, &with_results(&target, outcome, &[]), EndCause::Itself, true);
        Ok(())
    }

    fn turn_with_request(
        &mut self,
        id: InvocationId,
        invoke: &Invoke,
        turn: &Turn,
        base: Option<(u64, u64)>,
        outcome: Outcome,
    ) -> Check {
        if self.known(id, invoke) {
            return Ok(());
        }
        let Some(target) = invoke.target.clone() else { return Ok(()) };
        if let Some(object) = target.exclusive_object() {
            let (version, idle) =
                self.objects.get(&object).map_or(((0, 0), true), |obj| (obj.version, obj.queue.is_empty()));
            if !idle || base != Some(version) || self.erasures.hides(&target) {
                self.accept(invoke);
                return Ok(());
            }
            if target.part.is_some() || !turn.unique.is_empty() {
                self.accept(invoke);
                return self.turn(Turn { accept: None, incarnation: self.incarnation(id), ..turn.clone() });
            }
        } else if let (Some(base), Some(object)) = (base, target.object())
            && base != self.objects.get(&object).map_or((0, 0), |obj| obj.version)
        {
            self.accept(invoke);
            return Ok(());
        }
        self.commit(id, &target, &invoke.input, turn, invoke.state_ttl_ms)?;
        self.ends.entry(id).or_default().push(outcome.clone());
        self.letter_at_once(id, invoke, &outcome);
        let now = self.log_time;
        let input = Input {
            headers: invoke.headers.clone(),
            value: Some(Value { content: invoke.input.clone() }),
            ..Input::default()
        };
        let journal = if invoke.journal_retention_ms > 0 {
            vec![(Code::INPUT, input.encode_to_vec().into())]
        } else {
            Vec::new()
        };
        self.keep(id, &target, &outcome, (now, 0), 0, "", &ModelOptions::of(invoke), journal);
        if let Some(sink) = &invoke.sink {
            self.respond(id, sink, Some(outcome));
        }
        Ok(())
    }

    /// Applies a turn's changes and sends its messages.
    fn commit(&mut self, id: InvocationId, target: &Target, input: &[u8], turn: &Turn, ttl: u64) -> Check {
        if let Some(object) = target.exclusive_object() {
            let value = |part: &Self| part.objects.get(&object).map_or(0, ObjectModel::value);
            let before = value(self);
            self.write_record(&object, turn, ttl);
            check(keeps_fields(target, turn), Invariant::I28Fields, || {
                format!("{id} on {object} deleted a field: {:?}", turn.changes)
            })?;
            check(is_serial(target, input, before, value(self), turn), Invariant::I2Linearizable, || {
                format!("{id} on {object} with the value {before} produced {turn:?}")
            })?;
        }
        self.send_messages(id, turn);
        Ok(())
    }

    pub(super) fn write_record(&mut self, object: &ObjectId, turn: &Turn, ttl: u64) {
        if turn.changes.is_empty() && turn.collections.is_empty() {
            return;
        }
        let obj = self.objects.entry(object.clone()).or_default();
        obj.change(&turn.changes);
        obj.changed((obj.version.0 + 1, turn.activation), self.log_time, ttl);
        obj.note_false(&turn.still_waiting);
        self.name(object);
        self.change_entries(object, &turn.collections);
        self.drop_unbound(object);
    }

    pub(super) fn send_messages(&mut self, id: InvocationId, turn: &Turn) {
        for send in &turn.sends {
            self.send(OutboxBody::Invoke(Box::new(Invoke { invoked_by: binary(id), ..send.clone() })));
        }
    }

    /// Checks that an attempt did not fail because of its journal.
    pub(super) fn check_replay(&self, failed: &AttemptFailed) -> Check {
        let code = failed.failure.as_ref().map_or(0, |failure| failure.code);
        let invocation = InvocationId::from_bytes(&failed.id).and_then(|id| self.invocations.get(&id));
        let is_restarting = invocation.is_some_and(InvocationModel::has_only_kept_commands);
        let names_awakeable = failed.failure.as_ref().is_some_and(|failure| failure.message.contains("awakeable"));
        let invariant = match invocation.map(|inv| inv.target.service.as_str()) {
            // Moving an empty log changes nothing, but the log may have entries by the time of the restart.
            Some(service) if is_restarting && (names_awakeable || service == "Feed") => return Ok(()),
            // After a rollback, such a flow has to wait for the new build. It must still succeed in the calm.
            Some("Courier") if invocation.is_some_and(has_gated_step) => return Ok(()),
            Some("Basket" | "Courier") => Invariant::I29Replays,
            Some("Till" | "Kiosk") => Invariant::I47Migrations,
            _ => Invariant::I5JournalAppendOnly,
        };
        check(!REPLAY_ERRORS.contains(&code), invariant, || format!("a replay failed: {failed:?}"))
    }

    pub(super) fn failed(&mut self, failed: AttemptFailed) {
        let Some(id) = InvocationId::from_bytes(&failed.id) else { return };
        let mut here = false;
        if let Some(invoke) = &failed.accept {
            if self.known(id, invoke) {
                return;
            }
            here = true;
            self.accept(invoke);
        }
        let Some(inv) = self.invocations.get(&id) else { return };
        let first = match inv.target.exclusive_object().and_then(|object| self.objects.get(&object)) {
            Some(obj) => obj.queue.front() == Some(&id),
            None => false,
        };
        let same_incarnation = here || inv.incarnation == failed.incarnation;
        if same_incarnation
            && inv.status == ModelStatus::Queued
            && inv.target.part.is_some()
            && let Some(failure) = failed.failure.as_ref().filter(|failure| failure.has_code(HANDLER_HELD))
        {
            self.counts.count("held parts");
            return self.postpone_or_fail(id, failure.clone(), Some(Obstacle::HeldCode));
        }
        let current = match inv.status {
            ModelStatus::Running if here => true,
            ModelStatus::Running => same_incarnation && inv.attempt == failed.attempt && failed.term == self.term,
            ModelStatus::Queued => same_incarnation && inv.target.form() == Form::Turn && first,
            _ => false,
        };
        if !current {
            self.counts.count("fenced records");
            return;
        }
        if self.must_wait_in_line(id) {
            return self.park(id);
        }
        if inv.target.part.is_some() {
            self.counts.count("broken parts");
            let obstacle = failed.uncounted.then_some(Obstacle::MissingCode);
            return self.postpone_or_fail(id, failed.failure.unwrap_or_default(), obstacle);
        }
        let mismatch = failed.failure.as_ref().filter(|failure| failure.code == REPLAY_ERRORS[0]);
        if let Some(mismatch) = mismatch.filter(|_| inv.has_only_kept_commands()) {
            self.counts.count("restarts refused in replay");
            return self.complete(id, &Outcome::failure(refused_replay(mismatch)), EndCause::Order, true);
        }
        if inv.status == ModelStatus::Queued {
            self.count_attempt(id);
        }
        self.remember(id, &failed);
        match failed.next {
            Some(Next::RetryAfter(ms)) => {
                let due = self.log_time + ms.max(1);
                let awaits_code = failed.uncounted && failed.retries.is_none();
                self.invocations.entry(id).and_modify(|inv| inv.awaits_code = awaits_code);
                self.set(id, ModelStatus::BackingOff(due));
                self.timers.insert(Timer::retry(due, id));
            }
            Some(Next::Fail(_)) => {
                self.complete(id, &Outcome::failure(failed.failure.unwrap_or_default()), EndCause::Exhaustion, true);
            }
            Some(Next::Pause(_)) | None => self.set(id, ModelStatus::Paused),
        }
        self.release_stopped(id);
        self.wake_if_overtaken(id);
    }

    /// Counts a failed attempt, and keeps the last ones.
    pub(super) fn remember(&mut self, id: InvocationId, failed: &AttemptFailed) {
        self.note_interruption(id);
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        inv.failures += u32::from(!failed.uncounted);
        inv.last_failure = Some(failed.failure.clone().unwrap_or_default());
        if let Some(retries) = &failed.retries {
            inv.retries.clone_from(retries);
            if failed.uncounted {
                inv.failures = retries.steps.iter().fold(inv.failures, |most, step| most.max(step.failures));
                return;
            }
        }
        inv.add_to_history(self.log_time, failed.failure.clone(), failed.next);
    }
}

impl InvocationModel {
    pub(super) fn add_to_history(&mut self, at: u64, failure: Option<Failure>, next: Option<Next>) {
        let journal_len = u32::try_from(self.journal.len()).unwrap_or(u32::MAX);
        self.history.attempts.push(FailedAttempt { attempt: self.attempt, at, failure, journal_len, next });
        if self.history.attempts.len() > FAILURES_KEPT {
            let dropped = self.history.attempts.remove(0);
            if self.history.first_at == 0 {
                self.history.first_at = dropped.at;
            }
        }
        self.history.total += 1;
    }
}

/// Returns whether a turn of a basket deleted no field, except for the old name of the renamed one. Other turns pass.
fn keeps_fields(target: &Target, turn: &Turn) -> bool {
    target.service != "Basket" || turn.changes.iter().all(|change| change.value.is_some() || change.field == "total")
}

fn has_gated_step(invocation: &InvocationModel) -> bool {
    let steps = invocation.journal.iter().filter(|(code, _)| *code == Code::RUN);
    steps.filter_map(|(_, payload)| PlainCommand::decode(payload.clone()).ok()).any(|step| step.name == GATED_STEP)
}

/// Returns whether a turn of `app::bank` ran on the committed value `before`. Other turns pass.
fn is_serial(target: &Target, input: &[u8], before: i64, after: i64, turn: &Turn) -> bool {
    let change = match (target.service.as_str(), target.handler.as_str()) {
        ("Counter", "add") => 1,
        ("Account", "pay") => -serde_json::from_slice::<(String, i64)>(input).unwrap_or_default().1,
        ("Account", "receive") => serde_json::from_slice(input).unwrap_or_default(),
        _ => return true,
    };
    if OPENING_BALANCE + before + change < 0 {
        return after == before && turn.outcome.as_ref().is_some_and(Outcome::is_failure);
    }
    after == before + change && turn.outcome == Some(Outcome::success(after.to_string().into()))
}
