//! Signals, orders and timers.

use abide_model::command::{Control, Form, OutboxBody, Outcome, Signal, Verb};
use abide_model::id::InvocationId;
use abide_model::limits::TIMERS_PER_COMMAND_MAX;
use abide_model::protocol::{
    Code, Failure, Notification, NotificationId, NotificationResult, SIGNAL_CANCEL, SignalId, SignalResult, Void,
};
use bytes::Bytes;
use prost::Message as _;

use super::end::EndCause;
use super::timer::{KEY_WAIT, LEASE, RETRY, SCHEDULE, START, Timer, WAKE};
use super::{ModelStatus, PartitionModel};

impl PartitionModel {
    pub(super) fn signal(&mut self, signal: &Signal) {
        let Some(id) = InvocationId::from_bytes(&signal.target) else { return };
        let Some(inv) = self.invocations.get(&id) else { return };
        let token = self.awakeable_token(id);
        let waiting = matches!(inv.status, ModelStatus::Scheduled(_) | ModelStatus::Queued);
        let is_waiting_turn = waiting && inv.target.form() == Form::Turn;
        let is_wrong = |given: &Bytes| is_waiting_turn || !token.is_empty() && *given != token;
        let guessed = signal.awakeable_token.as_ref().is_some_and(is_wrong);
        if guessed && matches!(signal.signal, Some(SignalId::Index(17..))) {
            return;
        }
        let note = Notification {
            id: match signal.signal.clone() {
                Some(SignalId::Index(index)) => Some(NotificationId::SignalIndex(index)),
                Some(SignalId::Name(name)) => Some(NotificationId::SignalName(name)),
                None => return,
            },
            result: Some(match signal.result.clone() {
                Some(SignalResult::Value(value)) => NotificationResult::Value(value),
                Some(SignalResult::Failure(failure)) => NotificationResult::Failure(failure),
                Some(SignalResult::Void(_)) | None => NotificationResult::Void(Void {}),
            }),
        };
        let cancel = signal.signal == Some(SignalId::Index(SIGNAL_CANCEL));
        let flow = inv.target.form() == Form::Flow;
        let keeps_result = !waiting || inv.may_be_retried();
        if cancel && self.forward(id, Verb::Cancel) {
            return;
        }
        if cancel && (waiting || !flow) {
            let outcome = Outcome::failure(Failure::new(409, "canceled"));
            return self.complete(id, &outcome, EndCause::Order, keeps_result);
        }
        self.note(id, Code::SIGNAL, &note);
        let status = self.invocations.get(&id).map(|inv| &inv.status);
        if cancel && matches!(status, Some(ModelStatus::Paused | ModelStatus::BackingOff(_))) {
            self.wake_before_retry(id);
        }
    }

    pub(super) fn control(&mut self, control: &Control) {
        let Some(id) = InvocationId::from_bytes(&control.target) else { return };
        if let Some(creator) = &control.creator
            && self.invocations.get(&id).is_none_or(|inv| inv.terms.by != *creator)
        {
            return;
        }
        self.note_interruption(id);
        match control.verb() {
            Verb::Cancel => self.signal(&Signal {
                target: control.target.clone(),
                signal: Some(SignalId::Index(SIGNAL_CANCEL)),
                ..Signal::default()
            }),
            Verb::Kill => self.kill(id),
            Verb::Commit | Verb::Abort => self.resolve(id, control.verb()),
            Verb::Pause | Verb::Resume if self.prepared.contains_key(&id) => {}
            Verb::Pause => {
                let Some(inv) = self.invocations.get_mut(&id) else { return };
                let could_wake = inv.retries.wake.take().is_some();
                match inv.status {
                    ModelStatus::Paused if could_wake => {}
                    ModelStatus::Scheduled(_) | ModelStatus::Queued | ModelStatus::Paused => return,
                    ModelStatus::BackingOff(due) => {
                        self.timers.remove(&Timer::retry(due, id));
                    }
                    ModelStatus::Running | ModelStatus::Suspended(_) => {}
                }
                inv.status = ModelStatus::Paused;
                self.release_stopped(id);
            }
            Verb::Resume => self.resume(id, control.version.as_deref()),
            Verb::Reschedule => {
                let Some(inv) = self.invocations.get(&id) else { return };
                let ModelStatus::Scheduled(before) = inv.status else { return };
                if before == control.execute_at {
                    return;
                }
                self.timers.remove(&Timer::start(before, id));
                if control.execute_at > self.log_time {
                    self.set(id, ModelStatus::Scheduled(control.execute_at));
                    self.timers.insert(Timer::start(control.execute_at, id));
                } else {
                    self.admit(id);
                }
            }
            Verb::Purge => self.forget(id),
            Verb::PurgeJournal => self.forget_journal(id),
            Verb::Restart => {
                if let Some(kept) = self.kept.get(&id).cloned() {
                    self.restart(id, &kept, control);
                }
            }
        }
    }

