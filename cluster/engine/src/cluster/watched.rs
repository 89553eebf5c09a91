//! The objects that this node's clients watch, and the reports of their changes.
//!
//! A logical clock orders changes and evaluations. An evaluation that starts after a change was reported sees that
//! change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_model::id::PartitionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Cluster;
use super::wire::{ChangePosition, ChangeReport};
use crate::changes::{Changes, Watcher};
use crate::random;

/// Changes of one partition that are kept for other nodes. A node that lags further evaluates all its watches again.
const HISTORY_MAX: usize = 8_192;
/// Time without a poll after which a history is dropped.
const HISTORY_TIME: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct WatchedObjects {
    clock: AtomicU64,
    /// Whether `partitions` has an entry. The drivers read it in every pass.
    is_active: AtomicBool,
    is_closed: AtomicBool,
    partitions: Mutex<BTreeMap<PartitionId, WatchedPartition>>,
    /// Changes with the services of deployments.
    deployments: ObjectSignal,
}

#[derive(Default)]
struct WatchedPartition {
    /// By [`abide_partition::object_hash`].
    objects: BTreeMap<u64, Weak<ObjectSignal>>,
    /// Whether a task checks that the changes arrive.
    is_followed: bool,
    history: Option<ChangeHistory>,
}

/// Recent changes, for nodes without a replica.
struct ChangeHistory {
    /// The position after the last change.
    end: ChangePosition,
    objects: VecDeque<u64>,
    polled_at: Instant,
    changes: Changes,
}

/// The changes of one object. All times are those of the logical clock.
#[derive(Default)]
pub(crate) struct ObjectSignal {
    changed_at: AtomicU64,
    /// The local replica may be older than a result from before this time.
    doubted_at: AtomicU64,
    /// The start of the last linearizable read of the local replica.
    confirmed_at: AtomicU64,
    notify: Notify,
}

impl Cluster {
    pub(crate) fn watched(&self) -> &WatchedObjects {
        &self.0.watched
    }

    /// Returns the partitions that have watchers on other nodes.
    pub(crate) fn watched_by_others(&self) -> BTreeSet<u32> {
        let statuses = self.all_statuses();
        let now = Instant::now();
        let others = statuses.iter().filter(|(node, last)| **node != self.node() && last.is_alive(now));
        others.flat_map(|(_, last)| last.status.watched.iter().copied()).collect()
    }
}

impl ObjectSignal {
    /// Waits for a change after `time`, and returns the time of the latest one.
    pub(crate) async fn changed_after(&self, time: u64) -> u64 {
        loop {
            let mut notified = pin!(self.notify.notified());
            // Register before reading the time, so that no notification is missed.
            notified.as_mut().enable();
            let changed_at = self.changed_at.load(Ordering::SeqCst);
            if changed_at > time {
                return changed_at;
            }
            notified.await;
        }
    }

    pub(crate) fn has_changed_after(&self, time: u64) -> bool {
        self.changed_at.load(Ordering::SeqCst) > time
    }

    /// Returns whether the local replica is at least as new as every earlier result.
    pub(crate) fn is_replica_current(&self) -> bool {
        self.confirmed_at.load(Ordering::SeqCst) > self.doubted_at.load(Ordering::SeqCst)
    }

    pub(crate) fn confirm_replica(&self, time: u64) {
        self.confirmed_at.fetch_max(time, Ordering::SeqCst);
    }

    pub(crate) fn doubt_replica(&self, time: u64) {
        self.doubted_at.fetch_max(time, Ordering::SeqCst);
    }

    fn change(&self, time: u64) {
        self.changed_at.fetch_max(time, Ordering::SeqCst);
        self.notify.notify_waiters();
    }
}

