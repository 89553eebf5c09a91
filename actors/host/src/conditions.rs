//! The conditions of the flows that have freed their keys on this node.
//!
//! A holder of the key evaluates them on the state that it leaves, so a false one needs no attempt and no commit. The
//! machine starts every waiter that the holder does not name. A missing condition therefore costs only time.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_model::id::{InvocationId, ObjectId};
use abide_model::key_wait::WaitId;
use abide_model::limits::KEY_WAITERS_MAX;
use abide_sdk::host::WaitCondition;
use lru::LruCache;
use parking_lot::Mutex;

/// Maximum conditions in memory. The objects that were used least recently lose theirs first.
const CONDITIONS_MAX: usize = 16_384;

/// Shared by all clones.
#[derive(Clone)]
pub struct WaitConditions(Arc<KnownConditions>);

struct KnownConditions {
    objects: Mutex<LruCache<ObjectId, Vec<KnownCondition>>>,
    /// The number of conditions. It spares a program without waits the lock.
    count: AtomicUsize,
}

struct KnownCondition {
    flow: InvocationId,
    wait: WaitId,
    condition: WaitCondition,
}

impl Default for WaitConditions {
    fn default() -> Self {
        Self(Arc::new(KnownConditions { objects: Mutex::new(LruCache::unbounded()), count: AtomicUsize::new(0) }))
    }
}

impl fmt::Debug for WaitConditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WaitConditions").field("count", &self.0.count).finish()
    }
}

impl WaitConditions {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.count.load(Ordering::Relaxed) == 0
    }

    /// Call it before the wait is proposed, so that the next holder finds the condition.
    pub(crate) fn insert(&self, object: ObjectId, flow: InvocationId, wait: WaitId, condition: WaitCondition) {
        // Their destructors are user code, so they must outlive the lock.
        let mut dropped = Vec::new();
        let mut objects = self.0.objects.lock();
        let known = objects.get_or_insert_mut(object, || Vec::with_capacity(1));
        // A killed flow leaves its condition behind.
        if known.len() > KEY_WAITERS_MAX {
            dropped.push(known.remove(0));
        }
        known.push(KnownCondition { flow, wait, condition });

        let count = self.0.count.load(Ordering::Relaxed) + 1;
        while count - dropped.len() > CONDITIONS_MAX
            && let Some((_, evicted)) = objects.pop_lru()
        {
            dropped.extend(evicted);
        }
        self.0.count.store(count - dropped.len(), Ordering::Relaxed);
    }

    /// Forgets the condition of `flow`, which has got the key of `object`.
    pub(crate) fn remove(&self, object: &ObjectId, flow: InvocationId) {
        // As in `insert`.
        let _dropped;
        let mut objects = self.0.objects.lock();
        let Some(known) = objects.peek_mut(object) else { return };
        let Some(position) = known.iter().position(|known| known.flow == flow) else { return };
        _dropped = known.remove(position);
        if known.is_empty() {
            objects.pop(object);
        }
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn of(&self, object: &ObjectId) -> Vec<(WaitId, WaitCondition)> {
        let mut objects = self.0.objects.lock();
        let known = objects.get(object).into_iter().flatten();
        known.map(|known| (known.wait, known.condition.clone())).collect()
    }
}
