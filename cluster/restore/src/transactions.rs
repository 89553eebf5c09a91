//! Handles prepared turns and unique fields after a restore that has lost or repeated messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_model::id::{InvocationId, Millis, PartitionId};
use abide_model::index::IndexPhase;
use abide_model::table::{
    Claims, Duplicates, Empty, Expiries, Expiry, ExpiryKey, IndexDefinitions, Invocations, Prepared, Table,
};
use abide_model::view::{View as _, Write, WriteOp};
use abide_storage::StateStore;
use bytes::Bytes;

use crate::RestoreError;
use crate::rewrite::{put, update};

/// The effects of mismatched snapshots on transactions and unique fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionRisks {
    /// The turns whose responses may be lost.
    pub prepared: Vec<RestoredTurn>,
    /// The fields whose values are recorded again, as `Service.field`.
    pub unique_fields: BTreeSet<String>,
}

/// A turn that was prepared in its snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredTurn {
    pub id: InvocationId,
    /// `Service/key/handler`.
    pub target: String,
}

pub(crate) fn prepared_turns(
    store: &Arc<dyn StateStore>,
    partition: PartitionId,
) -> Result<Vec<RestoredTurn>, RestoreError> {
    let mut turns = Vec::new();
    update::<Prepared>(store, partition, |view, id, _| {
        let target = view.get::<Invocations>(&id)?.and_then(|row| row.target).unwrap_or_default();
        turns.push(RestoredTurn { id, target: target.to_string() });
        Ok(Vec::new())
    })?;
    Ok(turns)
}

/// Removes all claims, and makes the partition record the values of its objects again. Returns the unique fields.
///
/// Otherwise a lost release would block its value forever, and a lost claim would hide a duplicate.
pub(crate) fn reset_claims(
    store: &Arc<dyn StateStore>,
    partition: PartitionId,
    log_time: Millis,
) -> Result<Vec<String>, RestoreError> {
    clear::<Claims>(store, partition)?;
    clear::<Duplicates>(store, partition)?;
    let mut fields = Vec::new();
    update::<IndexDefinitions>(store, partition, |_, id, mut row| {
        let mut writes = Vec::new();
        let field = row.definition.unique_field().filter(|_| row.phase() != IndexPhase::Dropping);
        let Some(field) = field else { return Ok(writes) };
        fields.push(format!("{}.{field}", row.definition.service));
        // A backfill or a walk already has the entry that drives it.
        if row.phase() == IndexPhase::Ready && row.claim_cursor.is_none() {
            writes.push(put::<Expiries>(&ExpiryKey { due: log_time, what: Expiry::Index(id) }, &Empty {}));
        }
        row.claim_cursor = Some(Bytes::new());
        row.lacks_claims = true;
        writes.push(put::<IndexDefinitions>(&id, &row));
        Ok(writes)
    })?;
    Ok(fields)
}

fn clear<T: Table>(store: &Arc<dyn StateStore>, partition: PartitionId) -> Result<(), RestoreError> {
    update::<T>(store, partition, |_, key, _| Ok(vec![Write { key: T::encode_key(&key), op: WriteOp::Delete }]))
}
