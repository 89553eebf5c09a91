//! The planned move of a leader, in which running steps finish on the previous one (decision 0043).

use bytes::Bytes;
use prost::Message;

use crate::command::Command;
use crate::id::InvocationId;

/// Time without a [`Relay`] after which a draining attempt counts as lost, in ms.
pub const LEASE_MS: u64 = 5_000;
/// Starts the name of the journal's gate for a step or a call that a cancellation has cut off.
pub const CUT_OFF_GATE: &str = "$abide.cut off ";
/// Maximum steps that [`OpenSteps`] names.
const NAMED_STEPS_MAX: usize = 8;
/// Bytes to which [`OpenSteps`] truncates each name.
const NAME_BYTES_MAX: usize = 100;

/// Announces the end of a leadership. From here on, the leader starts no attempts.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Handover {
    /// The running attempts. They stay on this node, and later leaders do not start them again.
    #[prost(message, repeated, tag = "1")]
    pub draining: Vec<DrainingAttempt>,
    /// Whether the leader stays after all, because its successor has not taken over.
    #[prost(bool, tag = "2")]
    pub is_withdrawn: bool,
}

/// An attempt that outlasts the leadership in which it began.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DrainingAttempt {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// As [`crate::table::InvocationRow::incarnation`].
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
}

/// Renews the lease of a draining attempt, and carries its next command to the current leader. It may be repeated.
///
/// The answer is `Appended` while the attempt is draining, and `NotFound` once it has ended.
#[derive(Clone, PartialEq, Message)]
pub struct Relay {
    #[prost(message, required, tag = "1")]
    pub attempt: DrainingAttempt,
    /// The number of the attempt's earlier relayed commands.
    #[prost(uint32, tag = "2")]
    pub sequence: u32,
    /// An append, a failure or a yield. Its term is ignored.
    #[prost(message, optional, boxed, tag = "3")]
    pub command: Option<Box<Command>>,
}

/// Ends an attempt that has not failed, so that the next one can start on another node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AttemptYield {
    #[prost(message, required, tag = "1")]
    pub attempt: DrainingAttempt,
    /// Term of the leader that started the attempt.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The steps that could not finish.
    #[prost(message, optional, tag = "3")]
    pub interrupted: Option<OpenSteps>,
}

/// The speed with which an attempt must end. It always ends as soon as no step runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum DrainMode {
    /// The running steps finish, and new ones wait for the next attempt. Older nodes may send 0, which reads as this.
    NoNewSteps = 1,
    /// The running steps are interrupted.
    Now = 2,
}

/// The steps of an attempt that have begun and have no result.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OpenSteps {
    #[prost(uint32, tag = "1")]
    pub count: u32,
    /// The names of the first few.
    #[prost(string, repeated, tag = "2")]
    pub names: Vec<String>,
}

impl OpenSteps {
    /// Returns `None` if there are no steps.
    #[must_use]
    pub fn of<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> Option<Self> {
        let count = u32::try_from(names.len()).unwrap_or(u32::MAX);
        let shorten = |name: &str| name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        (count > 0).then(|| Self { count, names: names.take(NAMED_STEPS_MAX).map(shorten).collect() })
    }
}

/// The part of a ready row that marks a draining attempt.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseRow {
    /// In ms since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub expires_at: u64,
    /// The [`Relay::sequence`] of the next command.
    #[prost(uint32, tag = "2")]
    pub relayed: u32,
    /// Set if the attempt has ended under a leader that was leaving. The next leader reports these steps.
    #[prost(message, optional, tag = "3")]
    pub interrupted: Option<OpenSteps>,
}

/// The reason why steps ended without a result. Unless they were cancelled, they run again in the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InterruptReason {
    Stopped,
    HandoverLost,
    LeaderLost,
    Held,
    Blocked,
    Cancelled,
}

impl InterruptReason {
    pub const ALL: [Self; 6] =
        [Self::Stopped, Self::HandoverLost, Self::LeaderLost, Self::Held, Self::Blocked, Self::Cancelled];

    /// Returns the label in metrics.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::HandoverLost => "handover-lost",
            Self::LeaderLost => "leader-lost",
            Self::Held => "held",
            Self::Blocked => "blocked",
            Self::Cancelled => "cancelled",
        }
    }

    #[must_use]
    pub fn cause(self) -> &'static str {
        match self {
            Self::Stopped => "a stopping node ended its wait",
            Self::HandoverLost => "the previous leader lost its process, its connection or its replica",
            Self::LeaderLost => "the leader crashed or was replaced without a handover",
            Self::Held => "the handler or key was held",
            Self::Blocked => "other code blocked the thread",
            Self::Cancelled => "a cancellation ended its wait",
        }
    }

    /// Describes the event. `steps` is `None` if no surviving code knows whether any ran.
    #[must_use]
    pub fn sentence(self, steps: Option<&OpenSteps>) -> String {
        let cause = self.cause();
        let Some(OpenSteps { count, names }) = steps else {
            return format!("any running step was cut off, because {cause}");
        };
        let listed = names.join("`, `");
        match (*count as usize).saturating_sub(names.len()) {
            0 if *count == 1 => format!("step `{listed}` was cut off, because {cause}"),
            0 => format!("steps `{listed}` were cut off, because {cause}"),
            more => format!("steps `{listed}` and {more} more were cut off, because {cause}"),
        }
    }
}

/// The steps that were running when their attempt ended. The manual and the metrics call them "cut off".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterruptedSteps {
    pub invocation: InvocationId,
    pub service: String,
    pub handler: String,
    pub reason: InterruptReason,
    /// See [`InterruptReason::sentence`]. The steps of a lost leader have no names.
    pub steps: Option<OpenSteps>,
}
