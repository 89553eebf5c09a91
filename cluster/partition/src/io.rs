//! The inputs and outputs of a partition.

use abide_model::command::{Command, Deliver, OutboxAck};
use abide_model::effect::Effect;
use abide_model::id::{Millis, PartitionId};
use abide_storage::{LogEntry, LogWrite};

use crate::guard::Dropped;
use crate::wire::{Members, Message, SnapshotPoint};

/// Something happened.
#[derive(Debug)]
pub enum Input {
    /// Stand for election. Sent once after opening to the only voter of a partition.
    Campaign,
    /// One tick of the election and heartbeat clock.
    Tick,
    /// A command for the log. Dropped unless this replica leads ([`crate::Partition::leading`]).
    Propose(Command),
    /// The batch of the last [`Output::Persist`] is durable.
    Persisted,
    /// Fire timers that are due, as many as go into one command. None fires without this: when many are due at once, the shell
    /// decides how fast, so that others get their turn.
    Wake,
    /// Entries up to and with this index may leave the log: their effects are durable in the state store. Some stay for
    /// followers all the same.
    Trim {
        /// The last index to forget.
        through: u64,
    },
    /// A message of another replica. Looked at first; what does not pass is told by [`Output::Dropped`].
    Receive(Box<Message>),
    /// Messages to a replica are lost: its node is not connected.
    Unreachable {
        /// Which one.
        replica: u64,
    },
    /// The connection to a node broke, which happens immediately when its process dies. If its replica is the leader, the
    /// others campaign in turn without waiting for the election timeout. A replica still in contact with the leader refuses
    /// its vote.
    LeaderGone {
        /// The replica on that node.
        replica: u64,
    },
    /// Names a read that has to be linearizable; answered by [`Output::ReadReady`] when the tables are new enough for
    /// it, never if leadership changes meanwhile. On a follower the leader is asked. Any number not used before,
    /// here or at another replica of the group: the leader tells reads apart by it.
    Read {
        /// Its name.
        context: u64,
    },
    /// The response to [`Output::Fetch`]. Empty if the entries are no longer in the log.
    Fetched {
        /// Index of the first entry.
        low: u64,
        /// The entries.
        entries: Vec<LogEntry>,
    },
    /// The shell holds the state as of this point, and can send it ([`Output::SendSnapshot`]).
    Offer(SnapshotPoint),
    /// It does no longer.
    Withdraw,
    /// Others were sent so many bytes of the state so far. As much of the log is kept for them.
    StateSent {
        /// The maximum over the snapshots in flight.
        bytes: u64,
    },
    /// The outcome of a snapshot transfer.
    SnapshotSent {
        /// To whom.
        replica: u64,
        /// Whether it arrived.
        arrived: bool,
    },
    /// A snapshot from another replica. Its rows are loaded and synced in an unused generation of the state store. Answered
    /// by [`Output::Restored`] or [`Output::Discard`].
    Restore {
        /// The message that came with it.
        message: Box<Message>,
        /// Where its rows are.
        generation: u8,
    },
    /// Bring the members closer to these; the leader takes one step, others do nothing. Ask again until
    /// [`Output::MembersChanged`] says that they are.
    ChangeMembers {
        /// The wanted voters.
        voters: Vec<u64>,
        /// The wanted learners.
        learners: Vec<u64>,
    },
    /// The level of features that is in force in the cluster; 0 until it is known. It says how entries are written.
    Features(u32),
    /// Hand leadership over; gives up by itself after an election timeout. While a write is under way the other replica is
    /// told to stand for election at once, however far it is: the disk may not answer for long.
    Transfer {
        /// To whom.
        replica: u64,
    },
    /// A cut has begun, or is to begin: the leader begins it here, too. Ask again after a change of leadership.
    Cut {
        /// Its number, above 0.
        number: u64,
    },
    /// Whether this replica lets all others stand first when the leader is gone, because it would lead badly.
    Yield(bool),
    /// Write something to the log although there is nothing to write: how long its disk takes is asked.
    Probe,
}