impl WatchedObjects {
    /// Returns a time after all earlier ones.
    pub(crate) fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::SeqCst)
    }

    /// Returns the signal of an object, and whether the caller has to follow its partition ([`Self::keeps_following`]).
    pub(crate) fn signal(&self, partition: PartitionId, object: u64) -> (Arc<ObjectSignal>, bool) {
        let mut partitions = self.partitions.lock();
        self.is_active.store(true, Ordering::SeqCst);
        let watched = partitions.entry(partition).or_default();
        let signal = watched.objects.get(&object).and_then(Weak::upgrade).unwrap_or_else(|| {
            let signal = Arc::default();
            watched.objects.insert(object, Arc::downgrade(&signal));
            signal
        });
        (signal, !std::mem::replace(&mut watched.is_followed, true))
    }

    /// Forgets an object if its signal was dropped.
    pub(crate) fn release(&self, partition: PartitionId, object: u64) {
        if let Some(watched) = self.partitions.lock().get_mut(&partition)
            && watched.objects.get(&object).is_some_and(|signal| signal.strong_count() == 0)
        {
            watched.objects.remove(&object);
        }
    }

    /// Returns whether the partition still has watchers. If not, the following task must end.
    pub(crate) fn keeps_following(&self, partition: PartitionId) -> bool {
        self.partitions.lock().get_mut(&partition).is_some_and(|watched| {
            watched.objects.retain(|_, signal| signal.strong_count() > 0);
            watched.is_followed = !watched.objects.is_empty() && !self.is_closed();
            watched.is_followed
        })
    }

    /// Returns the partitions with local watchers, and forgets the unused ones.
    pub(crate) fn partitions(&self) -> Vec<u32> {
        let mut partitions = self.partitions.lock();
        partitions.retain(|_, watched| {
            watched.history.take_if(|history| history.polled_at.elapsed() > HISTORY_TIME);
            watched.is_followed || watched.history.is_some()
        });
        self.is_active.store(!partitions.is_empty(), Ordering::SeqCst);
        partitions.iter().filter(|(_, watched)| watched.is_followed).map(|(partition, _)| partition.0).collect()
    }

    pub(crate) fn report(&self, partition: PartitionId, objects: &[u64]) {
        let mut partitions = self.partitions.lock();
        let Some(watched) = partitions.get_mut(&partition) else { return };
        let time = self.tick();
        for signal in objects.iter().filter_map(|object| watched.objects.get(object)?.upgrade()) {
            signal.change(time);
        }
        if let Some(history) = &mut watched.history {
            history.objects.extend(objects);
            history.objects.drain(..history.objects.len().saturating_sub(HISTORY_MAX));
            history.end.count += objects.len() as u64;
            history.changes.notify();
        }
    }

    /// Reports that any object of the partition may have changed, and that its replica may have been replaced.
    pub(crate) fn reset(&self, partition: PartitionId) {
        let mut partitions = self.partitions.lock();
        let Some(watched) = partitions.get_mut(&partition) else { return };
        let time = self.tick();
        watched.history = None;
        for signal in watched.objects.values().filter_map(Weak::upgrade) {
            signal.doubt_replica(time);
            signal.change(time);
        }
    }

    pub(crate) fn deployments(&self) -> &ObjectSignal {
        &self.deployments
    }

    /// Reports that the registry has other services of deployments.
    pub(crate) fn report_deployments(&self) {
        self.deployments.change(self.tick());
    }

    /// Ends all watches, because the node has stopped.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        let partitions: Vec<_> = self.partitions.lock().keys().copied().collect();
        partitions.into_iter().for_each(|partition| self.reset(partition));
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Returns the changes after `position` for another node, and a watcher of further ones.
    pub(crate) fn history(&self, partition: PartitionId, position: Option<ChangePosition>) -> (ChangeReport, Watcher) {
        let mut partitions = self.partitions.lock();
        self.is_active.store(true, Ordering::SeqCst);
        let history = partitions.entry(partition).or_default().history.get_or_insert_with(|| ChangeHistory {
            end: ChangePosition { history: random::u64(), count: 0 },
            objects: VecDeque::new(),
            polled_at: Instant::now(),
            changes: Changes::new(),
        });
        history.polled_at = Instant::now();
        let known = position.filter(|position| position.history == history.end.history);
        let missed = known.and_then(|known| usize::try_from(history.end.count.checked_sub(known.count)?).ok());
        let first = missed.and_then(|missed| history.objects.len().checked_sub(missed));
        let objects = first.map(|first| history.objects.range(first..).copied().collect()).unwrap_or_default();
        (ChangeReport { end: history.end, is_complete: first.is_some(), objects }, history.changes.watch())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const PARTITION: PartitionId = PartitionId(3);

    #[test]
    fn report_wakes_only_the_changed_object() {
        let watched = WatchedObjects::default();
        let (changed, is_first) = watched.signal(PARTITION, 1);
        let (other, is_second) = watched.signal(PARTITION, 2);
        assert_eq!((is_first, is_second), (true, false));
        let before = watched.tick();
        watched.report(PARTITION, &[1, 7]);
        assert!(changed.changed_after(before).now_or_never().is_some());
        assert!(other.changed_after(before).now_or_never().is_none());

        drop((changed, other));
        assert!(!watched.keeps_following(PARTITION));
        assert!(watched.partitions().is_empty() && !watched.is_active());
    }

    #[test]
    fn history_after_an_overflow_or_a_reset_is_incomplete() {
        let watched = WatchedObjects::default();
        let history = |position| watched.history(PARTITION, position).0;
        let first = history(None);
        watched.report(PARTITION, &[1, 2]);
        let second = history(Some(first.end));
        assert_eq!((first.is_complete, second.is_complete, &second.objects[..]), (false, true, &[1, 2][..]));

        watched.report(PARTITION, &vec![9; HISTORY_MAX + 1]);
        let third = history(Some(second.end));
        assert!(!third.is_complete && history(Some(third.end)).is_complete);
        watched.reset(PARTITION);
        assert!(!history(Some(third.end)).is_complete);
    }
}
