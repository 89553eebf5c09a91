//! Limits concurrent attempts. Further attempts queue here by id alone.
//!
//! One limit covers the node, and [`super::shares`] divides it. Services and handlers can set their own
//! ([`abide_sdk::service::Options::concurrency`]).
//! An attempt takes a slot under all of its limits at once. It queues at the first limit that is reached, so a limit
//! never delays unrelated attempts.

use std::collections::{BTreeMap, HashMap};

use abide_model::hold::CodeSite;
use abide_model::id::InvocationId;
use abide_sdk::Registry;

use super::shares::{FairSlots, QueuePosition, ShareId};
use crate::driver::wait_ages::WaitAges;

type LimitIndex = usize;

/// The kind of limit at which an attempt queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotLimit {
    /// `limits.flows`.
    Node,
    /// The `concurrency` of its service or handler.
    Concurrency,
}

/// The slots that one attempt needs.
struct SlotClaim {
    id: InvocationId,
    share: ShareId,
    limits: Vec<LimitIndex>,
    /// Whether it enters each queue at the front.
    is_expedited: bool,
}

#[derive(Clone, Copy)]
enum SlotQueue {
    Node(ShareId),
    Pool(LimitIndex),
}

/// The place of a queued attempt.
#[derive(Clone, Copy)]
struct SlotWait {
    queue: SlotQueue,
    position: QueuePosition,
}

pub(super) struct ConcurrencyLimits {
    node: FairSlots<SlotClaim>,
    limits: Vec<SlotPool>,
    of_service: HashMap<String, LimitIndex>,
    of_handler: HashMap<(String, String), LimitIndex>,
    /// Running attempts and their limits.
    running: BTreeMap<InvocationId, SlotClaim>,
    /// Queued attempts. Each is in exactly one queue.
    waiting: HashMap<InvocationId, SlotWait>,
    /// The number of entries into any queue, which orders them.
    entries: u64,
    /// The handlers and ages of the queued attempts. Callers add them, because that takes a read.
    pub(super) ages: WaitAges,
}

/// The slots of one concurrency limit and the queue for them.
struct SlotPool {
    max: usize,
    taken: usize,
    queue: BTreeMap<QueuePosition, SlotClaim>,
}

impl SlotPool {
    fn new(max: usize) -> Self {
        Self { max, taken: 0, queue: BTreeMap::new() }
    }

    fn is_full(&self) -> bool {
        self.taken >= self.max
    }
}

impl ConcurrencyLimits {
    /// Allows `max` attempts in total, and adds the limits of the services in `registry`.
    pub(super) fn new(max: usize, registry: &Registry) -> Self {
        let mut limits = Vec::new();
        let mut of_service = HashMap::new();
        let mut of_handler = HashMap::new();
        let mut limit = |max: Option<u32>| {
            max.map(|max| {
                limits.push(SlotPool::new(max.max(1) as usize));
                limits.len() - 1
            })
        };
        for service in registry.services() {
            let descriptor = service.descriptor();
            if let Some(number) = limit(descriptor.options.concurrency) {
                of_service.insert(descriptor.name.clone(), number);
            }
            for handler in &descriptor.handlers {
                if let Some(number) = limit(handler.options.concurrency) {
                    of_handler.insert((descriptor.name.clone(), handler.name.clone()), number);
                }
            }
        }
        Self {
            node: FairSlots::new(max),
            limits,
            of_service,
            of_handler,
            running: BTreeMap::new(),
            waiting: HashMap::new(),
            entries: 0,
            ages: WaitAges::default(),
        }
    }

    /// Returns the number of running and queued attempts.
    pub(super) fn count(&self) -> usize {
        self.running.len() + self.waiting.len()
    }

