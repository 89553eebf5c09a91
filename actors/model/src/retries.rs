//! The retries of a native flow's steps. They outlast the attempts of the flow, so each step keeps its own schedule.

use prost::Message;

use crate::limits::FAILURE_MESSAGE_BYTES_MAX;
use crate::table::Awaiting;

/// Most entries that an attempt passes on. The last one stands for all further steps.
pub const COUNTED_STEPS_MAX: usize = 1_000;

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
    /// If not 0, the entry also stands for the open steps from this completion id on. It has their highest count and
    /// their latest due time.
    #[prost(uint32, tag = "5")]
    pub shared_from: u32,
}

impl StepRetry {
    /// The due time of a step that has used up its attempts and waits for an operator.
    pub const NEVER: u64 = u64::MAX;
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
        self.steps.retain(|other| other.completion != step.completion);
        let used = self.steps.iter().map(|other| other.message.len()).sum();
        step.message.truncate(step.message.floor_char_boundary(FAILURE_MESSAGE_BYTES_MAX.saturating_sub(used)));
        if self.steps.len() < COUNTED_STEPS_MAX {
            self.steps.push(step);
        }
    }
}
