//! Passes the committed state of an object from the driver to a shared flow.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use abide_model::collection::StoredCollections;

use crate::fields::Fields;

/// One committed version of an object.
#[derive(Debug)]
pub struct ObjectVersion {
    /// The stored fields.
    pub fields: Fields,
    /// `None` for an object without stored maps and logs.
    pub collections: Option<StoredCollections>,
}

type Slot = Mutex<Option<ObjectVersion>>;

/// The newest version that the flow has not taken. An attempt drops it if its struct has no collections.
#[derive(Clone, Debug, Default)]
pub struct LatestState(Arc<Slot>);

/// The driver's side of a [`LatestState`].
pub struct StateSender(Weak<Slot>);

impl LatestState {
    /// Returns the side that sends versions.
    #[must_use]
    pub fn sender(&self) -> StateSender {
        StateSender(Arc::downgrade(&self.0))
    }

    pub(super) fn take(&self) -> Option<ObjectVersion> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl PartialEq for LatestState {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl StateSender {
    /// Returns whether the attempt needs no further versions.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// Replaces the version that the flow has not taken.
    pub fn send(&self, version: ObjectVersion) {
        if let Some(slot) = self.0.upgrade() {
            *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(version);
        }
    }
}
