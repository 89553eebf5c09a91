//! Keeps restored subscriptions from reading their topics.

use std::sync::Arc;

use abide_model::id::PartitionId;
use abide_model::table::Subscriptions;
use abide_storage::StateStore;

use crate::RestoreError;
use crate::rewrite::{put, update};

/// Returns the ids of all subscriptions.
pub(crate) fn pause_all(store: &Arc<dyn StateStore>) -> Result<Vec<String>, RestoreError> {
    let mut ids = Vec::new();
    update::<Subscriptions>(store, PartitionId::META, |_, (), mut row| {
        for (id, subscription) in &mut row.subscriptions {
            subscription.paused = true;
            ids.push(id.clone());
        }
        Ok(vec![put::<Subscriptions>(&(), &row)])
    })?;
    Ok(ids)
}