    fn kill(&mut self, id: InvocationId) {
        if self.forward(id, Verb::Kill) {
            return;
        }
        let Some(inv) = self.invocations.get(&id) else { return };
        let started = !matches!(inv.status, ModelStatus::Scheduled(_) | ModelStatus::Queued);
        let keeps_result = started || inv.may_be_retried();
        let notes = inv.journal.iter().filter(|(code, _)| *code == Code::CALL_INVOCATION_ID);
        let children: Vec<_> = notes.filter_map(|(_, bytes)| callee(bytes)).collect();
        let is_deployed = inv.version.as_ref().is_some_and(|version| version.starts_with("dp_"));
        for child in children {
            let creator = (!is_deployed).then(|| id.to_bytes().to_vec());
            self.send(OutboxBody::Control(Control { creator, ..Control::new(child, Verb::Kill) }));
        }
        self.complete(id, &Outcome::failure(Failure::new(409, "killed")), EndCause::Order, keeps_result);
    }

    fn resume(&mut self, id: InvocationId, requested: Option<&str>) {
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        match inv.status {
            ModelStatus::Paused | ModelStatus::Suspended(_) => {}
            ModelStatus::BackingOff(due) => {
                self.timers.remove(&Timer::retry(due, id));
            }
            ModelStatus::Scheduled(_) | ModelStatus::Queued | ModelStatus::Running => return,
        }
        if let Some(requested) = requested {
            inv.version = Some(requested.to_owned()).filter(|version| !version.is_empty());
        }
        inv.failures = 0;
        inv.retries.steps.clear();
        self.retry(id);
    }

    pub(super) fn fire(&mut self) {
        let due: Vec<Timer> = self
            .timers
            .iter()
            .take_while(|timer| timer.due <= self.log_time)
            .take(TIMERS_PER_COMMAND_MAX)
            .copied()
            .collect();
        let full = due.len() == TIMERS_PER_COMMAND_MAX;
        self.begin_sweep();
        let waiters = if full { Vec::new() } else { self.take_due_waiters() };
        let erasures = if full { Vec::new() } else { self.due_erasures() };
        for timer in due {
            self.timers.remove(&timer);
            let Timer { due: at, kind, owner: id, completion } = timer;
            let status = self.invocations.get(&id).map(|inv| inv.status.clone());
            match (kind, status) {
                (START, Some(ModelStatus::Scheduled(due))) if due == at => self.admit(id),
                (RETRY, Some(ModelStatus::BackingOff(due))) if due == at => {
                    self.mark_steps_due(id);
                    self.retry(id);
                }
                (WAKE, Some(_)) => {
                    let id_of_note = Some(NotificationId::Completion(completion));
                    let result = Some(NotificationResult::Void(Void {}));
                    self.note(id, Code::SLEEP_DONE, &Notification { id: id_of_note, result });
                }
                (KEY_WAIT, Some(_)) => self.end_wait(id),
                (LEASE, Some(_)) => self.check_lease(id, completion),
                (SCHEDULE, _) => self.schedule_due(id, at),
                _ => {}
            }
        }
        for chunk in waiters {
            self.wake_chunk(chunk);
        }
        for chunk in erasures {
            // Both send messages, in the order of their due times.
            self.free_cooled(chunk.due);
            self.erase_chunk(chunk);
        }
        if !full {
            self.forget_due();
        }
    }
}

fn callee(bytes: &Bytes) -> Option<InvocationId> {
    match Notification::decode(bytes.clone()).ok()?.result {
        Some(NotificationResult::InvocationId(text)) => text.parse().ok(),
        _ => None,
    }
}
