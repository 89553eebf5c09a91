//! Follows a chain of waiting invocations to its root cause, across partitions and nodes.
//!
//! The walk selects the next invocation and interprets the result. Its caller performs the query, possibly on another
//! node. If an invocation waits for several others, the walk follows the one in the worst state.

use abide_api::{Cause, Why, WhyLink};
use abide_model::id::{InvocationId, PartitionId};

use crate::Wait;

/// Maximum links in a chain.
const LINKS_MAX: usize = 32;

/// A walk along a chain of waits.
///
/// ```
/// use abide_api::{Cause, WhyLink};
/// use abide_inspect::{Wait, Walk};
/// use abide_model::id::{InvocationId, PartitionKey};
///
/// let id = |unique| InvocationId { partition_key: PartitionKey(1), unique };
/// let calls = Cause::Result { callee: "B/h".into(), callee_id: None };
/// let mut walk = Walk::new(id(1));
/// while let Some(next) = walk.next() {
///     let (target, cause, on) = match next.unique {
///         1 => ("A/h", calls.clone(), vec![id(2)]),
///         _ => ("B/h", Cause::Promise { name: "signed".into() }, vec![]),
///     };
///     let link = WhyLink { target: target.into(), cause, ..WhyLink::default() };
///     walk.record(Some(Wait { link, on, ..Wait::default() }));
/// }
/// assert_eq!(walk.finish().unwrap().text, "waits for B/h, which waits for promise `signed`");
/// ```
#[derive(Debug)]
pub struct Walk {
    links: Vec<WhyLink>,
    /// The invocations of the links.
    path: Vec<InvocationId>,
    /// Stack of invocations to query.
    open: Vec<InvocationId>,
    /// The most severe wait found so far among the invocations that the last link waits for.
    found: Option<(InvocationId, Wait)>,
}

impl Walk {
    #[must_use]
    pub fn new(id: InvocationId) -> Self {
        Self { links: Vec::new(), path: Vec::new(), open: vec![id], found: None }
    }

    /// Returns the invocation to query next, or `None` at the end. The walk advances only when the caller reports a
    /// result.
    #[must_use]
    pub fn next(&self) -> Option<InvocationId> {
        self.open.last().copied()
    }

    /// Records the wait of the invocation that `next` returned. `None` means that it has ended.
    pub fn record(&mut self, wait: Option<Wait>) {
        let reported = self.open.pop().zip(wait);
        if let Some((id, wait)) = reported
            && self.found.as_ref().is_none_or(|(_, found)| rank(&wait) < rank(found))
        {
            self.found = Some((id, wait));
        }
        if self.open.is_empty()
            && let Some((id, found)) = self.found.take()
        {
            self.follow(id, found);
        }
    }

    /// Records that the partition of the next invocation is unreachable.
    pub fn silent(&mut self, partition: PartitionId) {
        let Some(id) = self.next() else { return };
        // The previous link names the target of the unreachable invocation.
        let target = self.links.last().and_then(|link| match &link.cause {
            Cause::Result { callee, .. } | Cause::Part { callee, .. } => Some(callee.clone()),
            Cause::Key { holder, .. } => holder.clone(),
            _ => None,
        });
        let cause = Cause::Silence { partition: partition.to_string() };
        let link =
            WhyLink { invocation_id: id.to_string(), target: target.unwrap_or_default(), cause, ..WhyLink::default() };
        self.record(Some(Wait { link, ..Wait::default() }));
    }

    /// Returns the whole chain, or `None` if the first invocation has ended.
    #[must_use]
    pub fn finish(self) -> Option<Why> {
        (!self.links.is_empty()).then(|| Why::new(self.links))
    }

