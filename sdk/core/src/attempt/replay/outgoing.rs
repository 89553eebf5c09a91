//! The messages of an attempt on their way to the journal: staged, emitted, flushed and committed.
//!
//! | phase | meaning |
//! |---|---|
//! | staged | The code has issued the command. A replay compares it with the journal and drops it. |
//! | emitted | The journal lacks the command, so it is new. It waits for the end of the poll. |
//! | flushed | The poll has returned it to the host, which proposes each flush as one unit. |
//! | committed | The host has reported that flush as durable. Flushes are numbered from 1 and commit in order. |
//!
//! For example, a flow sets `self.paid = true` and then awaits `cx.run("bank", …)`:
//!
//! 1. The `.await` stages the write of `paid` ([`Outgoing::stage_first`]).
//! 2. The journal lacks that write, so it is emitted. The poll returns it as flush 1.
//! 3. The step waits, because a crash could still lose the write. After the commit of flush 1,
//!    [`Outgoing::is_durable`] holds and the step starts.
//! 4. The step ends. Its `Run` and its result are emitted, and leave as flush 2. A later step waits for that commit.
//!
//! If the node crashes while the step runs, the next attempt finds the write in the journal. It emits nothing, so the
//! step starts again at once.
//!
//! Two kinds of messages take a detour. A *deferred* message waits until another one is emitted, so a flow that only
//! reads writes nothing. A *permit* message goes to the front of the next flush, and does not delay the start of steps.

use abide_model::erasure::Removal;
use abide_model::id::Millis;
use abide_model::protocol::{Code, Failure, RawMessage, Sleep};

use super::causes::FailureCauses;
use super::eager::EagerWindow;
use crate::descriptor::ServiceDescriptor;

/// Most commands for which the buffer stays allocated between polls. A waiting flow does not keep that of a wide join.
const KEPT_STAGED_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Outgoing {
    /// Commands that the code has issued, and that are neither compared nor emitted yet.
    staged: Vec<RawMessage>,
    staged_count: u64,
    /// The number of leading commands in `staged` that a started step has not waited for.
    passed: usize,
    /// Messages for the next flush.
    emitted: Vec<RawMessage>,
    /// Late reads and open gates. They are needed only once the journal grows.
    deferred: Vec<RawMessage>,
    /// Requests and releases of permits, and failures of steps. They are apart from `emitted`, so that one request does
    /// not delay the next.
    permits: Vec<RawMessage>,
    /// Whether `permits` withdraws a step's claims. The step may request them again only after the commit.
    has_withdrawal: bool,
    /// Whether a flush had emitted messages. Every replay repeats its withdrawals of permits.
    has_extended_journal: bool,
    /// Sent with the End. It needs no journal entry, because every attempt runs the code that requests it.
    removal: Removal,
    flushed: u64,
    committed: u64,
    window: EagerWindow,
    /// The metadata that the Output may inherit.
    causes: FailureCauses,
}

impl Outgoing {
    pub(super) fn stage(&mut self, message: RawMessage) {
        self.staged_count += 1;
        self.staged.push(message);
    }

    /// Stages changes of the state before everything else. They do not count as operations.
    pub(super) fn stage_first(&mut self, messages: Vec<RawMessage>) {
        self.passed = 0;
        self.staged.splice(0..0, messages);
    }

    /// Returns the number of calls of [`Outgoing::stage`].
    pub(super) fn staged_count(&self) -> u64 {
        self.staged_count
    }

    pub(super) fn staged(&self) -> &[RawMessage] {
        &self.staged
    }

    pub(super) fn take_staged(&mut self) -> Vec<RawMessage> {
        self.passed = 0;
        std::mem::take(&mut self.staged)
    }

    /// Records that a step starts without waiting for the staged commands.
    pub(super) fn pass_staged(&mut self) {
        self.passed = self.staged.len();
    }

    /// Drops the staged commands that no step has passed. Returns whether any are left.
    pub(super) fn keep_passed(&mut self) -> bool {
        self.staged.truncate(self.passed);
        !self.staged.is_empty()
    }

    /// Stages the next commands in `buffer`, which came from [`Outgoing::take_staged`] and is empty again.
    pub(super) fn return_buffer(&mut self, buffer: Vec<RawMessage>) {
        debug_assert!(buffer.is_empty());
        if self.staged.is_empty() && buffer.capacity() <= KEPT_STAGED_MAX {
            self.staged = buffer;
        }
    }

    /// Drops the staged commands, apart from the values of `cx.now`, which a replay needs to compute the same result.
    pub(super) fn drop_staged_effects(&mut self) {
        self.staged.retain(|message| matches!(message.code, Code::RUN | Code::PROPOSE_RUN_COMPLETION));
    }

