//! Replays [`crate::Flow::acquire`] under code that has changed or removed its limit.
//!
//! A permit has no value, so the path of a flow never depends on its limit. The journal keeps the first request, and
//! the partition receives the current one.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use abide_model::permit::{AcquireChange, LimitSpec, PermitRequest};
use abide_model::protocol::{Code, Failure, NotificationId, RawMessage};

use super::{OpId, Place, RecordedCommand, Replay};

/// The journaled requests that the code has not reached, by completion id. `None` marks one that the code is known to
/// leave out.
#[derive(Default)]
pub(super) struct RecordedAcquires(BTreeMap<u32, Option<PermitRequest>>);

impl RecordedAcquires {
    fn is_for(&self, completion: u32, limit: &LimitSpec) -> bool {
        self.0.get(&completion).and_then(Option::as_ref).is_some_and(|request| request.limit.id() == limit.id())
    }

    /// Returns whether the first execution may have refused `limit` and used the id `completion` for its next
    /// operation.
    fn may_have_refused(&self, completion: u32, limit: &LimitSpec) -> bool {
        let is_fallback = |request: &PermitRequest| !request.allows_zero && request.limit.id() != limit.id();
        self.0.get(&completion).is_none_or(|recorded| recorded.as_ref().is_some_and(is_fallback))
    }
}

impl Replay {
    /// Notes a journaled `ACQUIRE`. One that cannot be read fails its comparison later.
    pub(super) fn note_acquire(&mut self, command: &RecordedCommand) {
        if let Some(request) = self.journal.load(command).ok().and_then(|it| it.message.decode::<PermitRequest>().ok())
        {
            self.permits.acquires.0.insert(request.completion, Some(request));
        }
    }

    /// Requests a permit, or returns the reason why the limit is invalid.
    pub(crate) fn begin_acquire(&mut self, limit: LimitSpec) -> Result<OpId, Failure> {
        self.skip_inner_completions();
        // Earlier releases refused a limit of 0 without a journal entry.
        let was_refused =
            self.is_replaying() && self.permits.acquires.may_have_refused(self.ops.next_completion(), &limit);
        if let Some(fault) = if was_refused { limit.fault_before_level_13() } else { limit.fault() } {
            return Err(fault);
        }
        let id = limit.id();
        let completion = loop {
            let completion = self.ops.allocate_completion();
            let acquires = &self.permits.acquires;
            // Of two requests in a row, the code may have kept only the second.
            let is_left_out = matches!(acquires.0.get(&completion), Some(None))
                || !acquires.is_for(completion, &limit) && acquires.is_for(completion + 1, &limit);
            if !(is_left_out && self.skip_acquire(completion)) {
                break completion;
            }
            self.skip_inner_completions();
        };
        let request = match self.permits.acquires.0.remove(&completion).flatten() {
            Some(recorded) => {
                // The claim may differ from the journal, so an equal limit is reported too.
                if self.result_place(completion).is_none() {
                    self.report_acquire(AcquireChange { completion, limit: Some(limit), is_withdrawn: false });
                }
                recorded
            }
            None => {
                self.permits.live.requested(completion);
                PermitRequest { completion, index: 0, limit, is_first: false, allows_zero: true }
            }
        };
        self.stage(RawMessage::new(Code::ACQUIRE, &request));
        let op = self.begin_completion(completion);
        self.permits.live.begin(op, completion, id);
        Ok(op)
    }

    /// Returns the ids that the next operation may get. It skips those of the commands that the replay leaves out.
    pub(super) fn upcoming_completions(&self) -> RangeInclusive<u32> {
        let first = self.ops.next_completion();
        let is_free = |id: &u32| !self.permits.acquires.0.contains_key(id) && !self.is_inner_completion(*id);
        first..=(first..u32::MAX).find(is_free).unwrap_or(first)
    }

    /// Drops the journaled request with the id `completion`, which the code wanted for another operation. Returns
    /// whether there is one.
    pub(super) fn skip_acquire(&mut self, completion: u32) -> bool {
        self.drop_acquire(completion);
        self.permits.acquires.0.remove(&completion).is_some()
    }

    /// Drops the requests at the front of the journal that the code has not made. Call it when the code does something
    /// else instead.
    pub(super) fn drop_passed_acquires(&mut self) {
        while let Some(completion) = self.unreached_acquire(0) {
            self.drop_acquire(completion);
        }
    }

    /// Returns the number of requests at the front of the journal that the code has not made.
    pub(super) fn count_unreached_acquires(&self) -> usize {
        (0..usize::MAX).map_while(|place| self.unreached_acquire(place)).count()
    }

    /// Returns the completion id of the command at `place`, if it is a request that the code has not made.
    fn unreached_acquire(&self, place: usize) -> Option<u32> {
        if self.journal.code_at(place) != Some(Code::ACQUIRE) {
            return None;
        }
        let command = self.journal.peek(place)?.ok()?;
        let PermitRequest { completion, .. } = command.message.decode().ok()?;
        matches!(self.permits.acquires.0.get(&completion), Some(Some(_))).then_some(completion)
    }

    /// Removes a request that the code has not made from the replay, and returns its permit.
    fn drop_acquire(&mut self, completion: u32) {
        let Some(request) = self.permits.acquires.0.get_mut(&completion).and_then(Option::take) else { return };
        if let Some(place) = self.journal.find_completion(completion) {
            self.journal.remove(place..place + 1);
        }
        let was_granted = self.result_place(completion).and_then(|place| self.results.remove(place)).is_some();
        // The permit of a rate limit returns with its grant.
        if !(was_granted && request.limit.is_rate()) {
            self.report_acquire(AcquireChange { completion, limit: None, is_withdrawn: false });
        }
    }

    fn result_place(&self, completion: u32) -> Option<Place> {
        self.results.find_on(&NotificationId::Completion(completion))
    }

    pub(super) fn report_acquire(&mut self, change: AcquireChange) {
        self.outgoing.emit_permit(RawMessage::new(Code::STEP_RELEASE, &change));
    }
}
