//! The inputs and outputs of a partition.

use abide_model::active_build::ActiveBuildRow;
use abide_model::command::{Command, Deliver, OutboxAck};
use abide_model::effect::Effect;
use abide_model::erasure::{Erasure, KeySelection};
use abide_model::id::{Millis, PartitionId};
use abide_storage::{LogEntry, LogWrite};

use crate::guard::Dropped;
use crate::wire::{Members, Message, SnapshotPoint};

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each turn an allocation")]
pub enum Input {
    /// Stand for election. Sent once after opening to the only voter of a partition.
    Campaign,
    /// One tick of the election and heartbeat clock.
    Tick,
    /// A command for the log. Dropped unless this replica leads ([`crate::Partition::leading`]).
    Propose(Command),
    /// The batch of the last [`Output::Persist`] is durable.
    Persisted,
    /// Fires one command's worth of due timers. Timers fire only on this input, so the shell controls their rate.
    Wake,
    /// Allows trimming up to and including `through`. A tail stays for followers. The partition panics instead of
    /// trimming past its last [`crate::Partition::end_checkpoint`].
    Trim { through: u64 },
    /// Like [`Input::Trim`], but keeps none of these entries for followers. A follower that lacks one gets a snapshot.
    TrimAll { through: u64 },
    /// A message from another replica. An invalid one yields [`Output::Dropped`].
    Receive(Box<Message>),
    /// Messages to a replica are lost: its node is not connected.
    Unreachable { replica: u64 },
    /// The connection to a node broke, which happens immediately when its process dies. If its replica is the leader,
    /// the others campaign in turn without waiting for the election timeout. A replica still in contact with the leader
    /// refuses its vote.
    LeaderGone { replica: u64 },
    /// Starts a linearizable read, on a leader or a follower. Yields [`Output::ReadReady`] unless leadership changes.
    /// `context` must be unique across the group.
    Read { context: u64 },
    /// The response to [`Output::Fetch`]. Empty if the entries are no longer in the log.
    Fetched { low: u64, entries: Vec<LogEntry> },
    /// The shell holds the state as of this point, and can send it ([`Output::SendSnapshot`]).
    Offer(SnapshotPoint),
    /// The shell has dropped the offered state.
    Withdraw,
    /// Reports the progress of snapshot transfers. The log retains as many additional bytes.
    StateSent {
        /// The maximum over the snapshots in flight.
        bytes: u64,
    },
    /// The outcome of a snapshot transfer.
    SnapshotSent { replica: u64, arrived: bool },
    /// A snapshot from another replica. Its rows are loaded and synced in an unused generation of the state store.
    /// Answered by [`Output::Restored`] or [`Output::Discard`].
    Restore { message: Box<Message>, generation: u8 },
    /// Makes a leader take one step towards these members. Repeat until [`Output::MembersChanged`] reports them.
    /// `planned_at` is the applied index of the members that the request starts from, if known (rule P13).
    ChangeMembers { voters: Vec<u64>, learners: Vec<u64>, planned_at: Option<u64> },
    /// The cluster's feature level, which selects the entry format; 0 while unknown.
    Features(u32),
    /// Transfers leadership, or aborts after an election timeout. During a write the target campaigns immediately, even
    /// if it lags, because the disk may be stalled.
    Transfer { replica: u64 },
    /// Makes a leader send heartbeats at once, even during a write. This postpones elections while its disk stalls.
    Heartbeat,
    /// Makes a leader begin this cut. Repeat after a leadership change.
    Cut {
        /// Its number, above 0.
        number: u64,
    },
    /// Sets whether this replica campaigns last when the leader is gone.
    Yield(bool),
    /// Forces a log write, to measure the disk's latency.
    Probe,
    /// Makes a leader record the active build. A [fenced](crate::Partition::is_fenced) one then tries to start again.
    Activate(ActiveBuildRow),
    /// Sets whether this replica emits [`Output::Observed`].
    Observe(bool),
}

