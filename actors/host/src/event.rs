//! Events from the consensus side to the handler threads. Each shard receives its events in log order.

use abide_model::command::StateVersion;
use abide_model::effect::Work;
use abide_model::id::{ActivationId, InvocationId, ObjectId, PartitionId};
use abide_model::table::JournalRow;
use abide_sdk::attempt::{StoredJournal, Weight};

use crate::port::DirectCall;

pub use abide_model::table::Fields;

/// One thing that happened.
#[derive(Debug)]
pub enum HostEvent {
    /// The answer to [`crate::port::Job::Activate`]: the applied state, and the mailbox as it is at that point of the
    /// log. An [`HostEvent::Enqueued`] for the object that was delivered before it is included in `queue`.
    Activated {
        /// The affected object.
        object: ObjectId,
        /// The name of this loading.
        activation: ActivationId,
        /// Which state it is.
        version: StateVersion,
        /// The state.
        fields: Fields,
        /// The first invocations of the mailbox, in order.
        queue: Vec<Queued>,
        /// Whether the mailbox is longer than `queue`.
        more: bool,
    },
    /// An exclusive invocation took its place in a mailbox, behind all of its class; committed.
    Enqueued {
        /// Whose mailbox.
        object: ObjectId,
        /// The invocation.
        work: Work,
    },
    /// An attempt is due: of a flow, or of a turn that is not (or no longer) driven by a mailbox: shared and service
    /// turns, retries of exclusive turns.
    Start(Box<StartAttempt>),
    /// The machine appended an entry to the journal of a running attempt.
    Notify {
        /// Whose attempt.
        invocation: InvocationId,
        /// Which attempt.
        attempt: u32,
        /// Index of the entry.
        index: u32,
        /// The entry.
        entry: JournalRow,
    },
    /// An attempt's proposed entries are durable. Sent once per proposal, in order.
    Appended {
        /// Whose attempt.
        invocation: InvocationId,
        /// Which attempt.
        attempt: u32,
    },
    /// An invocation ended otherwise than by a turn record of the object's activation, or its attempt must stop.
    Abort {
        /// Which invocation.
        invocation: InvocationId,
        /// The object in whose mailbox it was, for exclusive invocations.
        object: Option<ObjectId>,
    },
    /// A turn of this activation met another state than it ran on: the activation is void. Its requests are in the
    /// mailbox.
    Rejected {
        /// The affected object.
        object: ObjectId,
        /// The void activation.
        activation: ActivationId,
    },
    /// An object's state was changed by something other than a turn of its activation.
    StateChanged {
        /// The affected object.
        object: ObjectId,
    },
    /// Run a request: another node passed it on, or its [`crate::port::Job::Answer`] could not be given, as its activation is void.
    Call(Box<DirectCall>),
    /// A read of a replica's applied state, which this node may not lead.
    Read {
        /// The request.
        call: Box<DirectCall>,
        /// The state.
        fields: Fields,
    },
    /// The node now leads this partition, which invalidates its objects' state in memory. This event precedes all others for the partition
    /// under this leadership.
    Leading {
        partition: PartitionId,
        /// Names the leadership; at least 1, never given twice. Every [`crate::port::HostRequest`] hands it back.
        leadership: u64,
    },
    /// The node does not lead this partition, so its state in memory is invalid. The next leader has all accepted work.
    Lost { partition: PartitionId },
    /// The answer to [`crate::port::Job::Activate`] when the node does not lead the object's partition.
    NotLeading {
        /// Which object.
        object: ObjectId,
    },
    /// Stop starting new work: the node is shutting down.
    Drain,
}

/// An invocation in a mailbox.
#[derive(Clone, Debug, PartialEq)]
pub struct Queued {
    /// The invocation.
    pub work: Work,
    /// Whether it is backing off, paused, or a flow: nothing behind it runs until a Start or an Abort speaks of it.
    pub held: bool,
}

/// An attempt that is due.
#[derive(Clone, Debug, PartialEq)]
pub struct StartAttempt {
    /// Where the invocation lives.
    pub partition: PartitionId,
    /// The invocation.
    pub work: Work,
    /// Its object, for keyed targets.
    pub object: Option<ObjectId>,
    /// Term of the leader that starts the attempt; names its leadership, as [`HostEvent::Leading`] does.
    pub term: u64,
    /// Number of the attempt.
    pub attempt: u32,
    /// The version of the code that the invocation is pinned to; absent before its first entry.
    pub version: Option<String>,
    /// Failed attempts since the last stored entry.
    pub failures: u32,
    /// The failure of the last of those attempts. It carries the failure counts of steps.
    pub last_failure: Option<abide_model::protocol::Failure>,
    /// All entries, from the Input at index 0; with `stored`, only the Input. Empty for turns.
    pub journal: Vec<JournalRow>,
    /// The whole journal, if it is too large to load at once.
    pub stored: Option<StoredJournal>,
    /// The object's state as applied now. Empty for un-keyed services.
    pub fields: Fields,
    /// The idempotency key of the request that made the invocation.
    pub idempotency_key: Option<String>,
    /// Counts the attempt's memory until it is sent to its deployment, or until native code ends.
    pub weight: Weight,
}

impl StartAttempt {
    /// Returns the number of journal entries, loaded or not.
    pub(crate) fn journal_len(&self) -> u32 {
        self.stored.as_ref().map_or(u32::try_from(self.journal.len()).unwrap_or(u32::MAX), StoredJournal::entries)
    }
}