/// Something to do, in order.
#[derive(Debug, PartialEq)]
pub enum Output {
    /// Write this to the log; answer with [`Input::Persisted`]. No other comes before that.
    Persist {
        /// The changes to the log.
        write: LogWrite,
        /// Whether it must be durable before the answer.
        sync: bool,
    },
    /// Send this to the replica it names. May be lost, but not overtake another one on the same way for long.
    Send(Box<Message>),
    /// Send the state that was offered at the point in the message, and the message behind it. Tell the outcome with
    /// [`Input::SnapshotSent`].
    SendSnapshot(Box<Message>),
    /// A cut has begun, and this replica leads: take its rows with [`crate::Partition::take_cut`].
    Cut,
    /// A follower needs the state: take an export of the tables and offer it.
    SnapshotWanted,
    /// Read entries `low..high` from the log; answer with [`Input::Fetched`].
    Fetch {
        /// First index.
        low: u64,
        /// Behind the last index.
        high: u64,
        /// Bytes of content, but at least one entry.
        max_bytes: u64,
    },
    /// Leadership began in this term, and the tables are complete: everything the shell held for an earlier one is void,
    /// and effects follow.
    Leading {
        /// The term.
        term: u64,
    },
    /// This replica does not lead (any more). Commands that it took and did not yet apply may or may not come about; what
    /// waits for them has to ask the next leader.
    Following {
        /// The present term.
        term: u64,
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// Carry this out. Comes only while leading, only for entries of the own term.
    Effect(Effect),
    /// Propose this in another partition.
    Deliver {
        /// Which one.
        to: PartitionId,
        /// Consecutive messages of this partition's outbox.
        delivery: Deliver,
    },
    /// Propose this in another partition: its messages were taken.
    Acknowledge {
        /// Which one.
        to: PartitionId,
        /// Up to where.
        ack: OutboxAck,
    },
    /// A batch was applied.
    Applied {
        /// The last applied index.
        index: u64,
        /// How many commands it had.
        commands: usize,
    },
    /// The tables are new enough for a read.
    ReadReady {
        /// Its name.
        context: u64,
    },
    /// The members of the group as of the applied index.
    MembersChanged(Members),
    /// This replica does not belong to its group any more: it can be removed.
    Removed,
    /// A snapshot was installed: the tables are another generation, and everything read before is old.
    Restored {
        /// Applied index now.
        index: u64,
        /// The previous generation, which is now unused.
        discard: u8,
    },
    /// The snapshot was not installed, so its rows can be deleted.
    Discard {
        /// Where they are.
        generation: u8,
    },
    /// A message was not taken.
    Dropped(Dropped),
}

/// How far another replica is, as its leader knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Which one.
    pub replica: u64,
    /// Last index it has acknowledged.
    pub matched: u64,
    /// Whether it said anything of late.
    pub active: bool,
    /// Whether it is being sent a snapshot.
    pub snapshot: bool,
}

/// Figures of a partition for metrics and operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Current term.
    pub term: u64,
    /// Whether this replica leads, with complete tables.
    pub leading: bool,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// First index in the log.
    pub first: u64,
    /// Last index in the log.
    pub last: u64,
    /// Last committed index.
    pub committed: u64,
    /// Last applied index.
    pub applied: u64,
    /// Chained hash of all writes up to `applied`.
    pub state_hash: u64,
    /// Log time.
    pub log_time: Millis,
    /// No timer is due before this.
    pub timers_from: Millis,
    /// Bytes in the overlay.
    pub overlay_bytes: usize,
    /// Commands that wait for their entry.
    pub pending: usize,
    /// Messages shipped and not yet acknowledged.
    pub unacknowledged: u64,
    /// Members as of `applied`.
    pub members: Members,
    /// The others, while leading.
    pub progress: Vec<Progress>,
}
