//! Detects code that works in one attempt and would break in a replay, or that cannot commit its changes.
//!
//! A mistake is reported. The flow continues, because it succeeds if it is never replayed. A save that saves
//! nothing also pauses it.

use std::rc::Rc;

use abide_model::protocol::{Code, NotificationId, RawMessage};

use super::inner::is_skippable;
use super::{OpId, OpKind, Replay};
use crate::attempt::scope;

/// Most distinct mistakes that one attempt reports.
const MISTAKES_MAX: usize = 8;

const NESTED_STEP: &str = "starts another step or a query";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FlowMistake {
    #[error(
        "step `{step}` {action}, but a replay skips the step's code and may block the flow: move this use of `cx` out \
         of the step"
    )]
    OperationInStep { step: Rc<str>, action: &'static str },
    #[error(
        "step `{step}` calls `cx.random` in a flow from before feature level 14, so another step may get the same \
         number: draw it before the step"
    )]
    SharedRandom { step: Rc<str> },
    #[error(
        "the flow awaits a foreign future, which runs again in every replay: move I/O into `cx.run`, and wait with \
         `cx.sleep`"
    )]
    ForeignWait,
    #[error(
        "a foreign future, such as a Tokio timeout, has ended a wait, and a replay may take another path: use \
         `cx.timeout` or `cx.race` with operations of `cx`"
    )]
    ForeignWinner,
    #[error(
        "the flow polls a foreign future, such as a Tokio timeout, during a long wait, and each replay restarts it: \
         use `cx.timeout`, `cx.sleep` or `cx.run`"
    )]
    ForeignInLongWait,
    #[error(
        "the flow is suspended with a running step that it no longer polls, so the step runs again: await the step, \
         or collect its stream, before other operations"
    )]
    UnpolledStep,
    #[error(
        "`{rust_type}` has a random default that cannot be journaled, so a replay sees another value: set the member \
         with `cx.random_u128` or `cx.now`"
    )]
    RandomDefault { rust_type: &'static str },
    #[error(
        "{borrower} changes `{field}` and waits; a change before the wait stays invisible until it returns: make it a \
         method of the object with `#[abide::helper]`"
    )]
    ChangeInBorrow { borrower: &'static str, field: String },
    #[error(
        "`cx.save()` saves nothing in {borrower}: make it a `&mut self` method of the object with `#[abide::helper]`, \
         or remove the call"
    )]
    SaveInBorrow { borrower: &'static str },
}

#[derive(Default)]
pub(super) struct FlowMistakes {
    found: Vec<FlowMistake>,
    /// The number of those that the host has taken.
    taken: usize,
    /// Whether the code has taken no result since it was last blocked. Only a foreign future can advance it then.
    pub(super) is_at_rest: bool,
    /// The finding of the latest search before a suspension.
    pub(super) may_poll_foreign_future: bool,
    /// Whether the current poll is such a search. A combinator's own wakers would hide the clones that it counts.
    pub(super) is_counting_wakers: bool,
}

impl Replay {
    #[cold]
    pub(super) fn report(&mut self, mistake: FlowMistake) {
        if self.mistakes.found.len() == MISTAKES_MAX || self.mistakes.found.contains(&mistake) {
            return;
        }
        if let Some(observer) = self.observation.observer() {
            observer.mistake(self.facts.id, &mistake.to_string());
        }
        self.mistakes.found.push(mistake);
    }

    pub(in crate::attempt) fn take_mistake(&mut self) -> Option<String> {
        let mistake = self.mistakes.found.get(self.mistakes.taken)?;
        self.mistakes.taken += 1;
        Some(mistake.to_string())
    }

    #[cold]
    pub(super) fn report_command_in_step(&mut self, command: &mut RawMessage) {
        let Some(step) = &self.current_step else { return };
        let action = match command.code {
            Code::CALL => "calls a handler",
            Code::ONE_WAY_CALL => "sends a message",
            Code::SLEEP => "starts a sleep or a timeout",
            Code::RUN | Code::PROPOSE_RUN_COMPLETION => NESTED_STEP,
            Code::SEND_SIGNAL => "signals or cancels an invocation",
            Code::COMPLETE_AWAKEABLE => "completes an awakeable",
            Code::GET_PROMISE | Code::PEEK_PROMISE | Code::COMPLETE_PROMISE => "uses a promise",
            Code::ATTACH_INVOCATION | Code::GET_INVOCATION_OUTPUT => "reads the result of an invocation",
            Code::ACQUIRE => "acquires a permit",
            _ => "starts an operation",
        };
        let mistake = FlowMistake::OperationInStep { step: Rc::clone(&step.name), action };
        self.mark_command(command, step.completion, mistake.to_string());
        if is_skippable(command.code) {
            self.report(mistake);
        } else {
            self.report_in_step(action);
        }
    }

    /// Reports the operations that begin without a command.
    #[cold]
    pub(super) fn report_wait_in_step(&mut self, on: &NotificationId, kind: OpKind) {
        match on {
            NotificationId::SignalIndex(_) => self.report_in_step("creates an awakeable"),
            NotificationId::SignalName(_) => self.report_in_step("waits for a signal"),
            NotificationId::Completion(_) if kind == OpKind::Step => self.report_in_step(NESTED_STEP),
            NotificationId::Completion(_) => {}
        }
    }

    /// Reports an action that a replay cannot skip. Does nothing outside of a step.
    pub(crate) fn report_in_step(&mut self, action: &'static str) {
        if let Some(step) = &self.current_step {
            let mistake = FlowMistake::OperationInStep { step: Rc::clone(&step.name), action };
            self.note_lasting_mistake(step.completion, mistake.to_string());
            self.report(mistake);
        }
    }

    /// Records that the code is blocked. Reports it if no operation is the cause.
    pub(in crate::attempt) fn come_to_rest(&mut self, may_suspend: bool) {
        self.mistakes.is_at_rest = true;
        if !may_suspend && !self.outgoing.has_flush_in_flight() && !self.runs_step() && !self.ops.is_blocked() {
            self.report(FlowMistake::ForeignWait);
        }
    }

    /// Reports code that stops waiting for `id` although it has seen no new result.
    pub(super) fn check_abandoned(&mut self, id: OpId) {
        // The end of an attempt drops its operations too.
        let is_by_code = || scope::journaling().is_some() && !std::thread::panicking();
        if self.mistakes.is_at_rest && is_by_code() && self.ops.is_blocked_on(id) {
            self.report(FlowMistake::ForeignWinner);
        }
    }
}
