//! The part of an object's mailbox that is kept in memory.

use std::collections::VecDeque;
use std::time::Duration;

use abide_model::command::{Form, Priority};
use abide_model::effect::Work;
use abide_model::id::InvocationId;
use tokio::time::Instant;

use crate::event::Queued;

/// Once the items' arguments have this many bytes, further items stay on disk.
const BYTES_SOFT_MAX: usize = 1 << 20;
/// A proposed request that has not appeared in the mailbox after this time counts as refused.
const PLACING_MAX: Duration = Duration::from_secs(1);

/// Committed invocations that were not run yet, in mailbox order.
pub(crate) struct MailboxMirror {
    items: VecDeque<MirrorEntry>,
    /// Whether the first item is known to hold the key, so that nothing can come before it.
    first_holds: bool,
    /// Whether the mailbox continues after `items`.
    more: bool,
    /// Requests that this activation proposed and that have not appeared in the mailbox yet.
    placing: Vec<InvocationId>,
    placed_at: Option<Instant>,
}

pub(crate) struct MirrorEntry {
    pub(crate) work: Work,
    pub(crate) hold: Hold,
}

/// Whether an item may run once it is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// A turn that may run.
    Free,
    /// A turn that failed and waits for its next attempt.
    Held,
    /// Like `Held`, but its mailbox entry is not committed yet.
    Unconfirmed,
    /// A flow, which runs outside the activation and holds the key until it ends.
    Flow,
}

impl MailboxMirror {
    pub(crate) fn new(queued: Vec<Queued>, more: bool, mirror: usize) -> Self {
        let more = more || queued.len() > mirror;
        let first_holds = !queued.is_empty();
        let items = queued.into_iter().take(mirror).map(|Queued { work, held }| {
            let hold = match work.target.form() {
                Form::Flow | Form::Edit => Hold::Flow,
                Form::Turn if held => Hold::Held,
                Form::Turn => Hold::Free,
            };
            MirrorEntry { work, hold }
        });
        Self { items: items.collect(), first_holds, more, placing: Vec::new(), placed_at: None }
    }

    /// Adds a committed mailbox entry. Returns `false` if the order is now unknown.
    ///
    /// The entry may precede items that already ran. The machine then rejects their turns.
    pub(crate) fn enqueued(&mut self, work: Work, now: Instant, mirror: usize) -> bool {
        self.placing.retain(|id| *id != work.id);
        self.forget_lost(now);
        if let Some(item) = self.items.iter_mut().find(|item| item.work.id == work.id) {
            if item.hold == Hold::Unconfirmed {
                item.hold = Hold::Held;
                item.work = work;
            }
            return true;
        }
        if self.items.iter().any(|item| item.hold == Hold::Unconfirmed) {
            return false;
        }
        let Some(at) = self.place_of(work.target.class()) else { return false };
        if at == self.items.len() && (self.more || at >= mirror || self.bytes() > BYTES_SOFT_MAX) {
            self.more = true;
            return true;
        }
        let hold = if work.target.form() == Form::Turn { Hold::Free } else { Hold::Flow };
        self.items.insert(at, MirrorEntry { work, hold });
        if self.items.len() > mirror {
            self.items.pop_back();
            self.more = true;
        }
        true
    }

    fn bytes(&self) -> usize {
        self.items.iter().map(|item| item.work.input.len()).sum()
    }

    /// Returns the position for a new item: after the key's holder and all items of the same or a higher class. Returns
    /// `None` if it is unknown whether the item precedes the first one.
    fn place_of(&self, class: Priority) -> Option<usize> {
        let is_before = |item: &MirrorEntry| item.work.target.class().rank() <= class.rank();
        if self.items.back().is_none_or(is_before) {
            return Some(self.items.len());
        }
        let behind = self.items.iter().skip(1).take_while(|item| is_before(item)).count();
        (self.first_holds || self.items.front().is_some_and(is_before)).then_some(1 + behind)
    }

    /// Records a request that was proposed for the mailbox.
    pub(crate) fn placing(&mut self, id: InvocationId, now: Instant) {
        self.placing.push(id);
        self.placed_at = Some(now);
    }

    /// Returns whether a direct call may run without overtaking anything.
    pub(crate) fn is_clear(&mut self, now: Instant) -> bool {
        if !self.placing.is_empty() {
            self.forget_lost(now);
        }
        self.items.is_empty() && !self.more && self.placing.is_empty()
    }

    fn forget_lost(&mut self, now: Instant) {
        if self.placed_at.is_some_and(|at| now.duration_since(at) >= PLACING_MAX) {
            self.placing.clear();
            self.placed_at = None;
        }
    }

    /// Returns whether the mailbox must be reloaded to find the next item.
    pub(crate) fn is_spent(&self) -> bool {
        self.items.is_empty() && self.more
    }

    /// Returns whether nothing can run before the next event, which reactivates the object.
    pub(crate) fn is_waiting(&self) -> bool {
        match self.items.front() {
            Some(head) => head.hold != Hold::Free,
            None => !self.more,
        }
    }

    /// Returns whether the mailbox begins with the flow `first`, and neither has nor expects a turn.
    pub(crate) fn has_only_flows_from(&self, first: InvocationId) -> bool {
        self.head().is_some_and(|head| head.work.id == first)
            && self.items.iter().all(|item| item.hold == Hold::Flow)
            && !self.more
            && self.placing.is_empty()
    }

    pub(crate) fn head(&self) -> Option<&MirrorEntry> {
        self.items.front()
    }

    pub(crate) fn pop(&mut self) -> Option<MirrorEntry> {
        self.first_holds = false;
        self.items.pop_front()
    }

    pub(crate) fn restore(&mut self, item: MirrorEntry) {
        self.items.push_front(item);
    }

    /// Records a failed direct call that was proposed for a retry from the mailbox.
    pub(crate) fn push_unconfirmed(&mut self, work: Work) {
        self.items.push_back(MirrorEntry { work, hold: Hold::Unconfirmed });
    }
}
