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

/// The ways in which Kafka's records can still create erased keys again.
#[derive(Debug, Default)]
pub(crate) struct KafkaExposure {
    /// Whether the cluster knows Kafka, so that an operator may create a subscription of the lost period again.
    pub(crate) has_clusters: bool,
    pub(crate) paused: BTreeSet<String>,
}

/// Makes each subscription drop the records that precede `erasures` of its service, if their keys fit.
///
/// Also pauses it, because its handler may pass the record of another key on to an erased one.
pub(crate) fn exclude_erased(
    store: &Arc<dyn StateStore>,
    erasures: &BTreeMap<ErasureId, KeySelection>,
    exposure: &mut KafkaExposure,
) -> Result<(), RestoreError> {
    update::<Subscriptions>(store, PartitionId::META, |_, (), mut row| {
        exposure.has_clusters = !row.clusters.is_empty();
        for (id, subscription) in row.subscriptions.clone() {
            let mut extended = row.clone();
            for (erasure, keys) in erasures.iter().filter(|(_, keys)| keys.service == subscription.service) {
                extended.erased.entry(id.clone()).or_default().insert(keys, erasure.started_at());
            }
            if Subscriptions::encode_value(&extended).len() <= FILLED_BYTES_MAX {
                row = extended;
            }
            row.subscriptions.entry(id.clone()).and_modify(|subscription| subscription.paused = true);
            exposure.paused.insert(id);
        }
        Ok(vec![put::<Subscriptions>(&(), &row)])
    })
}