    /// Makes the sleep with this completion id end at `time`. Returns `false` if it has been flushed.
    pub(super) fn move_sleep(&mut self, completion: u32, time: Millis) -> bool {
        for message in self.emitted.iter_mut().chain(&mut self.staged).rev() {
            if message.code == Code::SLEEP
                && let Ok(sleep) = message.decode::<Sleep>()
                && sleep.result_completion_id == completion
            {
                *message = RawMessage::new(Code::SLEEP, &Sleep { wake_up_time: time.0, ..sleep });
                return true;
            }
        }
        false
    }

    /// Drops the unflushed messages from the first sleep with one of these completion ids on. Returns `false` and
    /// changes nothing if there is no such sleep, or if the result or output of a step would be lost.
    pub(super) fn take_back_sleeps(&mut self, completions: &[u32]) -> bool {
        let is_listed = |message: &RawMessage| {
            message.code == Code::SLEEP
                && message.decode::<Sleep>().is_ok_and(|sleep| completions.contains(&sleep.result_completion_id))
        };
        let Some(first) = self.emitted.iter().position(is_listed) else { return false };
        let is_from_step =
            |message: &RawMessage| matches!(message.code, Code::PROPOSE_RUN_COMPLETION | Code::STEP_OUTPUT);
        if self.emitted[first..].iter().any(is_from_step) {
            return false;
        }
        self.emitted.truncate(first);
        true
    }

    /// Holds `message` back until another message is emitted.
    pub(super) fn defer(&mut self, message: RawMessage) {
        self.deferred.push(message);
    }

    pub(super) fn emit(&mut self, message: RawMessage) {
        if !self.deferred.is_empty() {
            self.window.close();
            // A read does not commit the flow to the path after a gate.
            let is_due = |held: &mut RawMessage| message.code != Code::READ_ENTRIES || held.code == Code::READ_ENTRIES;
            self.emitted.extend(self.deferred.extract_if(.., is_due));
        }
        self.window.add(&message);
        self.emitted.push(message);
    }

    /// Emits `message` without the deferred ones, because it does not commit the flow to a path.
    pub(super) fn emit_alone(&mut self, message: RawMessage) {
        self.window.close();
        self.emitted.push(message);
    }

    pub(super) fn removal_mut(&mut self) -> &mut Removal {
        &mut self.removal
    }

    pub(super) fn emit_end(&mut self) {
        self.emit(RawMessage::new(Code::END, &self.removal));
    }

    pub(super) fn emit_permit(&mut self, message: RawMessage) {
        self.window.close();
        self.permits.push(message);
    }

    pub(super) fn emit_withdrawal(&mut self, message: RawMessage) {
        self.has_withdrawal = true;
        self.emit_permit(message);
    }

    /// Takes the messages that are ready to propose.
    pub(super) fn flush(&mut self) -> Vec<RawMessage> {
        let mut messages = std::mem::take(&mut self.emitted);
        self.has_extended_journal |= !messages.is_empty();
        if !self.permits.is_empty() {
            self.has_withdrawal = false;
            // They go first, because the machine ignores everything after End.
            messages.splice(0..0, self.permits.drain(..));
        }
        self.flushed += u64::from(!messages.is_empty());
        messages
    }

    /// Returns the number of the latest flush that had messages.
    pub(super) fn last_flush(&self) -> u64 {
        self.flushed
    }

    /// Marks the oldest flush as durable, and returns its number.
    pub(super) fn commit(&mut self) -> u64 {
        self.committed = (self.committed + 1).min(self.flushed);
        self.committed
    }

    pub(super) fn has_extended_journal(&self) -> bool {
        self.has_extended_journal
    }

    pub(super) fn has_unflushed_permits(&self) -> bool {
        !self.permits.is_empty()
    }

    pub(super) fn has_flush_in_flight(&self) -> bool {
        self.flushed != self.committed
    }

    pub(super) fn record_cause(&mut self, failure: &Failure) {
        self.causes.record(failure);
    }

    /// Adds the metadata of the recorded cause that has the code and message of the flow's `own` failure.
    pub(super) fn inherit_metadata(&self, own: Failure) -> Failure {
        self.causes.with_metadata(own)
    }

    pub(super) fn configure_window(&mut self, service: &ServiceDescriptor, handler: usize) {
        self.window.configure(service, handler);
    }

    pub(super) fn has_eager_steps(&self) -> bool {
        self.window.is_enabled()
    }

    /// Makes eager steps wait until all commands are durable.
    pub(super) fn close_window(&mut self) {
        self.window.close();
    }

    /// Call it only while all commands are durable.
    pub(super) fn reopen_window(&mut self) {
        self.window.reopen();
    }

    /// Returns whether a step may pass every command that is not durable.
    pub(super) fn is_passable(&self) -> bool {
        self.window.is_open() && self.staged.is_empty()
    }

    /// Returns whether every issued command is durable.
    pub(super) fn is_durable(&self) -> bool {
        self.is_durable_except(0)
    }

    /// Returns whether exactly `staged` commands are staged, and all others are durable.
    pub(super) fn is_durable_except(&self, staged: usize) -> bool {
        self.staged.len() == staged && self.emitted.is_empty() && !self.has_withdrawal && !self.has_flush_in_flight()
    }
}
