//! Limits concurrent attempts. Further attempts queue here by id alone.
//!
//! One limit covers the node. Services and handlers can set their own ([`abide_sdk::service::Options::concurrency`]).
//! An attempt takes a slot under all of its limits at once. It queues at the first limit that is reached, so a limit
//! never delays unrelated attempts.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use abide_model::id::InvocationId;
use abide_sdk::Registry;

/// The index of a limit. The node's limit has index 0.
type LimitIndex = usize;

pub(super) struct ConcurrencyLimits {
    limits: Vec<SlotPool>,
    of_service: HashMap<String, LimitIndex>,
    of_handler: HashMap<(String, String), LimitIndex>,
    /// Running attempts and their limits.
    running: BTreeMap<InvocationId, Vec<LimitIndex>>,
    /// Queued attempts. Each is in exactly one queue.
    waiting: HashSet<InvocationId>,
}

/// The slots of one concurrency limit and the queue for them.
struct SlotPool {
    max: usize,
    taken: usize,
    queue: VecDeque<(InvocationId, Vec<LimitIndex>)>,
}

impl SlotPool {
    fn new(max: usize) -> Self {
        Self { max, taken: 0, queue: VecDeque::new() }
    }

    fn is_full(&self) -> bool {
        self.taken >= self.max
    }
}

impl ConcurrencyLimits {
    /// Allows `max` attempts in total, and adds the limits of the services in `registry`.
    pub(super) fn new(max: usize, registry: &Registry) -> Self {
        let mut limits = vec![SlotPool::new(max)];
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
        Self { limits, of_service, of_handler, running: BTreeMap::new(), waiting: HashSet::new() }
    }

    /// Returns the number of running and queued attempts.
    pub(super) fn count(&self) -> usize {
        self.running.len() + self.waiting.len()
    }

    /// Returns whether any service or handler has its own limit.
    pub(super) fn needs_targets(&self) -> bool {
        self.limits.len() > 1
    }

    /// Takes a slot, or queues the attempt and returns `false`. `target` names its service and handler, and is required
    /// only if [`Self::needs_targets`].
    pub(super) fn start(&mut self, id: InvocationId, target: Option<(&str, &str)>) -> bool {
        if self.running.contains_key(&id) {
            return true;
        }
        if self.waiting.contains(&id) {
            return false;
        }
        let mut limits = vec![0];
        if let Some((service, handler)) = target {
            limits.extend(self.of_service.get(service));
            limits.extend(self.of_handler.get(&(service.to_owned(), handler.to_owned())));
        }
        self.admit(id, limits)
    }

    fn admit(&mut self, id: InvocationId, limits: Vec<LimitIndex>) -> bool {
        match limits.iter().find(|limit| self.limits[**limit].is_full()) {
            Some(full) => {
                let full = *full;
                self.waiting.insert(id);
                self.limits[full].queue.push_back((id, limits));
                false
            }
            None => {
                for limit in &limits {
                    self.limits[*limit].taken += 1;
                }
                self.running.insert(id, limits);
                true
            }
        }
    }

    /// Removes the running and queued attempts that match `of`. Returns the invocations that can start in the freed
    /// slots.
    pub(super) fn abandon(&mut self, of: impl Fn(InvocationId) -> bool) -> Vec<InvocationId> {
        for pool in &mut self.limits {
            pool.queue.retain(|(id, _)| !of(*id));
        }
        self.waiting.retain(|id| !of(*id));
        let lost: Vec<InvocationId> = self.running.keys().copied().filter(|id| of(*id)).collect();
        lost.into_iter().flat_map(|id| self.end(id)).collect()
    }

    /// Frees an attempt's slots. Returns the queued attempts that took them.
    pub(super) fn end(&mut self, id: InvocationId) -> Vec<InvocationId> {
        let Some(freed) = self.running.remove(&id) else { return Vec::new() };
        for limit in &freed {
            self.limits[*limit].taken -= 1;
        }
        let mut next = Vec::new();
        for limit in freed {
            // An attempt that reaches another limit moves to that queue and leaves the slot to the next one.
            while !self.limits[limit].is_full()
                && let Some((waiting, limits)) = self.limits[limit].queue.pop_front()
            {
                self.waiting.remove(&waiting);
                if self.admit(waiting, limits) {
                    next.push(waiting);
                }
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
        assert!(!attempts.needs_targets());
        assert!(attempts.start(id(1), None));
        assert!(attempts.start(id(1), None), "a new attempt of a running invocation needs no new slot");
        assert!(!attempts.start(id(2), None));
        assert!(!attempts.start(id(2), None), "it waits once");
        assert_eq!(attempts.end(id(3)), []);
        assert_eq!(attempts.end(id(1)), [id(2)]);
        assert_eq!(attempts.end(id(2)), []);
        assert!(attempts.start(id(3), None));
    }

    #[test]
    fn lost_partition_frees_its_slots() {
        let mut attempts = attempts(2, &[], &[]);
        assert!(attempts.start(id(1), None) && attempts.start(id(2), None));
        assert!(!attempts.start(id(3), None) && !attempts.start(id(4), None));
        assert_eq!(attempts.abandon(|lost| lost == id(1) || lost == id(3)), [id(4)]);
        assert_eq!(attempts.end(id(2)), []);
    }

    #[test]
    fn full_handler_does_not_delay_others() {
        let mut attempts = attempts(10, &[("S", 2)], &[("S", "h", 1)]);
        assert!(attempts.start(id(1), Some(("S", "h"))));
        assert!(!attempts.start(id(2), Some(("S", "h"))));
        assert!(attempts.start(id(3), Some(("S", "g"))));
        assert!(!attempts.start(id(4), Some(("S", "g"))), "the service is full");
        assert!(attempts.start(id(5), Some(("T", "h"))));
        // The attempt that waits for the handler's slot also needs one of the service.
        assert_eq!(attempts.end(id(1)), [id(4)]);
        assert_eq!(attempts.end(id(3)), [id(2)]);
        assert_eq!(attempts.end(id(2)), []);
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
                if attempts.start(id(n), Some((services[*service], ["x", "y", "z"][*handler]))) {
                    running.push(id(n));
                }
                if let Some(end) = ends.next() && !running.is_empty() && end % 2 == 0 {
                    let over = running.remove(usize::from(end) % running.len());
                    ran += 1;
                    running.extend(attempts.end(over));
                }
                prop_assert!(attempts.limits.iter().all(|pool| pool.taken <= pool.max));
                prop_assert_eq!(attempts.limits[0].taken, running.len());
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