    pub(super) fn queued(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_node_full(&self) -> bool {
        self.node.has_waiters()
    }

    pub(super) fn awaited_limit(&self, id: InvocationId) -> Option<SlotLimit> {
        match self.waiting.get(&id)?.queue {
            SlotQueue::Node(_) => Some(SlotLimit::Node),
            SlotQueue::Pool(_) => Some(SlotLimit::Concurrency),
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = InvocationId> {
        self.running.keys().copied()
    }

    /// Takes a slot, or queues the attempt and returns `false`.
    pub(super) fn start(&mut self, id: InvocationId, site: CodeSite<'_>) -> bool {
        if self.running.contains_key(&id) {
            return true;
        }
        if self.waiting.contains_key(&id) {
            return false;
        }
        let mut limits = Vec::new();
        if !self.limits.is_empty() {
            limits.extend(self.of_service.get(site.service));
            limits.extend(self.of_handler.get(&(site.service.to_owned(), site.handler.to_owned())));
        }
        self.admit(SlotClaim { id, share: ShareId::of(site), limits, is_expedited: false })
    }

    fn admit(&mut self, claim: SlotClaim) -> bool {
        if !self.node.has_slot_for(claim.share) {
            self.enqueue(SlotQueue::Node(claim.share), claim);
            return false;
        }
        if let Some(full) = claim.limits.iter().copied().find(|limit| self.limits[*limit].is_full()) {
            self.enqueue(SlotQueue::Pool(full), claim);
            return false;
        }
        self.node.take(claim.share);
        for limit in &claim.limits {
            self.limits[*limit].taken += 1;
        }
        self.running.insert(claim.id, claim);
        true
    }

    fn enqueue(&mut self, queue: SlotQueue, claim: SlotClaim) {
        self.entries += 1;
        let position =
            if claim.is_expedited { QueuePosition::Front(self.entries) } else { QueuePosition::Back(self.entries) };
        self.waiting.insert(claim.id, SlotWait { queue, position });
        match queue {
            SlotQueue::Node(share) => self.node.push(share, position, claim),
            SlotQueue::Pool(limit) => {
                self.limits[limit].queue.insert(position, claim);
            }
        }
    }

    fn dequeue(&mut self, id: InvocationId) -> Option<(SlotQueue, SlotClaim)> {
        let SlotWait { queue, position } = self.waiting.remove(&id)?;
        let claim = match queue {
            SlotQueue::Node(share) => self.node.remove(share, position),
            SlotQueue::Pool(limit) => self.limits[limit].queue.remove(&position),
        };
        Some((queue, claim?))
    }

    /// Removes an attempt from its queue. Returns `false` if it is in none, for example because it has got its slot.
    pub(super) fn withdraw(&mut self, id: InvocationId) -> bool {
        let was_queued = !self.waiting.is_empty() && self.dequeue(id).is_some();
        if was_queued {
            self.ages.remove(id);
        }
        was_queued
    }

    /// Moves a queued attempt ahead of all that are not expedited.
    pub(super) fn expedite(&mut self, id: InvocationId) {
        if let Some((queue, claim)) = self.dequeue(id) {
            self.enqueue(queue, SlotClaim { is_expedited: true, ..claim });
        }
    }

    /// Returns the id if the attempt has got its slots. One that reaches another limit moves to that queue.
    fn readmit(&mut self, claim: SlotClaim) -> Option<InvocationId> {
        let id = claim.id;
        self.waiting.remove(&id);
        let has_slots = self.admit(claim);
        if has_slots {
            self.ages.remove(id);
        }
        has_slots.then_some(id)
    }

    /// Removes the running and queued attempts that match `of`. Returns the invocations that can start in the freed
    /// slots.
    pub(super) fn abandon(&mut self, of: impl Fn(InvocationId) -> bool) -> Vec<InvocationId> {
        for pool in &mut self.limits {
            pool.queue.retain(|_, claim| !of(claim.id));
        }
        self.node.retain(|claim| !of(claim.id));
        self.waiting.retain(|id, _| !of(*id));
        self.ages.remove_all(&of);
        let lost: Vec<InvocationId> = self.running.keys().copied().filter(|id| of(*id)).collect();
        lost.into_iter().flat_map(|id| self.end(id)).collect()
    }

    /// Frees an attempt's slots or its place in a queue. Returns the queued attempts that took them.
    pub(super) fn end(&mut self, id: InvocationId) -> Vec<InvocationId> {
        let Some(freed) = self.running.remove(&id) else {
            self.withdraw(id);
            return Vec::new();
        };
        self.node.release(freed.share);
        for limit in &freed.limits {
            self.limits[*limit].taken -= 1;
        }
        let mut next = Vec::new();
        while let Some(claim) = self.node.pop() {
            next.extend(self.readmit(claim));
        }
        for limit in freed.limits {
            while !self.limits[limit].is_full()
                && let Some((_, claim)) = self.limits[limit].queue.pop_first()
            {
                next.extend(self.readmit(claim));
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_model::id::PartitionKey;
    use proptest::prelude::*;

    fn id(n: u64) -> InvocationId {
        InvocationId { partition_key: PartitionKey(n), unique: 0 }
    }

    fn site<'a>(service: &'a str, handler: &'a str) -> CodeSite<'a> {
        CodeSite { service, handler, ..CodeSite::default() }
    }

    fn attempts(max: usize, services: &[(&str, usize)], handlers: &[(&str, &str, usize)]) -> ConcurrencyLimits {
        let mut attempts = ConcurrencyLimits::new(max, &Registry::default());
        for (service, max) in services {
            attempts.limits.push(SlotPool::new(*max));
            attempts.of_service.insert((*service).to_owned(), attempts.limits.len() - 1);
        }
        for (service, handler, max) in handlers {
            attempts.limits.push(SlotPool::new(*max));
            attempts.of_handler.insert(((*service).to_owned(), (*handler).to_owned()), attempts.limits.len() - 1);
        }
        attempts
    }

    #[test]
    fn attempt_over_the_limit_queues_once_and_starts_later() {
        let mut attempts = attempts(1, &[], &[]);
        assert!(attempts.start(id(1), site("S", "h")));
        assert!(attempts.start(id(1), site("S", "h")), "a new attempt of a running invocation needs no new slot");
        assert!(!attempts.start(id(2), site("S", "h")));
        assert!(!attempts.start(id(2), site("S", "h")), "it waits once");
        assert_eq!(attempts.end(id(3)), []);
        assert_eq!(attempts.end(id(1)), [id(2)]);
        assert_eq!(attempts.end(id(2)), []);
        assert!(attempts.start(id(3), site("S", "h")));
    }

    /// Returns a node and a handler that each have one slot.
    fn single_slots() -> [ConcurrencyLimits; 2] {
        [attempts(1, &[], &[]), attempts(10, &[], &[("S", "h", 1)])]
    }

    #[test]
    fn ended_waiters_leave_their_queue() {
        const WAITERS: u64 = 100_000;
        for mut attempts in single_slots() {
            for n in 0..=WAITERS {
                attempts.start(id(n), site("S", "h"));
            }
            for n in (1..=WAITERS).rev() {
                assert_eq!(attempts.end(id(n)), []);
            }
            assert_eq!((attempts.queued(), attempts.is_node_full()), (0, false));
            assert!(!attempts.withdraw(id(0)), "it has its slot");
            assert_eq!(attempts.end(id(0)), []);
        }
    }

    #[test]
    fn expedited_waiter_gets_the_next_slot() {
        for mut attempts in single_slots() {
            for n in 0..3 {
                attempts.start(id(n), site("S", "h"));
            }
            attempts.expedite(id(2));
            assert_eq!(attempts.end(id(0)), [id(2)]);
            assert_eq!(attempts.end(id(2)), [id(1)]);
        }
    }

    #[test]
    fn lost_partition_frees_its_slots() {
        let mut attempts = attempts(2, &[], &[]);
        assert!(attempts.start(id(1), site("S", "h")) && attempts.start(id(2), site("S", "h")));
        assert!(!attempts.start(id(3), site("S", "h")) && !attempts.start(id(4), site("S", "h")));
        assert_eq!(attempts.abandon(|lost| lost == id(1) || lost == id(3)), [id(4)]);
        assert_eq!(attempts.end(id(2)), []);
    }

    #[test]
    fn full_handler_does_not_delay_others() {
        let mut attempts = attempts(10, &[("S", 2)], &[("S", "h", 1)]);
        assert!(attempts.start(id(1), site("S", "h")));
        assert!(!attempts.start(id(2), site("S", "h")));
        assert!(attempts.start(id(3), site("S", "g")));
        assert!(!attempts.start(id(4), site("S", "g")), "the service is full");
        assert!(attempts.start(id(5), site("T", "h")));
        // The attempt that waits for the handler's slot also needs one of the service.
        assert_eq!(attempts.end(id(1)), [id(4)]);
        assert_eq!(attempts.end(id(3)), [id(2)]);
        assert_eq!(attempts.end(id(2)), []);
    }

    #[test]
    fn flood_of_one_handler_leaves_slots_for_other_handlers_and_scopes() {
        let mut attempts = attempts(1_000, &[], &[]);
        let mut started = |ids: std::ops::Range<u64>, site| ids.filter(|n| attempts.start(id(*n), site)).count();
        assert_eq!(started(0..5_000, site("S", "flood")), 900);
        assert_eq!(started(6_000..6_001, CodeSite { key: "⟦tenant⟧a", ..site("S", "flood") }), 1);
        assert_eq!(started(5_000..5_100, site("S", "other")), 49);
        assert_eq!(started(7_000..7_100, site("S", "third")), 10);
        assert_eq!(attempts.awaited_limit(id(7_010)), Some(SlotLimit::Node));
        let next: Vec<_> = (0..12).flat_map(|n| attempts.end(id(n))).collect();
        assert_eq!(next, [id(7_010), id(7_011)], "the smallest share goes first");
    }

    #[test]
    fn handler_with_many_scopes_counts_as_one() {
        let mut attempts = attempts(100, &[], &[]);
        let in_own_scope =
            |n: &u64| attempts.start(id(*n), CodeSite { key: &format!("⟦t{n}⟧a"), ..site("S", "flood") });
        assert_eq!((0..500).filter(in_own_scope).count(), 95);
        assert!(attempts.start(id(1_000), site("S", "other")));
        assert!(!attempts.start(id(1_001), site("S", "other")));
        let next: Vec<_> = (0..3).flat_map(|n| attempts.end(id(n))).collect();
        assert_eq!(next, [id(1_001), id(95)]);
    }

    #[test]
    fn equal_shares_take_turns() {
        let mut attempts = attempts(1, &[], &[]);
        for (n, handler) in (0..).zip(["a", "a", "a", "b"]) {
            attempts.start(id(n), site("S", handler));
        }
        assert_eq!(attempts.end(id(0)), [id(1)]);
        assert_eq!(attempts.end(id(1)), [id(3)]);
    }

    proptest! {
        #[test]
        fn any_order_respects_limits_and_runs_every_attempt(
            targets in proptest::collection::vec((0..3usize, 0..3usize), 1..60), ends in proptest::collection::vec(any::<u8>(), 0..60)
        ) {
            let services = ["A", "B", "C"];
            let mut attempts = attempts(4, &[("A", 2), ("B", 3)], &[("A", "x", 1), ("C", "y", 1)]);
            let mut running = Vec::new();
            let mut ran = 0;
            let mut ends = ends.into_iter();
            for (n, (service, handler)) in (0..).zip(&targets) {
                if attempts.start(id(n), site(services[*service], ["x", "y", "z"][*handler])) {
                    running.push(id(n));
                }
                if let Some(end) = ends.next() && !running.is_empty() && end % 2 == 0 {
                    let over = running.remove(usize::from(end) % running.len());
                    ran += 1;
                    running.extend(attempts.end(over));
                }
                prop_assert!(attempts.limits.iter().all(|pool| pool.taken <= pool.max));
                prop_assert_eq!(attempts.running.len(), running.len());
                prop_assert!(running.len() <= 4);
            }
            while let Some(over) = running.pop() {
                ran += 1;
                running.extend(attempts.end(over));
            }
            prop_assert_eq!(ran, targets.len());
            prop_assert!(attempts.waiting.is_empty());
        }
    }
}
