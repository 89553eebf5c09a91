//! Finds the steps that an attempt may have begun before it was lost, for example in a crash.
//!
//! Such a step may have had its effect. It therefore runs again in spite of a cancellation, so that the flow learns its
//! result. No other step may start because of a cancellation.
//!
//! A step starts only once the entries that lead to it are durable, and never after a cancellation has arrived. It can
//! thus have begun only if all those entries precede both the loss and the cancellation. An eager step may also follow
//! such a step, because it does not wait for its commit.

use std::collections::BTreeMap;
use std::rc::Rc;

use abide_model::limits::UNCOMMITTED_STEPS_MAX;

use super::{OpId, Replay};

pub(super) struct LostSteps {
    /// See [`abide_model::table::InvocationRow::lost_len`].
    journal_len: u32,
    /// The steps that have begun in the current poll, with their names.
    new: Vec<(OpId, Rc<str>)>,
    /// The steps that the lost attempt may have started, and that this one has not.
    doubtful: BTreeMap<OpId, Rc<str>>,
    /// The number of further steps that the lost attempt may have started eagerly.
    eager_room: usize,
}

impl LostSteps {
    pub(super) fn new(journal_len: u32) -> Self {
        Self { journal_len, new: Vec::new(), doubtful: BTreeMap::new(), eager_room: UNCOMMITTED_STEPS_MAX }
    }

    pub(super) fn note_step(&mut self, op: OpId, name: &Rc<str>) {
        self.new.push((op, Rc::clone(name)));
    }

    /// Returns whether the lost attempt may have started the step.
    pub(super) fn forget(&mut self, op: OpId) -> bool {
        self.doubtful.remove(&op).is_some()
    }
}

impl Replay {
    pub(super) fn may_have_begun(&self, op: OpId) -> bool {
        self.cancellations.lost.as_ref().is_some_and(|lost| lost.doubtful.contains_key(&op))
    }

    /// Records that the code no longer waits for `op`, which may be any operation.
    #[inline]
    pub(super) fn forget_lost_step(&mut self, op: OpId) {
        if let Some(lost) = &mut self.cancellations.lost {
            lost.forget(op);
        }
    }

    /// Judges the steps of the last poll. Call it whenever the code is blocked.
    #[inline]
    pub(super) fn review_lost_steps(&mut self) {
        if let Some(lost) = self.cancellations.lost.take() {
            self.cancellations.lost = self.judge_steps(lost);
        }
    }

    /// Returns `None` once no step of this attempt can be a lost one.
    #[cold]
    fn judge_steps(&mut self, mut lost: Box<LostSteps>) -> Option<Box<LostSteps>> {
        let cancelled_at = self.cancellation_index().unwrap_or(u32::MAX);
        let is_on_lost_path = self.journal.reached() < lost.journal_len.min(cancelled_at);
        if is_on_lost_path && self.outgoing.is_durable() {
            self.outgoing.reopen_window();
        } else if !self.outgoing.is_passable() {
            lost.eager_room = 0;
        }

        for (op, name) in std::mem::take(&mut lost.new) {
            let is_eager = !is_on_lost_path && lost.eager_room > 0;
            lost.eager_room -= usize::from(is_eager);
            if (is_on_lost_path || is_eager) && !self.has_known_result(op) {
                if self.ops.is_blocked_on(op) {
                    lost.doubtful.insert(op, name);
                }
                // A cancellation may have barred the step in its first poll.
                self.steps.request_start();
            }
        }
        (is_on_lost_path || lost.eager_room > 0 || !lost.doubtful.is_empty()).then_some(lost)
    }

    /// Returns the lost steps that the cancellation waits for, with their names.
    pub(super) fn lost_steps_to_repeat(&mut self) -> Vec<(OpId, Rc<str>)> {
        let is_received = self.has_received_cancellation();
        let Some(mut lost) = self.cancellations.lost.take() else { return Vec::new() };
        // A step that waits for its retry has failed, so the lost attempt was not running it.
        lost.doubtful.retain(|op, _| !is_received && !self.defer_step(*op));
        let steps = lost.doubtful.iter().filter(|(op, _)| !self.is_replaying() && !self.ops.is_shielded(**op));
        let steps = steps.map(|(op, name)| (*op, Rc::clone(name))).collect();
        self.cancellations.lost = Some(lost);
        steps
    }
}