/// An action for the shell. Outputs must be executed in order.
#[derive(Debug, PartialEq)]
pub enum Output {
    /// Write to the log, then send [`Input::Persisted`]. At most one write is in flight.
    Persist {
        write: LogWrite,
        sync: bool,
    },
    /// Send a message. Loss and brief reordering are tolerated.
    Send(Box<Message>),
    /// Send the offered state, then this message. Report the outcome with [`Input::SnapshotSent`].
    SendSnapshot(Box<Message>),
    /// A cut has begun, and this replica leads: take its rows with [`crate::Partition::take_cut`].
    Cut,
    /// A follower needs the state: take an export of the tables and offer it.
    SnapshotWanted,
    /// Read entries `low..high` from the log; answer with [`Input::Fetched`].
    Fetch {
        low: u64,
        /// Exclusive.
        high: u64,
        /// Bytes of content, but at least one entry.
        max_bytes: u64,
    },
    /// This replica leads and has applied all earlier terms. The shell must drop its state from earlier leaderships.
    Leading {
        term: u64,
    },
    /// This replica does not lead. Unapplied proposals may or may not commit, so their callers must retry with the next
    /// leader.
    Following {
        term: u64,
        leader: Option<u64>,
    },
    /// Emitted only by a leader, for entries of its own term.
    Effect(Effect),
    /// An effect of another leader's entry on a running attempt, which this node may have kept.
    Observed(Effect),
    /// The backup must record this erasure before any later entry. Emitted by every replica.
    ErasureBegan(Box<Erasure>),
    /// The tables hold no more data of these keys, so the node must drop its copies. Emitted by every replica.
    Erased(Box<ErasedShare>),
    /// Propose this in another partition.
    Deliver {
        to: PartitionId,
        /// Consecutive messages of this partition's outbox.
        delivery: Deliver,
    },
    /// Propose this acknowledgement in the sending partition.
    Acknowledge {
        to: PartitionId,
        ack: OutboxAck,
    },
    /// A batch was applied.
    Applied {
        index: u64,
        commands: usize,
    },
    /// The tables are new enough for a read.
    ReadReady {
        context: u64,
    },
    /// The members of the group as of the applied index.
    MembersChanged(Members),
    /// This replica has left its group and can be deleted.
    Removed,
    /// A snapshot was installed in a new generation. All earlier reads are stale.
    Restored {
        /// Applied index now.
        index: u64,
        /// The previous generation, which is now unused.
        discard: u8,
    },
    /// The snapshot was not installed, so its rows can be deleted.
    Discard {
        generation: u8,
    },
    Dropped(Dropped),
}

/// A follower's progress, as known to its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerProgress {
    pub replica: u64,
    /// Last index it has acknowledged.
    pub matched: u64,
    /// Whether it responded within the last one to two election timeouts.
    pub active: bool,
    /// Whether it is being sent a snapshot.
    pub snapshot: bool,
}

/// Figures of a partition for metrics and operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub term: u64,
    /// Whether this replica leads, with complete tables.
    pub leading: bool,
    pub leader: Option<u64>,
    pub first: u64,
    pub last: u64,
    pub committed: u64,
    pub applied: u64,
    /// Chained hash of all writes up to `applied`.
    pub state_hash: u64,
    pub log_time: Millis,
    /// No timer is due before this.
    pub timers_from: Millis,
    pub overlay_bytes: usize,
    /// Commands that wait for their entry.
    pub pending: usize,
    /// Messages shipped and not yet acknowledged.
    pub unacknowledged: u64,
    /// Members as of `applied`.
    pub members: Members,
    /// Empty unless this replica leads.
    pub progress: Vec<FollowerProgress>,
}

/// One partition's finished share of an erasure. A restart reports the shares after its checkpoint again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasedShare {
    pub partition: PartitionId,
    /// Binary [`abide_model::erasure::ErasureId`].
    pub id: bytes::Bytes,
    pub keys: KeySelection,
    pub log_time: Millis,
}
