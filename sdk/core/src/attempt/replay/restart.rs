//! The part of a flow's replay that only restarts and redrives need.

use abide_model::error::JOURNAL_MISMATCH;
use abide_model::id::InvocationId;
use abide_model::protocol::{Code, Failure, NotificationId};
use abide_model::restart::RestartOrigin;
use bytes::Bytes;

use super::Replay;

pub(super) struct Repetition {
    pub(super) origin: RestartOrigin,
    /// The awakeables that the code has created before a kept step, by signal number, with the index of that step.
    ///
    /// The step may have handed out the id. That id names the repeated invocation, so its result never arrives here.
    outdated: Vec<(u32, u32)>,
}

impl Repetition {
    pub(super) fn of_input(payload: &Bytes) -> Self {
        Self { origin: RestartOrigin::of_input(payload), outdated: Vec::new() }
    }
}

impl Replay {
    /// Returns the invocation that this one restarts or redrives.
    pub(crate) fn repeats(&self) -> Option<InvocationId> {
        self.repetition.origin.repeated()
    }

    pub(super) fn note_awakeable(&mut self, signal: u32) {
        let copied = self.repetition.origin.copied;
        if self.journal.next_index() >= copied {
            return;
        }
        let place = self.journal.commands().position(|command| command.code == Code::RUN);
        let step = place.and_then(|place| self.journal.peek(place)?.ok()).filter(|step| step.index < copied);
        self.repetition.outdated.extend(step.map(|step| (signal, step.index)));
    }

    /// Returns a failure if the code has passed the journal and can still wait for an outdated awakeable.
    ///
    /// Call it when no result is left to reveal, and before the first flush.
    pub(in crate::attempt) fn outdated_awakeable(&mut self) -> Option<Failure> {
        if self.repetition.outdated.is_empty() || self.is_replaying() {
            return None;
        }
        let mut outdated = std::mem::take(&mut self.repetition.outdated).into_iter();
        let (_, step) =
            outdated.find(|(signal, _)| self.ops.pending_on(&NotificationId::SignalIndex(*signal)).is_some())?;
        let text = format!(
            "an awakeable has no result yet, and the step at entry {step} may have handed out its old id: keep at most \
             {step} entries"
        );
        Some(Failure::new(u32::from(JOURNAL_MISMATCH.0), text))
    }
}
