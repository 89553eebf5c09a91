//! Keeps the due attempts that a hold covers. They wait by id alone, and use neither a slot nor a retry.

use std::collections::{BTreeMap, HashMap, VecDeque};

use abide_host::containment::KnownHolds;
use abide_model::id::InvocationId;

#[derive(Default)]
pub(super) struct HeldAttempts {
    /// The number of each attempt's entry in the queues below. Other entries are outdated.
    current: HashMap<InvocationId, u64>,
    by_service: BTreeMap<String, Vec<HeldEntry>>,
    /// Entries whose hold may have ended.
    released: VecDeque<HeldEntry>,
    entries: u64,
    /// See [`KnownHolds::revision`].
    revision: u64,
}

struct HeldEntry {
    id: InvocationId,
    number: u64,
}

impl HeldAttempts {
    pub(super) fn push(&mut self, id: InvocationId, service: String) {
        self.entries += 1;
        self.current.insert(id, self.entries);
        self.by_service.entry(service).or_default().push(HeldEntry { id, number: self.entries });
    }

    pub(super) fn remove(&mut self, id: InvocationId) {
        if !self.current.is_empty() {
            self.current.remove(&id);
        }
    }

    pub(super) fn abandon(&mut self, is_lost: impl Fn(InvocationId) -> bool) {
        self.current.retain(|id, _| !is_lost(*id));
        self.by_service.values_mut().for_each(|entries| entries.retain(|entry| !is_lost(entry.id)));
    }

    /// Releases the attempts of each service that has lost a hold. Call it before the checks of a pass.
    pub(super) fn follow(&mut self, holds: &KnownHolds) {
        let known = std::mem::replace(&mut self.revision, holds.revision());
        if known == self.revision {
            return;
        }
        for service in holds.scans_after(known) {
            let ended = self.by_service.extract_if(.., |held, _| service.is_empty() || *held == service);
            self.released.extend(ended.flat_map(|(_, entries)| entries));
        }
    }

    pub(super) fn any_released(&self) -> bool {
        !self.released.is_empty()
    }

    /// Returns an attempt that must be checked again.
    pub(super) fn pop_released(&mut self) -> Option<InvocationId> {
        let mut entries = std::iter::from_fn(|| self.released.pop_front());
        let entry = entries.find(|entry| self.current.get(&entry.id) == Some(&entry.number))?;
        self.current.remove(&entry.id);
        Some(entry.id)
    }
}
