//! The unfinished erasures of a partition, in memory. Commands consult it instead of the tables, so they pay no read
//! while nothing is being erased.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{Response, Target};
use abide_model::erasure::{ActiveErasureRow, ErasureId, ErasurePhase, KeySelection};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{ActiveErasures, ErasedRequests, ErasureSpreads, TrackedServices};
use abide_model::view::{RawView, ReadError, View as _};

/// The point of the log at which an erasure took effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fence {
    pub(super) id: ErasureId,
    /// Its key in [`ActiveErasures`]. Earlier invocations have a lower incarnation.
    pub(super) number: u64,
    /// Whether old data may remain.
    pub(super) is_removing: bool,
    /// Its key in [`ErasureSpreads`]. The row may be gone.
    pub(super) spread: Option<ErasureId>,
    is_prefix: bool,
}

/// The unfinished erasures of a partition.
///
/// It derives from the tables alone, so a restarted replica decides like the others.
#[derive(Clone, Debug, Default)]
pub struct ErasureIndex {
    is_loaded: bool,
    /// By service, and by key or prefix.
    fences: BTreeMap<String, BTreeMap<String, Vec<Fence>>>,
    pub(super) may_have_remains: bool,
    /// The keys of [`TrackedServices`].
    pub(super) tracked: BTreeSet<String>,
    /// The invocation of each row in [`ErasureSpreads`].
    pub(super) spreading: BTreeSet<(InvocationId, ErasureId)>,
    /// The responses of the invocations whose erasures begin at the end of this command.
    pub(super) starting: BTreeMap<InvocationId, Vec<Response>>,
    pub(super) revision: u64,
    /// Set only by a restore into more partitions.
    pub(crate) saved_sender: Option<SavedSender>,
}

/// The partition whose outbox a restore delivers, in the numbering of the saved cluster.
#[derive(Clone, Copy, Debug)]
pub struct SavedSender {
    pub partition: PartitionId,
    pub partitions: u32,
}

impl ErasureIndex {
    /// Returns whether an erasure of the target's own key holds new invocations.
    #[must_use]
    pub fn holds(&self, target: &Target) -> bool {
        self.latest(target, |_| true).is_some()
    }

    /// Returns whether the tables may still hold erased data of `target`, or of a later part of its transaction.
    #[must_use]
    pub fn hides(&self, target: &Target) -> bool {
        self.removing(target).is_some()
    }

    /// Returns the prefixes whose objects may still be in the tables. A single key loses its state at once.
    #[must_use]
    pub fn hidden_prefixes(&self) -> Vec<KeySelection> {
        let mut prefixes = Vec::new();
        for (service, of_service) in &self.fences {
            for (key, fences) in of_service {
                if fences.iter().any(|fence| fence.is_prefix && fence.is_removing) {
                    prefixes.push(KeySelection::prefix(service, key));
                }
            }
        }
        prefixes
    }

    /// Returns whether another partition may not have begun the erasures of an invocation.
    #[must_use]
    pub fn awaits_markers(&self, id: InvocationId) -> bool {
        self.spreading.range((id, ErasureId(0))..=(id, ErasureId(u128::MAX))).next().is_some()
    }

    /// Returns a number that changes whenever a wait for an erasure may have ended.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns `false` only if [`ErasedRequests`] is empty.
    #[must_use]
    pub fn may_have_remains(&self) -> bool {
        self.may_have_remains
    }

    /// Reads the tables before the machine's first command.
    #[inline]
    pub(crate) fn ensure_loaded(&mut self, view: &dyn RawView) -> Result<(), ReadError> {
        if self.is_loaded { Ok(()) } else { self.load(view) }
    }

    #[cold]
    fn load(&mut self, view: &dyn RawView) -> Result<(), ReadError> {
        for (number, row) in view.all::<ActiveErasures>()? {
            self.set(number, &row);
        }
        self.may_have_remains |= view.has_rows::<ErasedRequests>()?;
        self.tracked.extend(view.all::<TrackedServices>()?.into_iter().map(|(service, _)| service));
        for (id, row) in view.all::<ErasureSpreads>()? {
            self.spreading.extend(InvocationId::from_bytes(&row.first.started_by).map(|starter| (starter, id)));
        }
        self.is_loaded = true;
        Ok(())
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fences.is_empty()
    }

    /// Adds an erasure, or updates its phase.
    pub(super) fn set(&mut self, number: u64, row: &ActiveErasureRow) {
        let Some(id) = ErasureId::from_bytes(&row.erasure.id) else { return };
        let keys = &row.erasure.keys;
        let fences = self.fences.entry(keys.service.clone()).or_default().entry(keys.key.clone()).or_default();
        fences.retain(|fence| fence.number != number);
        fences.push(Fence {
            id,
            number,
            is_removing: row.phase() != ErasurePhase::Release,
            spread: ErasureId::from_bytes(&row.spread),
            is_prefix: keys.is_prefix,
        });
        self.revision += 1;
    }

    pub(super) fn remove(&mut self, number: u64, keys: &KeySelection) {
        self.revision += 1;
        let Some(of_service) = self.fences.get_mut(&keys.service) else { return };
        let Some(fences) = of_service.get_mut(&keys.key) else { return };
        fences.retain(|fence| fence.number != number);
        if fences.is_empty() {
            of_service.remove(&keys.key);
        }
        if of_service.is_empty() {
            self.fences.remove(&keys.service);
        }
    }

    /// Returns the latest erasure of the target's key that `accepts`.
    #[inline]
    pub(super) fn latest(&self, target: &Target, accepts: impl Fn(&Fence) -> bool) -> Option<Fence> {
        if self.is_empty() {
            return None;
        }
        self.of_key(&target.service, target.key.as_deref()?).filter(accepts).max_by_key(|fence| fence.number)
    }

    /// Returns an erasure that removes the results of `target`.
    #[inline]
    pub(super) fn removing(&self, target: &Target) -> Option<Fence> {
        if self.is_empty() {
            return None;
        }
        let mut of_parts = target.later_parts().iter().flat_map(|part| self.of_key(&part.service, &part.key));
        self.latest(target, |fence| fence.is_removing).or_else(|| of_parts.find(|fence| fence.is_removing))
    }

    pub(super) fn of_key(&self, service: &str, key: &str) -> impl Iterator<Item = Fence> {
        self.fences.get(service).into_iter().flat_map(move |of_service| {
            let prefixes = key.char_indices().filter_map(move |(end, _)| of_service.get(&key[..end])).flatten();
            let whole = of_service.get(key).into_iter().flatten();
            prefixes.filter(|fence| fence.is_prefix).chain(whole).copied()
        })
    }
}
