//! Exclusive turns that run in a deployment.
//!
//! One request is in flight at a time, because each carries the state that the previous turn left. That turn's commit
//! overlaps the request. Direct calls wait in memory meanwhile.
//!
//! | event | the running direct call and those after it |
//! |---|---|
//! | the request fails, or the call is older than [`direct_time`] | enter the mailbox, in order |
//! | the mailbox gets an entry, or a call arrives that cannot wait in memory | enter the mailbox, in order |
//! | the state is loaded again | run after the load |
//! | the node loses the partition | are refused, so their callers retry at the next leader |
//!
//! The request of a direct call does not count as an attempt for the retry policy.
//!
//! A shared turn gets committed state from the driver instead.

use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use abide_model::command::{Access, Form, Target};
use abide_model::effect::Work;
use abide_model::hold::CodeSite;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use futures_util::future::LocalBoxFuture;
use tokio::time::Instant;

use super::{Activation, ActivationPhase};
use crate::deployed::{DeployedTurn, TurnResult, direct_time};
use crate::event::Fields;
use crate::fault::{AttemptFault, FailedTurn};
use crate::port::{DirectCall, Port, Refusal};

#[derive(Default)]
pub(super) struct DeploymentWork {
    running: Option<RunningTurn>,
    /// The first call is running. There are none while the mailbox has entries.
    calls: VecDeque<UnloggedCall>,
}

enum RunningTurn {
    Direct(LocalBoxFuture<'static, Option<TurnResult>>),
    /// The head of the mailbox, which stays there until it ends.
    Queued(LocalBoxFuture<'static, Result<TurnResult, FailedTurn>>),
}

struct UnloggedCall {
    id: InvocationId,
    call: DirectCall,
    deadline: Instant,
}

impl<P: Port> Activation<P> {
    /// Returns whether [`Self::poll_deployment`] has work.
    pub(crate) fn awaits_deployment(&self) -> bool {
        self.deployment.running.is_some()
    }

    /// Proposes each turn that has ended, and starts the next. Ready once no turn runs.
    pub(crate) fn poll_deployment(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            match &mut self.deployment.running {
                None => return Poll::Ready(()),
                Some(RunningTurn::Direct(turn)) => {
                    let result = ready!(turn.as_mut().poll(cx));
                    self.end_direct_turn(result, Instant::now());
                }
                Some(RunningTurn::Queued(turn)) => {
                    let ended = ready!(turn.as_mut().poll(cx));
                    self.end_queued_turn(ended, Instant::now());
                }
            }
        }
    }

    /// Follows registrations and changes of settings. Native code never changes within a process.
    pub(super) fn refresh_code(&mut self) {
        if self.service.is_deployed()
            && let Some(current) = self.env.service(&self.object.service)
        {
            self.service = current;
        }
    }

    pub(super) fn call_deployment(&mut self, id: InvocationId, call: DirectCall, now: Instant) {
        if !self.may_wait_in_memory(&call, now) {
            self.log_direct_calls(now);
            return self.enqueue(id, call, now);
        }
        self.deployment.calls.push_back(UnloggedCall { id, call, deadline: now + direct_time(&self.service) });
        if !self.awaits_deployment() {
            self.start_direct_turn(now);
        }
    }

    fn may_wait_in_memory(&mut self, call: &DirectCall, now: Instant) -> bool {
        let (ActivationPhase::Ready(ready), Some(target)) = (&mut self.phase, &call.invoke.target) else {
            return false;
        };
        let calls = &self.deployment.calls;
        let is_turn = target.form() == Form::Turn && target.access() == Access::Exclusive;
        let is_due = call.invoke.execute_at == 0 && !call.is_logged_first;
        // Only the mailbox orders calls by priority.
        let previous = calls.back().and_then(|previous| previous.call.invoke.target.as_ref());
        let is_in_order = previous.is_none_or(|previous| previous.class() == target.class());
        is_turn && is_due && is_in_order && calls.len() < self.env.settings.local_queue && ready.queue.is_clear(now)
    }

    /// Moves all direct calls into the mailbox.
    pub(super) fn log_direct_calls(&mut self, now: Instant) {
        while let Some(UnloggedCall { id, call, .. }) = self.deployment.calls.pop_front() {
            self.deployment.running = None;
            self.enqueue(id, call, now);
        }
    }

    /// Ends the running request, because its state is dropped. Direct calls wait for the next state.
    pub(super) fn interrupt_deployment(&mut self) {
        self.deployment.running = None;
        while let Some(unlogged) = self.deployment.calls.pop_back() {
            self.waiting.push_front(Box::new(unlogged.call));
        }
    }

    fn start_direct_turn(&mut self, now: Instant) {
        let (ActivationPhase::Ready(ready), Some(first)) = (&self.phase, self.deployment.calls.front()) else { return };
        if self.env.is_draining() {
            self.interrupt_deployment();
            return self.refuse_waiting(&Refusal::ShuttingDown);
        }
        if ready.stale {
            return self.load(now);
        }
        let deadline = first.deadline;
        let invoke = first.call.invoke.clone();
        let turn = invoke.target.as_ref().and_then(|target| self.deployed_turn(target, &ready.fields).ok());
        let is_held = self.env.holds().find(|| CodeSite::of_invoke(&invoke)).is_some();
        let Some(turn) = turn.filter(|_| now < deadline && !is_held) else { return self.log_direct_calls(now) };
        let run = async move { turn.run_direct(&invoke, deadline).await };
        self.deployment.running = Some(RunningTurn::Direct(Box::pin(run)));
    }

    fn end_direct_turn(&mut self, result: Option<TurnResult>, now: Instant) {
        self.deployment.running = None;
        let Some(result) = result else { return self.log_direct_calls(now) };
        if let Some(UnloggedCall { id, call, .. }) = self.deployment.calls.pop_front() {
            self.end_call(id, call, result.into());
        }
        self.start_direct_turn(now);
    }

    /// Starts `work`, which is the head of the mailbox.
    pub(super) fn start_queued_turn(&mut self, work: Work) {
        let ActivationPhase::Ready(ready) = &self.phase else { return };
        let due = self.due.filter(|due| due.id == work.id);
        let turn = self.deployed_turn(&work.target, &ready.fields).map_err(|failure| {
            let next = self.env.without_code(due.map_or(0, |due| due.attempt));
            FailedTurn::new(&self.env.metrics, AttemptFault::missing(failure), next)
        });
        let run = async move {
            let turn = turn?;
            // The driver limits only the attempts that it starts.
            if let Some(deferred) = turn.service.requests.defer_if_spent().filter(|_| due.is_none()) {
                return Err(deferred);
            }
            turn.run_logged(&work, due.map_or(work.failures, |due| due.failures)).await
        };
        self.deployment.running = Some(RunningTurn::Queued(Box::pin(run)));
    }

    fn end_queued_turn(&mut self, ended: Result<TurnResult, FailedTurn>, now: Instant) {
        self.deployment.running = None;
        self.refresh_code();
        let ActivationPhase::Ready(ready) = &mut self.phase else { return };
        let Some(item) = ready.queue.pop() else { return };
        let due = self.due.take_if(|due| due.id == item.work.id);
        if self.end_item(item, due, ended.map(Into::into)) {
            self.run_queue(now);
        }
    }

    fn deployed_turn(&self, target: &Target, fields: &Fields) -> Result<DeployedTurn<P>, Failure> {
        let (service, handler) = self.env.resolve(target)?;
        Ok(DeployedTurn { env: Rc::clone(&self.env), service, handler, fields: fields.clone() })
    }
}
