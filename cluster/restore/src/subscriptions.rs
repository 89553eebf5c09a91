//! Keeps restored subscriptions from reading their topics, or the records of erased keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_model::erasure::{ErasureId, KeySelection};
use abide_model::id::PartitionId;
use abide_model::subscription::DEFINITION_BYTES_MAX;
use abide_model::table::{Subscriptions, Table as _};
use abide_storage::StateStore;

use crate::RestoreError;
use crate::rewrite::{put, update};

/// Bytes of the definitions up to which they take erased keys. The rest stays free for the orders of operators.
const FILLED_BYTES_MAX: usize = DEFINITION_BYTES_MAX / 2;

pub(crate) fn pause_all(store: &Arc<dyn StateStore>) -> Result<(), RestoreError> {
    update::<Subscriptions>(store, PartitionId::META, |_, (), mut row| {
        row.subscriptions.values_mut().for_each(|subscription| subscription.paused = true);
        Ok(vec![put::<Subscriptions>(&(), &row)])
    })
}

/// Makes each subscription drop the records that precede `erasures`. Pauses those whose keys do not fit, and returns
/// their ids.
pub(crate) fn exclude_erased(
    store: &Arc<dyn StateStore>,
    erasures: &BTreeMap<ErasureId, KeySelection>,
) -> Result<BTreeSet<String>, RestoreError> {
    let mut paused = BTreeSet::new();
    update::<Subscriptions>(store, PartitionId::META, |_, (), mut row| {
        for (id, subscription) in row.subscriptions.clone() {
            let mut extended = row.clone();
            for (erasure, keys) in erasures.iter().filter(|(_, keys)| keys.service == subscription.service) {
                extended.erased.entry(id.clone()).or_default().insert(keys, erasure.started_at());
            }
            if extended == row || Subscriptions::encode_value(&extended).len() <= FILLED_BYTES_MAX {
                row = extended;
            } else {
                row.subscriptions.entry(id.clone()).and_modify(|subscription| subscription.paused = true);
                paused.insert(id);
            }
        }
        Ok(vec![put::<Subscriptions>(&(), &row)])
    })?;
    Ok(paused)
}
