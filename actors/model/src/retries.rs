//! The retries of a native flow's steps. They outlast the attempts of the flow, so each step keeps its own schedule.
//!
//! Steps beyond the first 1,000 form groups of neighbours with equal counts. A group waits for its longest delay, and a
//! crash can lose its latest failure.

use prost::Message;

use crate::limits::FAILURE_MESSAGE_BYTES_MAX;
use crate::table::Awaiting;

/// Most steps that have an entry of their own.
pub const COUNTED_STEPS_MAX: usize = 1_000;
/// Most entries that further steps share. Steps beyond them are counted once earlier ones have ended.
pub const SHARED_RETRIES_MAX: usize = 1_000;

/// A step that has failed and has no result yet.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StepRetry {
    #[prost(uint32, tag = "1")]
    pub completion: u32,
    /// Failed executions.
    #[prost(uint32, tag = "2")]
    pub failures: u32,
    /// The earliest time of its next execution, in ms since the Unix epoch, or [`StepRetry::NEVER`].
    #[prost(uint64, tag = "3")]
    pub due: u64,
    /// The text of its last failure. It is empty if the texts of other steps have taken the room.
    #[prost(string, tag = "4")]
    pub message: String,
    /// If not 0, the entry stands for all open steps from this completion id to `completion`. They have failed equally
    /// often, and `due` is their latest due time. A step's own entry overrules it.
    #[prost(uint32, tag = "5")]
    pub shared_from: u32,
    /// The value of `failures` when the step last asked for its wait, as when it polls. Since level 17.
    #[prost(uint32, tag = "6")]
    pub polls: u32,
}

impl StepRetry {
    /// The due time of a step that has used up its attempts and waits for an operator.
    pub const NEVER: u64 = u64::MAX;

    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.shared_from > 0
    }
}

/// The events that start a flow which a failure has stopped.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RetryWake {
    /// The flow's other operations.
    #[prost(message, required, tag = "1")]
    pub awaiting: Awaiting,
    /// The number of journal entries that the attempt has seen.
    #[prost(uint32, tag = "2")]
    pub seen: u32,
    /// The [`StepRetry::due`] that the retry timer stands for, or 0. The timer overrules the clock of the next attempt.
    #[prost(uint64, tag = "3")]
    pub due: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct StepRetries {
    #[prost(message, repeated, tag = "1")]
    pub steps: Vec<StepRetry>,
    /// A row has it only while the flow backs off, or while its own failures have paused it.
    #[prost(message, optional, tag = "2")]
    pub wake: Option<RetryWake>,
}

impl StepRetries {
    /// Adds or replaces a step, if the row has room for it. All texts share the room of one failure.
    pub fn insert(&mut self, mut step: StepRetry) {
        self.remove(step.completion);
        let used = self.steps.iter().map(|other| other.message.len()).sum();
        step.message.truncate(step.message.floor_char_boundary(FAILURE_MESSAGE_BYTES_MAX.saturating_sub(used)));
        if self.steps.iter().filter(|other| !other.is_shared()).count() < COUNTED_STEPS_MAX && !step.is_shared() {
            self.steps.push(step);
        }
    }

    /// Removes a step's own entry. Shared entries stay until the end of the attempt replaces them.
    pub fn remove(&mut self, completion: u32) {
        self.steps.retain(|step| step.completion != completion || step.is_shared());
    }
}
