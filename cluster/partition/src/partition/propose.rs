//! Commands on their way into the log. A leader puts all waiting commands into one entry.
//!
//! A call of a flow whose key has a long mailbox gets no entry of its own. It waits for the next command or tick. It
//! cannot start before the earlier flows have ended, and each of them would otherwise wait for a second commit.

use std::collections::VecDeque;

use abide_machine::size;
use abide_model::codec;
use abide_model::command::{Access, Body, Command, Entry as CommandEntry, Form, Target};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{Millis, PartitionId};
use abide_model::level::DATED_ENTRIES;
use abide_model::limits::{COMMANDS_PER_ENTRY_MAX, ENTRY_BYTES_SOFT_MAX, WRITE_BYTES_SOFT_MAX};
use abide_model::quota::Quotas;
use abide_model::table::Objects;
use abide_model::view::View as _;
use prost::Message as _;
use raft::StateRole;

use super::Partition;
use crate::entry::{compress, plain_len};
use crate::settings::UNCOMMITTED_BYTES_SOFT_MAX;
use crate::{Output, PartitionError};

/// Length of a mailbox from which further calls of flows are deferred.
const BUSY_MAILBOX_MIN: u64 = 4;
/// Maximum deferred calls. Each costs a read per pass.
const DEFERRED_MAX: usize = 8;
/// Lead of log time in ms up to which entries carry no date. The skew between leaders thus costs no bytes.
const UNDATED_LEAD_MS_MAX: u64 = 1_000;

/// Returns the target of a call of an exclusive flow. Unlike a sender, its caller does not await the acceptance.
fn called_flow(command: &Command) -> Option<&Target> {
    let Some(Body::Invoke(invoke)) = &command.body else { return None };
    let target = invoke.target.as_ref()?;
    (!invoke.one_way && target.form() == Form::Flow && target.access() == Access::Exclusive).then_some(target)
}

/// The commands of this leadership that are not applied yet, and the format of their entries.
pub(super) struct Proposals {
    /// Commands that wait for their entry, with their encoded lengths.
    pending: VecDeque<(Command, usize)>,
    /// Number of calls of exclusive flows at the end of `pending` that arrived since the last tick.
    deferrable: usize,
    /// Own entries by index, so that they need not be decoded again.
    proposed: VecDeque<(u64, CommandEntry)>,
    /// The plain bytes of those entries. The limit of raft-rs counts only compressed bytes.
    unapplied_bytes: usize,
    /// Number of commands queued during this leadership.
    queued: u64,
    /// Number of those commands that are applied.
    applied: u64,
    /// The feature level of new entries.
    entry_version: u8,
    /// The limits that new entries carry.
    quotas: Quotas,
    /// The time of day, if the shell has given it.
    date: Option<Millis>,
}

impl Proposals {
    pub(super) fn new(entry_version: u8) -> Self {
        debug_assert!(entry_version >= codec::FLOOR, "only stored entries have a level below the floor");
        Self {
            pending: VecDeque::new(),
            deferrable: 0,
            proposed: VecDeque::new(),
            unapplied_bytes: 0,
            queued: 0,
            applied: 0,
            entry_version,
            quotas: Quotas::IMPLIED,
            date: None,
        }
    }

    /// Returns the number of commands that wait for their entry.
    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn entry_version(&self) -> u8 {
        self.entry_version
    }

    /// Queues the first command of a leadership. Once it is applied, so are the entries of all earlier terms.
    pub(super) fn begin_term(&mut self, start: Command) {
        self.push_front(start);
        self.queued = self.pending.len() as u64;
    }

    /// Drops the commands of an ended leadership. Their callers retry with the next leader.
    pub(super) fn clear(&mut self) {
        self.pending.clear();
        self.end_deferral();
        self.proposed.clear();
        self.unapplied_bytes = 0;
        self.queued = 0;
        self.applied = 0;
    }

    /// Makes all pending commands due.
    pub(super) fn end_deferral(&mut self) {
        self.deferrable = 0;
    }

    /// Takes the commands of an own entry.
    pub(super) fn take_proposed(&mut self, raft_entry: &raft::eraftpb::Entry) -> Option<CommandEntry> {
        let (_, entry) = self.proposed.pop_front_if(|(own, _)| *own == raft_entry.index)?;
        self.unapplied_bytes -= plain_len(&raft_entry.data);
        Some(entry)
    }

    pub(super) fn count_applied(&mut self, commands: usize) {
        self.applied += commands as u64;
    }

    fn push_front(&mut self, command: Command) {
        let length = command.encoded_len();
        self.pending.push_front((command, length));
    }

    /// Moves the oldest commands into an entry. Also returns their encoded lengths.
    fn next_entry(&mut self, now: Millis, cut: u64) -> (CommandEntry, Vec<usize>) {
        let quotas = (self.quotas != Quotas::IMPLIED).then_some(self.quotas);
        let mut count = 0;
        let mut bytes = 0;
        while count < self.pending.len().min(COMMANDS_PER_ENTRY_MAX) && bytes < ENTRY_BYTES_SOFT_MAX {
            bytes += self.pending[count].1;
            count += 1;
        }
        let lengths = self.pending.range(..count).map(|(_, length)| *length).collect();
        let commands = self.pending.drain(..count).map(|(command, _)| command).collect();
        let is_needed = |date: &Millis| self.entry_version >= DATED_ENTRIES && date.plus(UNDATED_LEAD_MS_MAX) < now;
        let date = self.date.filter(is_needed).unwrap_or_default().0;
        (CommandEntry { proposed_at: now.0, commands, cut, quotas, date }, lengths)
    }

