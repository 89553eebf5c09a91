//! The results that a deployment has requested and not received, and those among them that it awaits.

use std::collections::BTreeSet;

use abide_model::protocol::{Code, RawMessage};
use abide_model::table::Awaiting;

use crate::message::AwaitingOn;

#[derive(Debug, Default)]
pub(crate) struct OpenCompletions {
    /// The completion ids of steps.
    steps: BTreeSet<u32>,
    /// Those of all other commands.
    others: BTreeSet<u32>,
    /// The deployment's latest [`AwaitingOn`]. It is decoded on demand, because a flow that joins many calls lists them
    /// all again after each result.
    report: Option<RawMessage>,
}

impl OpenCompletions {
    /// Records that a command of type `code` has requested completion `id`.
    pub(crate) fn insert(&mut self, id: u32, code: Code) {
        let ids = if code == Code::RUN { &mut self.steps } else { &mut self.others };
        ids.insert(id);
        self.report = None;
    }

    pub(crate) fn remove(&mut self, id: u32) {
        self.steps.remove(&id);
        self.others.remove(&id);
    }

    pub(crate) fn set_report(&mut self, report: RawMessage) {
        self.report = Some(report);
    }

    /// Returns the results that the deployment awaits. Without a current report they are inferred. Before protocol
    /// version 7, a deployment does not report whether it is doing other work meanwhile.
    pub(crate) fn waiting(&self) -> Option<Awaiting> {
        if let Some(reported) = self.reported() {
            return Some(reported);
        }
        let inferred = || Awaiting { completions: self.others.iter().copied().collect(), ..Awaiting::default() };
        self.implies_wait().then(inferred)
    }

    /// Returns whether [`OpenCompletions::waiting`] has a result. Every batch asks, so it lists no open calls.
    pub(crate) fn is_waiting(&self) -> bool {
        self.implies_wait() || self.reported().is_some()
    }

    fn implies_wait(&self) -> bool {
        self.steps.is_empty() && !self.others.is_empty()
    }

    /// Returns the open results of the report, unless all of its completions have arrived.
    fn reported(&self) -> Option<Awaiting> {
        let report = self.report.as_ref()?.decode::<AwaitingOn>().ok()?;
        if report.executing_side_effects {
            return None;
        }

        let mut awaited = report.awaiting_on?.leaves();
        let names_completions = !awaited.completions.is_empty();
        awaited.completions.retain(|id| self.steps.contains(id) || self.others.contains(id));
        (!names_completions || !awaited.completions.is_empty()).then_some(awaited)
    }
}
