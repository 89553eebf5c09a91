//! Events from the consensus side to the handler threads. Each shard receives its events in log order.

mod attempt_ref;

use abide_model::collection::StoredCollections;
use abide_model::command::StateVersion;
use abide_model::effect::Work;
use abide_model::handover::DrainMode;
use abide_model::hold::CodeSite;
use abide_model::id::{ActivationId, InvocationId, ObjectId, PartitionId};
use abide_model::key_wait::WaitId;
use abide_model::protocol::Code;
use abide_model::table::JournalRow;
use abide_sdk::host::{LatestState, StoredJournal, Weight};

use crate::port::DirectCall;

pub use abide_model::table::Fields;
pub use attempt_ref::AttemptRef;

#[derive(Debug)]
pub enum HostEvent {
    /// The reply to [`crate::port::Job::Activate`]: the applied state and mailbox. They include
    /// every earlier [`HostEvent::Enqueued`].
    Activated {
        object: ObjectId,
        /// As in the request.
        loader: u32,
        activation: ActivationId,
        version: StateVersion,
        fields: Fields,
        /// `None` for an object without maps and logs.
        collections: Option<StoredCollections>,
        /// The first invocations of the mailbox, in order.
        queue: Vec<Queued>,
        /// Whether the mailbox is longer than `queue`.
        more: bool,
        /// As [`abide_model::table::ObjectRow::holds_reads`].
        holds_reads: bool,
        /// The waits of the flows that have freed its key.
        waits: Vec<WaitId>,
    },
    /// An exclusive invocation entered a mailbox, after all others of its priority.
    Enqueued { object: ObjectId, work: Work },
    /// A turn holds its key that was queued before this leadership, or before the end of a hold. An object that is
    /// already loaded knows it.
    StillQueued { object: ObjectId, work: Work },
    /// An attempt is due: a flow, a shared or service turn, or the retry of an exclusive turn.
    Start(Box<StartAttempt>),
    /// The machine appended an entry to the journal of a running attempt.
    Notify { invocation: InvocationId, attempt: u32, index: u32, entry: JournalRow },
    /// An attempt's proposed entries are durable. Sent once per proposal, in order.
    Appended { invocation: InvocationId, attempt: u32 },
    /// An invocation ended without a turn of the object's activation, or its attempt must stop.
    Abort {
        invocation: InvocationId,
        /// Set for exclusive invocations.
        object: Option<ObjectId>,
    },
    /// A turn ran on an outdated state, which invalidates its activation. The activation's requests
    /// are now in the mailbox.
    Rejected { object: ObjectId, activation: ActivationId },
    /// An object's state was changed by something other than a turn of its activation.
    StateChanged { object: ObjectId },
    /// A request to run. Another node forwarded it, or its [`crate::port::Job::Answer`] came from
    /// an invalid activation.
    Call(Box<DirectCall>),
    /// A read of a replica's applied state, which this node may not lead.
    Read { call: Box<DirectCall>, fields: Fields, collections: Option<StoredCollections> },
    /// The node now leads this partition, which invalidates its objects' state in memory. This event precedes all
    /// others for the partition under this leadership.
    Leading {
        partition: PartitionId,
        /// A unique number, at least 1. Every [`crate::port::HostRequest`] repeats it.
        leadership: u64,
    },
    /// The node does not lead this partition, so its state in memory is invalid. The next leader has all accepted work.
    Lost {
        partition: PartitionId,
        /// The invocations whose attempts go on, in ascending order.
        draining: Vec<InvocationId>,
    },
    /// A flow's attempt must end soon. The thread answers with a command that ends it, also if it has no such attempt.
    Finish { attempt: Box<AttemptRef>, drain_mode: DrainMode },
    /// The answer to [`crate::port::Job::Activate`] when the node does not lead the object's partition.
    NotLeading { object: ObjectId },
    /// This attempt was running when a thread was abandoned. The shard restarts it, unless it has it.
    Recover(Box<AttemptRef>),
    /// Flows have begun to wait for slots, so idle attempts should suspend.
    Crowded,
    /// The node stops, so attempts must review the steps that wait for a thread.
    Stopping,
    /// Stop starting new work: the node is shutting down.
    Drain,
}

/// An invocation in a mailbox.
#[derive(Clone, Debug, PartialEq)]
pub struct Queued {
    pub work: Work,
    /// Whether it is backing off, paused, prepared or a flow. Later entries wait for its `Start` or `Abort`.
    pub held: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct StartAttempt {
    pub partition: PartitionId,
    pub work: Work,
    pub object: Option<ObjectId>,
    /// The leader's term. It identifies the leadership, as in [`HostEvent::Leading`].
    pub term: u64,
    pub attempt: u32,
    /// The version of the code that the invocation is pinned to; absent before its first entry.
    pub version: Option<String>,
    /// Failed attempts since the last stored entry.
    pub failures: u32,
    /// The failure of the last of those attempts. It carries the failure counts of steps.
    pub last_failure: Option<abide_model::protocol::Failure>,
    /// The steps that have failed in earlier attempts.
    pub retries: Option<Box<abide_model::retries::StepRetries>>,
    /// See [`abide_model::table::InvocationRow::handled_len`].
    pub handled_len: u32,
    /// See [`abide_model::table::InvocationRow::lost_len`].
    pub lost_len: u32,
    /// The feature level of the partition.
    pub level: u32,
    /// All entries, from the Input at index 0; with `stored`, only the Input. Empty for turns.
    pub journal: Vec<JournalRow>,
    /// The whole journal, if it is too large to load at once.
    pub stored: Option<StoredJournal>,
    /// The object's state as applied now. Empty for un-keyed services.
    pub fields: Fields,
    /// The object's maps and logs, if it has any.
    pub collections: Option<StoredCollections>,
    /// The later versions of the object, for a shared flow on its leader.
    pub latest: Option<LatestState>,
    /// For a shared flow, the life that it belongs to, or else that of `fields`. 0 if neither has a number.
    pub life: u64,
    /// The idempotency key of the request that made the invocation.
    pub idempotency_key: Option<String>,
    /// Counts the attempt's memory until it is sent to its deployment, or until native code ends.
    pub weight: Weight,
}

impl StartAttempt {
    #[must_use]
    pub fn site(&self) -> CodeSite<'_> {
        CodeSite::new(&self.work.target, self.work.id)
    }

    /// Returns whether code has added a command to the journal. Signals can arrive before that.
    pub(crate) fn has_begun(&self) -> bool {
        let is_command = |entry: &JournalRow| entry.code().is_command();
        match &self.stored {
            // An entry that cannot be read fails the attempt on any code.
            Some(stored) => (1..stored.entries()).any(|index| stored.read(index).is_ok_and(|entry| is_command(&entry))),
            None => self.journal.iter().skip(1).any(is_command),
        }
    }

    /// Returns whether the flow has got its key back after `cx.until`, and has issued no command since.
    pub(crate) fn has_regained_key(&self) -> bool {
        let code_at = |index: u32| match &self.stored {
            Some(stored) => stored.read(index).ok().map(|entry| entry.code()),
            None => self.journal.get(index as usize).map(JournalRow::code),
        };
        let mut latest_first = (0..self.journal_len()).rev().filter_map(code_at);
        latest_first.find(|code| code.is_command()) == Some(Code::KEY_RELEASE)
    }

    /// Returns the number of journal entries, loaded or not.
    pub(crate) fn journal_len(&self) -> u32 {
        self.stored.as_ref().map_or(u32::try_from(self.journal.len()).unwrap_or(u32::MAX), StoredJournal::entries)
    }
}