    /// Returns the commands of a refused entry to the front of the queue, in their order.
    fn requeue(&mut self, entry: CommandEntry) {
        for command in entry.commands.into_iter().rev() {
            self.push_front(command);
        }
    }
}

impl Partition {
    /// Sets the limits for the entries that this replica proposes from now on.
    pub fn set_quotas(&mut self, quotas: Quotas) {
        self.proposals.quotas = quotas;
    }

    /// Sets the time of day for the next entries. They carry it while log time is ahead, as after a clock's step back.
    pub fn set_date(&mut self, date: Millis) {
        self.proposals.date = Some(date);
    }

    /// Returns a number for all commands so far. They are applied once [`Partition::applied_ticket`] has reached it.
    /// It omits the latest calls of flows, which change no state and may be deferred.
    #[must_use]
    pub fn ticket(&self) -> u64 {
        self.proposals.queued - self.proposals.deferrable as u64
    }

    /// See [`Partition::ticket`].
    #[must_use]
    pub fn applied_ticket(&self) -> u64 {
        self.proposals.applied
    }

    /// Returns whether the waiting commands fill the next write.
    #[must_use]
    pub fn has_full_write(&self) -> bool {
        let pending = &self.proposals.pending;
        pending.len() >= COMMANDS_PER_ENTRY_MAX
            || pending.iter().map(|(_, length)| length).sum::<usize>() >= WRITE_BYTES_SOFT_MAX
    }

    /// Queues a command, or refuses it if it is too large for the log.
    pub(super) fn take_command(&mut self, mut command: Command) {
        let request = command.request;
        self.cuts.observe_command(&command);
        match size::fit(&mut command) {
            Ok(bytes) => {
                self.proposals.deferrable = called_flow(&command).map_or(0, |_| self.proposals.deferrable + 1);
                self.proposals.pending.push_back((command, bytes));
                self.proposals.queued += 1;
            }
            Err(failure) => {
                let answer = Answer::Refused(failure);
                self.outputs.push_back(Output::Effect(Effect::Answered { request, answer }));
            }
        }
    }

    /// Switches new entries to the format of feature level `level`. The format never decreases.
    pub(super) fn take_features(&mut self, level: u32) {
        let version = codec::entry_version(level).max(self.proposals.entry_version);
        let upgrades_tables = version > self.proposals.entry_version && self.settings.partition != PartitionId::META;
        if upgrades_tables && let Some(leadership) = &mut self.leadership {
            // The first entry of the new format upgrades the tables. A due timer makes an idle partition propose one.
            leadership.next_timer = Some(self.now);
            self.name_build(version);
        }
        self.proposals.entry_version = version;
    }

    /// Returns whether any pending command cannot wait for a later one.
    fn has_due_commands(&self) -> bool {
        let Proposals { pending, deferrable, .. } = &self.proposals;
        let has_busy_key = |(command, _): &(Command, usize)| {
            // The command reports a failed read when it is applied.
            let row = called_flow(command).and_then(|target| self.overlay.get::<Objects>(&target.object()?).ok()?);
            row.is_some_and(|row| row.queued() >= BUSY_MAILBOX_MIN)
        };
        pending.len() > DEFERRED_MAX.min(*deferrable) || !pending.iter().all(has_busy_key)
    }

    /// Proposes the pending commands. Only a leader may, because raft-rs silently forwards a follower's proposals (row
    /// B.7).
    pub(super) fn propose_pending(&mut self) -> Result<(), PartitionError> {
        let mut proposed_bytes = 0;
        // `leadership` follows the role of raft-rs only at the next `Ready`, so both must agree.
        while self.leadership.is_some()
            && self.raft.raft.state == StateRole::Leader
            && (self.has_due_commands() || self.cuts.is_due(self.applied.cut))
            && proposed_bytes < WRITE_BYTES_SOFT_MAX
            && self.proposals.unapplied_bytes < UNCOMMITTED_BYTES_SOFT_MAX
        {
            self.proposals.end_deferral();
            let cut = self.cuts.next(self.applied.cut);
            let (entry, lengths) = self.proposals.next_entry(self.now, cut);
            let plain = entry.encode_measured(self.proposals.entry_version, &lengths);
            let bytes = plain.len();
            proposed_bytes += bytes;
            match self.raft.propose(Vec::new(), compress(&plain, &lengths).unwrap_or(plain)) {
                Ok(()) => {
                    self.proposals.unapplied_bytes += bytes;
                    self.proposals.proposed.push_back((self.raft.raft.raft_log.last_index(), entry));
                }
                // A transfer is in progress or too much is uncommitted.
                Err(raft::Error::ProposalDropped) => {
                    self.proposals.requeue(entry);
                    self.cuts.reset();
                    return Ok(());
                }
                Err(error) => return Err(self.consensus(&error)),
            }
        }
        Ok(())
    }
}
