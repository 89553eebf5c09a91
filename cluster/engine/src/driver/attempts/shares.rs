//! Divides the node's slots among handlers and scopes. A free slot goes to the share that holds the fewest. The last
//! tenth is reserved for shares that hold under 1 %, because a step that never ends cannot give its slot back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use abide_model::hold::CodeSite;
use abide_model::protocol::scope::Scope;

const RESERVED_DIVISOR: usize = 10;
const SMALL_SHARE_DIVISOR: usize = 100;

/// The hash of a service, a handler and a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShareId(u64);

impl ShareId {
    pub(super) fn of(site: CodeSite<'_>) -> Self {
        let scope = Scope::split(site.key).map_or("", |(scope, _)| scope.name());
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one((site.service, site.handler, scope)))
    }
}

pub(super) struct FairSlots<T> {
    max: usize,
    taken: usize,
    /// Only shares that hold a slot or wait for one.
    shares: BTreeMap<ShareId, SlotShare<T>>,
    /// The shares with waiters, in the order in which they are served.
    contenders: BTreeSet<ShareRank>,
    arrivals: u64,
}

struct SlotShare<T> {
    taken: usize,
    queue: VecDeque<(u64, T)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ShareRank {
    taken: usize,
    /// The moment at which its first waiter became the first, so that equal shares take turns.
    since: u64,
    id: ShareId,
}

impl<T> FairSlots<T> {
    pub(super) fn new(max: usize) -> Self {
        Self { max, taken: 0, shares: BTreeMap::new(), contenders: BTreeSet::new(), arrivals: 0 }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.contenders.is_empty()
    }

    pub(super) fn has_slot_for(&self, id: ShareId) -> bool {
        let is_small = || self.shares.get(&id).is_none_or(|share| share.taken * SMALL_SHARE_DIVISOR < self.max);
        self.taken < self.max - self.max / RESERVED_DIVISOR || (self.taken < self.max && is_small())
    }

    pub(super) fn take(&mut self, id: ShareId) {
        self.taken += 1;
        self.change(id, |share| share.taken += 1);
    }

    pub(super) fn release(&mut self, id: ShareId) {
        self.taken -= 1;
        self.change(id, |share| share.taken -= 1);
    }

    pub(super) fn push(&mut self, id: ShareId, waiter: T) {
        let now = self.tick();
        self.change(id, |share| share.queue.push_back((now, waiter)));
    }

    /// Removes the next waiter for which a slot is free.
    pub(super) fn pop(&mut self) -> Option<T> {
        let id = self.contenders.first().map(|rank| rank.id).filter(|id| self.has_slot_for(*id))?;
        let now = self.tick();
        self.change(id, |share| {
            let (_, waiter) = share.queue.pop_front()?;
            if let Some((since, _)) = share.queue.front_mut() {
                *since = now;
            }
            Some(waiter)
        })
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        for rank in self.contenders.clone() {
            self.change(rank.id, |share| share.queue.retain(|(_, waiter)| keeps(waiter)));
        }
    }

    fn tick(&mut self) -> u64 {
        self.arrivals += 1;
        self.arrivals
    }

    fn change<R>(&mut self, id: ShareId, change: impl FnOnce(&mut SlotShare<T>) -> R) -> R {
        let share = self.shares.entry(id).or_insert_with(|| SlotShare { taken: 0, queue: VecDeque::new() });
        let rank = |share: &SlotShare<T>| {
            share.queue.front().map(|(since, _)| ShareRank { taken: share.taken, since: *since, id })
        };
        if let Some(before) = rank(share) {
            self.contenders.remove(&before);
        }
        let result = change(share);
        self.contenders.extend(rank(share));
        if share.taken == 0 && share.queue.is_empty() {
            self.shares.remove(&id);
        }
        result
    }
}
