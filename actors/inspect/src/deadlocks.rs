//! Finds deadlocks in the graph of waits, which runs through keys, calls and limits, across partitions.
//!
//! The graph selects the waiters to read, and its caller reads them. A waiter is deadlocked if every path from it stays
//! among blocked waiters. An unread waiter counts as free, so an incomplete search reports too little and never too
//! much.

use std::collections::{BTreeMap, BTreeSet};

use abide_api::{Cause, Time, WhyLink};

use crate::blocked::{Blocked, WaitEdge, Waiter};
use crate::invocation::time;

/// Maximum links that a description names.
const LINKS_SHOWN_MAX: usize = 8;

/// Invocations that wait for each other.
#[derive(Clone, Debug, PartialEq)]
pub struct Deadlock {
    /// Each invocation waits for the next, and the last for the first. The first holds a key or a permit, if any does.
    pub links: Vec<WhyLink>,
    /// The time of the last change of one of them.
    pub since: Time,
}

impl Deadlock {
    /// Describes the cycle. Keys and tenants are not escaped.
    #[must_use]
    pub fn sentence(&self) -> String {
        let pairs = self.links.iter().zip(self.links.iter().cycle().skip(1));
        let clause = |(link, next): (&WhyLink, &WhyLink)| match &link.cause {
            Cause::Limit { limit, .. } => format!("{} waits for {limit}, held by {}", link.target, next.target),
            _ => format!("{} waits for {}", link.target, next.target),
        };
        let mut clauses: Vec<_> = pairs.take(LINKS_SHOWN_MAX).map(clause).collect();
        if self.links.len() > LINKS_SHOWN_MAX {
            clauses.push(format!("{} more close the cycle", self.links.len() - LINKS_SHOWN_MAX));
        }
        clauses.join("; ")
    }
}

#[derive(Debug, Default)]
pub struct WaitGraph {
    seen: BTreeSet<Waiter>,
    /// The waiters to read. The newest come first, so that a search that is cut short has followed some paths to their
    /// end.
    open: Vec<Waiter>,
    blocked: BTreeMap<Waiter, Blocked>,
}

impl WaitGraph {
    /// Queues a waiter for reading, unless it is known.
    pub fn add(&mut self, waiter: Waiter) {
        if self.seen.insert(waiter.clone()) {
            self.open.push(waiter);
        }
    }

    /// Removes up to `count` waiters from the queue. The caller records those that are blocked.
    pub fn take_open(&mut self, count: usize) -> Vec<Waiter> {
        self.open.split_off(self.open.len().saturating_sub(count))
    }

    /// Returns whether waiters remain to be read.
    #[must_use]
    pub fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub fn record(&mut self, waiter: Waiter, blocked: Blocked) {
        for edge in &blocked.edges {
            self.add(edge.to.clone());
        }
        self.blocked.insert(waiter, blocked);
    }

    /// Returns cycles that have no invocation in common.
    #[must_use]
    pub fn deadlocks(mut self) -> Vec<Deadlock> {
        self.remove_live();
        let mut visited = BTreeSet::new();
        let mut found = Vec::new();
        for start in self.blocked.keys() {
            // Every edge leads to a deadlocked waiter now, so the first edges lead into a cycle.
            let mut path = Vec::new();
            let mut at = start;
            while visited.insert(at)
                && let Some(edge) = self.blocked.get(at).and_then(|blocked| blocked.edges.first())
            {
                path.push(at);
                at = &edge.to;
            }
            if let Some(entry) = path.iter().position(|waiter| *waiter == at) {
                found.push(self.describe(&path[entry..]));
            }
        }
        found
    }

    /// Removes every waiter from which a path leads to one that is not blocked.
    fn remove_live(&mut self) {
        let leads_to_blocked = |edge: &WaitEdge| {
            let next = self.blocked.get(&edge.to);
            next.is_some_and(|next| edge.ticket.is_none_or(|ticket| next.tickets.contains(&ticket)))
        };
        let mut waiters_of: BTreeMap<Waiter, Vec<Waiter>> = BTreeMap::new();
        let mut live = Vec::new();
        for (waiter, blocked) in &self.blocked {
            if !blocked.edges.iter().all(leads_to_blocked) {
                live.push(waiter.clone());
                continue;
            }
            for edge in &blocked.edges {
                waiters_of.entry(edge.to.clone()).or_default().push(waiter.clone());
            }
        }
        while let Some(waiter) = live.pop() {
            self.blocked.remove(&waiter);
            live.extend(waiters_of.remove(&waiter).unwrap_or_default());
        }
    }

    fn describe(&self, cycle: &[&Waiter]) -> Deadlock {
        let mut links = Vec::new();
        let mut since = 0;
        for &waiter in cycle {
            let (Waiter::Invocation(id), Some(blocked)) = (waiter, self.blocked.get(waiter)) else { continue };
            let cause = blocked.edges.first().map(|edge| edge.cause.clone()).unwrap_or_default();
            since = since.max(blocked.since);
            links.push(WhyLink {
                invocation_id: id.to_string(),
                target: blocked.target.clone(),
                cause,
                ..WhyLink::default()
            });
        }
        let waits_for_holder = |link: &WhyLink| matches!(link.cause, Cause::Key { .. } | Cause::Limit { .. });
        let first_holder = links.iter().rposition(waits_for_holder).map_or(0, |place| place + 1);
        links.rotate_left(first_holder);
        Deadlock { links, since: time(since) }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::{InvocationId, PartitionKey};

    use super::*;

    fn id(unique: u128) -> InvocationId {
        InvocationId { partition_key: PartitionKey(1), unique }
    }

    /// Returns the graph in which each numbered invocation waits for the given ones.
    fn graph(waits: &[(u128, &[u128])]) -> WaitGraph {
        let mut graph = WaitGraph::default();
        for (own, on) in waits {
            let edges = on.iter().map(|other| WaitEdge::to_invocation(id(*other), Cause::Unknown)).collect();
            graph
                .record(Waiter::Invocation(id(*own)), Blocked { target: own.to_string(), edges, ..Blocked::default() });
        }
        graph
    }

    fn sentences(graph: WaitGraph) -> Vec<String> {
        graph.deadlocks().iter().map(Deadlock::sentence).collect()
    }

    #[test]
    fn each_cycle_is_reported_once_without_the_waiters_before_it() {
        let graph = graph(&[(1, &[2]), (2, &[3]), (3, &[2]), (4, &[3]), (5, &[5])]);
        assert_eq!(sentences(graph), ["2 waits for 3; 3 waits for 2", "5 waits for 5"]);
    }

    #[test]
    fn cycle_with_a_path_to_a_free_waiter_is_no_deadlock() {
        assert_eq!(graph(&[(1, &[2]), (2, &[1, 3]), (3, &[4])]).deadlocks(), []);
    }

    #[test]
    fn holder_that_has_returned_its_permit_blocks_no_limit() {
        for (tickets, deadlocks) in [(vec![7], 1), (vec![8], 0)] {
            let limit = Waiter::Limit { name: "van".into(), tenant: String::new(), per_ms: 0 };
            let held = WaitEdge { ticket: Some(7), ..WaitEdge::to_invocation(id(1), Cause::Unknown) };
            let wanted = WaitEdge { to: limit.clone(), cause: Cause::Unknown, ticket: None };
            let mut graph = WaitGraph::default();
            graph.record(limit, Blocked { edges: vec![held], ..Blocked::default() });
            graph.record(Waiter::Invocation(id(1)), Blocked { edges: vec![wanted], tickets, ..Blocked::default() });
            assert_eq!(graph.deadlocks().len(), deadlocks);
        }
    }
}
