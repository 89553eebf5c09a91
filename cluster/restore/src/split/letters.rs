//! Renumbers and counts the dead letters of the children.
//!
//! A letter's address names its partition, and a child takes the id of another parent. With the old numbers, an address
//! from before the restore could therefore drop or redrive another letter.

use std::ops::ControlFlow;
use std::sync::Arc;

use abide_model::id::PartitionId;
use abide_model::table::{LetterBounds, LetterBoundsRow, Letters, Table};
use abide_model::view::{RawView as _, ReadError, RowKey};
use abide_storage::StateStore;
use bytes::Bytes;

use crate::RestoreError;
use crate::rewrite::{put, update};

pub(super) fn shift_key(key: &[u8], shift: u64) -> Result<RowKey, ReadError> {
    let (service, seq) = Letters::decode_key(key)?;
    Ok(Letters::encode_key(&(service, seq + shift)))
}

pub(super) fn shift_bounds(value: &Bytes, shift: u64) -> Result<Bytes, ReadError> {
    let mut bounds = LetterBounds::decode_value(value)?;
    bounds.next += shift;
    // Zero means that no letter was ever skipped, which selects the rule of older builds.
    if bounds.oldest > 0 {
        bounds.oldest += shift;
    }
    Ok(LetterBounds::encode_value(&bounds))
}

/// Replaces the parent's numbers of stored dead letters with those of `child`.
pub(super) fn recount(store: &Arc<dyn StateStore>, child: PartitionId) -> Result<(), RestoreError> {
    update::<LetterBounds>(store, child, |view, service, bounds| {
        let key = |seq| Letters::encode_key(&(service.clone(), seq));
        let oldest = key(bounds.oldest);
        let mut own = LetterBoundsRow { count: 0, kept: 0, ..bounds };
        view.scan_raw(&key(0), &key(bounds.next), &mut |letter, _| {
            own.count += 1;
            own.kept += u64::from(*letter < *oldest);
            ControlFlow::Continue(())
        })?;
        Ok(vec![put::<LetterBounds>(&service, &own)])
    })
}