    /// Adds a link and queues the invocations that it waits for.
    fn follow(&mut self, id: InvocationId, wait: Wait) {
        self.path.push(id);
        let Wait { mut link, on, .. } = wait;
        // If there are several callees, name the one that the walk follows.
        if let Some(Cause::Result { callee, callee_id }) = self.links.last_mut().map(|last| &mut last.cause) {
            callee.clone_from(&link.target);
            *callee_id = Some(link.invocation_id.clone());
        }
        if !on.is_empty() && on.iter().all(|id| self.path.contains(id)) {
            link.cause = Cause::Cycle;
        } else if self.path.len() < LINKS_MAX {
            self.open = on.into_iter().rev().filter(|id| !self.path.contains(id)).collect();
        }
        self.links.push(link);
    }
}

/// Ranks a wait by severity: waits that need an operator come first, then those that may take long.
fn rank(wait: &Wait) -> u8 {
    match &wait.link.cause {
        cause if cause.is_trouble() => 0,
        Cause::Key { .. } | Cause::Result { .. } | Cause::Part { .. } | Cause::Reservation { .. } => 1,
        Cause::Awakeable { .. }
        | Cause::Condition { .. }
        | Cause::Promise { .. }
        | Cause::Signal { .. }
        | Cause::Limit { .. } => 2,
        Cause::Sleep { .. } | Cause::Start { .. } => 3,
        _ => 4,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use abide_model::id::PartitionKey;

    use super::*;

    fn id(unique: u128) -> InvocationId {
        InvocationId { partition_key: PartitionKey(1), unique }
    }

    fn wait(own: u128, cause: Cause, on: &[u128]) -> (u128, Wait) {
        let link =
            WhyLink { invocation_id: id(own).to_string(), target: format!("S/{own}"), cause, ..WhyLink::default() };
        (own, Wait { link, on: on.iter().copied().map(id).collect(), ..Wait::default() })
    }

    fn result(of: u128) -> Cause {
        Cause::Result { callee: format!("S/{of}"), callee_id: None }
    }

    fn walk(waits: impl IntoIterator<Item = (u128, Wait)>) -> Option<Why> {
        let waits: BTreeMap<_, _> = waits.into_iter().collect();
        let mut walk = Walk::new(id(1));
        let mut looks = 0;
        while let Some(next) = walk.next() {
            looks += 1;
            assert!(looks < 1_000, "it ends");
            match next.unique {
                404 => walk.silent(PartitionId(3)),
                unique => walk.record(waits.get(&unique).cloned()),
            }
        }
        walk.finish()
    }

    #[test]
    fn walk_follows_most_severe_callee() {
        let paused = Cause::Operator { failures: 0, failure: None };
        let why = walk([
            wait(1, result(2), &[2, 3, 4, 5]),
            wait(2, Cause::Code { since: abide_api::Time::default() }, &[]),
            wait(3, result(6), &[6]),
            wait(4, paused, &[]),
        ]);
        assert_eq!(why.unwrap().text, "waits for S/4, which is paused until an operator resumes it");
    }

    #[test]
    fn walk_ends_at_cycle_or_unreachable_partition() {
        let circle = walk([wait(1, result(2), &[2]), wait(2, result(3), &[3]), wait(3, result(2), &[2])]);
        let text = "waits for S/2, which waits for S/3, which is deadlocked in a cycle of waits";
        assert_eq!(circle.unwrap().text, text);
        let silent = walk([wait(1, result(404), &[404])]).unwrap();
        assert_eq!(silent.text, "waits for S/404, which is in partition p3, which does not answer");
        assert_eq!(silent.last().unwrap().invocation_id, id(404).to_string());
    }

    #[test]
    fn completed_invocation_has_no_wait() {
        assert_eq!(walk([]), None);
        assert_eq!(walk([wait(1, result(2), &[2])]).unwrap().text, "waits for S/2");
    }

    #[test]
    fn chains_have_a_bound() {
        let long = walk((1..100).map(|own| wait(own, result(own + 1), &[own + 1]))).unwrap();
        assert_eq!(long.links.len(), LINKS_MAX);
    }
}
