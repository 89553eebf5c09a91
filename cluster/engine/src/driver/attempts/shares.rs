//! Divides the node's slots among handlers, and those of a handler among its scopes. A free slot goes to the one that
//! holds the fewest.
//!
//! A step that never ends cannot give its slot back. The last tenth is thus reserved for handlers that hold under 10 % and
//! scopes that hold under 1 %. Its second half is only for handlers that hold under 1 %.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use abide_model::hold::CodeSite;
use abide_model::protocol::scope::Scope;

const RESERVE_DIVISOR: usize = 10;
const SMALL_SHARE_DIVISOR: usize = 100;

type NameHash = u64;

#[derive(Clone, Copy, Debug)]
pub(super) struct ShareId {
    handler: NameHash,
    scope: NameHash,
}

impl ShareId {
    pub(super) fn of(site: CodeSite<'_>) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let scope = Scope::split(site.key).map_or(0, |(scope, _)| hasher.hash_one(scope.name()));
        Self { handler: hasher.hash_one((site.service, site.handler)), scope }
    }
}

/// The place of a waiter in its queue. The least one is served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueuePosition {
    Front(u64),
    Back(u64),
}

pub(super) struct FairSlots<T> {
    max: usize,
    taken: usize,
    /// Entries stay, because there are few handlers.
    handlers: BTreeMap<NameHash, HandlerShare<T>>,
    /// The handlers with waiters.
    contenders: BTreeSet<NameHash>,
    ticks: u64,
}

struct HandlerShare<T> {
    taken: usize,
    /// The tick of its latest slot, so that equal shares take turns.
    served: u64,
    /// Only scopes that hold a slot or wait for one.
    scopes: BTreeMap<NameHash, ScopeShare<T>>,
    /// The scopes with waiters, in the order in which they are served.
    contenders: BTreeSet<ScopeRank>,
}

struct ScopeShare<T> {
    taken: usize,
    /// The tick of its latest slot, or of its first waiter.
    served: u64,
    queue: BTreeMap<QueuePosition, T>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ScopeRank {
    taken: usize,
    served: u64,
    scope: NameHash,
}

impl<T> FairSlots<T> {
    pub(super) fn new(max: usize) -> Self {
        Self { max, taken: 0, handlers: BTreeMap::new(), contenders: BTreeSet::new(), ticks: 0 }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.contenders.is_empty()
    }

    pub(super) fn has_slot_for(&self, id: ShareId) -> bool {
        let free = self.max - self.taken;
        let reserve = self.max / RESERVE_DIVISOR;
        if free > reserve {
            return true;
        }
        let Some(handler) = self.handlers.get(&id.handler) else { return free > 0 };
        let is_small = |taken: usize| taken * SMALL_SHARE_DIVISOR < self.max;
        if free > reserve / 2 {
            return handler.taken < reserve || handler.scopes.get(&id.scope).is_none_or(|scope| is_small(scope.taken));
        }
        free > 0 && is_small(handler.taken)
    }

    pub(super) fn take(&mut self, id: ShareId) {
        self.change(id, |share| share.taken += 1);
    }

    pub(super) fn release(&mut self, id: ShareId) {
        self.change(id, |share| share.taken -= 1);
    }

    pub(super) fn push(&mut self, id: ShareId, position: QueuePosition, waiter: T) {
        self.change(id, |share| share.queue.insert(position, waiter));
    }

    pub(super) fn remove(&mut self, id: ShareId, position: QueuePosition) -> Option<T> {
        self.change(id, |share| share.queue.remove(&position))
    }

    /// Removes the next waiter for which a slot is free.
    pub(super) fn pop(&mut self) -> Option<T> {
        let first_scopes = self.contenders.iter().filter_map(|handler| self.waiting_scopes(*handler).next());
        let id = first_scopes.filter(|id| self.has_slot_for(*id)).min_by_key(|id| {
            let handler = &self.handlers[&id.handler];
            (handler.taken, handler.served)
        })?;
        self.change(id, |share| share.queue.pop_first()).map(|(_, waiter)| waiter)
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        let waiting: Vec<_> = self.contenders.iter().flat_map(|handler| self.waiting_scopes(*handler)).collect();
        for id in waiting {
            self.change(id, |share| share.queue.retain(|_, waiter| keeps(waiter)));
        }
    }

    fn waiting_scopes(&self, handler: NameHash) -> impl Iterator<Item = ShareId> {
        self.handlers[&handler].contenders.iter().map(move |rank| ShareId { handler, scope: rank.scope })
    }

    /// Changes the share of a scope, and updates the totals and ranks.
    fn change<R>(&mut self, id: ShareId, change: impl FnOnce(&mut ScopeShare<T>) -> R) -> R {
        self.ticks += 1;
        let served = self.ticks;
        let new_handler = || HandlerShare { taken: 0, served, scopes: BTreeMap::new(), contenders: BTreeSet::new() };
        let handler = self.handlers.entry(id.handler).or_insert_with(new_handler);
        let share =
            handler.scopes.entry(id.scope).or_insert_with(|| ScopeShare { taken: 0, served, queue: BTreeMap::new() });
        let before = ScopeRank { taken: share.taken, served: share.served, scope: id.scope };
        handler.contenders.remove(&before);
        let result = change(share);
        if share.taken > before.taken {
            share.served = served;
            handler.served = served;
        }
        handler.taken = handler.taken + share.taken - before.taken;
        self.taken = self.taken + share.taken - before.taken;
        if !share.queue.is_empty() {
            handler.contenders.insert(ScopeRank { taken: share.taken, served: share.served, scope: id.scope });
        } else if share.taken == 0 {
            handler.scopes.remove(&id.scope);
        }
        match handler.contenders.is_empty() {
            true => self.contenders.remove(&id.handler),
            false => self.contenders.insert(id.handler),
        };
        result
    }
}
