//! Promises of workflows.

use abide_model::command::{Outcome, Sink};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::protocol::{
    Code, CompletePromise, Failure, NotificationResult, PromiseCommand, PromiseResult, RawMessage, Void,
};
use abide_model::table::Expiry;

use super::append::{decode, note};
use super::{InvocationModel, ModelStatus, PartitionModel};
use crate::violation::Check;

#[derive(Clone, Debug, Default)]
pub(super) struct PromiseModel {
    pub(super) result: Option<PromiseResult>,
    pub(super) waiting: Vec<Sink>,
    pub(super) completed_at: u64,
    /// The time at which it expires without a run, or 0.
    pub(super) expires_at: u64,
    pub(super) retention_ms: u64,
}

impl PromiseModel {
    fn expire_after(&mut self, now: u64, retention_ms: u64) {
        self.expires_at = now + retention_ms;
        self.retention_ms = retention_ms;
    }
}

impl PartitionModel {
    pub(super) fn promise(&mut self, id: InvocationId, raw: &RawMessage, early_ms: u64) -> Check {
        let Some(inv) = self.invocations.get(&id) else { return Ok(()) };
        let Some(workflow) = inv.target.object().filter(|_| inv.target.workflow) else { return Ok(()) };
        let incarnation = inv.incarnation;
        let is_early = !self.has_started_run(&workflow);
        if raw.code == Code::COMPLETE_PROMISE {
            let command: CompletePromise = decode(raw)?;
            let promise = self.promises.entry((workflow, command.key)).or_default();
            let result = if promise.result.is_some() {
                NotificationResult::Failure(Failure::new(409, "promise was already completed"))
            } else {
                promise.result.clone_from(&command.result);
                promise.completed_at = self.log_time;
                if is_early {
                    promise.expire_after(self.log_time, early_ms);
                }
                self.counts.count("promises");
                let outcome = match command.result {
                    Some(PromiseResult::Value(value)) => Outcome::success(value.content),
                    Some(PromiseResult::Failure(failure)) => Outcome::failure(failure),
                    None => Outcome::default(),
                };
                for sink in std::mem::take(&mut promise.waiting) {
                    self.respond(id, &sink, Some(outcome.clone()));
                }
                NotificationResult::Void(Void {})
            };
            self.write(id, Code::COMPLETE_PROMISE_DONE, &note(command.result_completion_id, result));
            return Ok(());
        }
        let command: PromiseCommand = decode(raw)?;
        let key = (workflow, command.key);
        let completion = command.result_completion_id;
        let waits = raw.code == Code::GET_PROMISE;
        let result = match self.promises.get(&key).and_then(|promise| promise.result.clone()) {
            Some(PromiseResult::Value(value)) => NotificationResult::Value(value),
            Some(PromiseResult::Failure(failure)) => NotificationResult::Failure(failure),
            None if waits => {
                let sink = Sink::new(id, incarnation, completion, Code::GET_PROMISE_DONE);
                let promise = self.promises.entry(key).or_default();
                promise.waiting.push(sink);
                if is_early && promise.expires_at == 0 {
                    promise.expire_after(self.log_time, early_ms);
                }
                return Ok(());
            }
            None => NotificationResult::Void(Void {}),
        };
        let code = if waits { Code::GET_PROMISE_DONE } else { Code::PEEK_PROMISE_DONE };
        self.write(id, code, &note(completion, result));
        Ok(())
    }

    fn has_started_run(&self, workflow: &ObjectId) -> bool {
        let run = InvocationId::workflow(&workflow.service, &workflow.key);
        let has_started =
            |inv: &InvocationModel| !matches!(inv.status, ModelStatus::Scheduled(_) | ModelStatus::Queued);
        self.invocations.get(&run).map_or_else(|| self.kept.contains_key(&run), has_started)
    }

    /// Deletes the due promises of keys without a run, and fails their waiters.
    pub(super) fn expire_promises(&mut self) {
        let mut due = Vec::new();
        for (key, promise) in &self.promises {
            if self.is_swept(promise.expires_at, || Expiry::Promise(Box::new(key.clone()))) {
                due.push((promise.expires_at, key.clone()));
            }
        }
        due.sort_unstable();
        for (_, key) in due {
            let (workflow, name) = &key;
            let run = InvocationId::workflow(&workflow.service, &workflow.key);
            let mut promise = self.promises.remove(&key).unwrap_or_default();
            if self.has_started_run(workflow) {
                self.promises.insert(key, PromiseModel { expires_at: 0, retention_ms: 0, ..promise });
            } else if self.invocations.contains_key(&run) {
                promise.expire_after(self.log_time, promise.retention_ms);
                self.promises.insert(key, promise);
            } else {
                self.counts.count("expiries");
                let text =
                    format!("promise `{name}` has expired: workflow {workflow} did not start within its retention");
                for sink in &promise.waiting {
                    self.respond(run, sink, Some(Outcome::failure(Failure::new(404, text.clone()))));
                }
            }
        }
    }

    /// Deletes a workflow's promises and fails their waiters.
    pub(super) fn forget_promises(&mut self, workflow: &ObjectId, run: InvocationId) {
        let gone: Vec<_> = self.promises.keys().filter(|key| key.0 == *workflow).cloned().collect();
        for key in gone {
            let promise = self.promises.remove(&key).unwrap_or_default();
            let text = format!("promise `{}` is gone: the result of workflow {workflow} is not kept any more", key.1);
            for sink in &promise.waiting {
                self.respond(run, sink, Some(Outcome::failure(Failure::new(404, text.clone()))));
            }
        }
    }
}
