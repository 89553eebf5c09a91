//! The size of an object's state, and its limit.
//!
//! The size is the sum of the lengths of all field names and values. Only growth is refused, so a state that is already
//! above the limit can still change and shrink.

use std::collections::BTreeMap;

use abide_model::command::FieldChange;
use abide_model::error::TOO_LARGE;
use abide_model::id::ObjectId;
use abide_model::protocol::Failure;
use abide_model::quota::STATE_BYTES;
use abide_model::table::{FieldsPlace, ObjectRow, States, fields_apart};
use abide_model::view::ReadError;
use bytes::Bytes;

use crate::txn::Txn;

/// The bytes that [`has_room`] counts at least for inline state. This number decides how some invalid writes fail, so a
/// change needs a feature level.
const INLINE_MARGIN_BYTES: usize = 512;

/// Returns the bytes that a field counts; 0 without a value.
pub(crate) fn of_field(field: &str, value: Option<&Bytes>) -> u64 {
    value.map_or(0, |value| (field.len() + value.len()) as u64)
}

/// Returns the bytes of one field in [`States`].
pub(crate) fn of_stored(txn: &Txn<'_>, key: &(ObjectId, String)) -> Result<u64, ReadError> {
    Ok(of_field(&key.1, txn.get::<States>(key)?.map(|row| row.value).as_ref()))
}

/// Returns the bytes of all fields in [`States`]. State that was not counted yet is read one field at a time.
pub(crate) fn apart(txn: &Txn<'_>, object: &ObjectId, row: &ObjectRow) -> Result<u64, ReadError> {
    if row.state_bytes > 0 {
        return Ok(row.state_bytes);
    }
    let (from, to) = fields_apart(object);
    txn.keys::<States>(&from, &to)?.iter().map(|key| of_stored(txn, key)).sum()
}

/// Returns whether `added` more bytes certainly fit. Reads nothing, and decides nearly all writes.
pub(crate) fn has_room(txn: &Txn<'_>, row: &ObjectRow, added: u64) -> bool {
    let is_known = matches!(row.fields, Some(FieldsPlace::Here(_))) || row.state_bytes > 0 || row.is_stateless();
    let inline_bytes = match &row.fields {
        Some(FieldsPlace::Here(fields)) => fields.len().max(INLINE_MARGIN_BYTES),
        _ => INLINE_MARGIN_BYTES,
    };
    !txn.has_quotas() || is_known && row.state_bytes + inline_bytes as u64 + added <= txn.quotas.state_bytes
}

/// Returns the failure for `changes` if they grow the state past its limit. With `replace`, all other fields are
/// removed.
pub(crate) fn excess(
    txn: &Txn<'_>,
    object: &ObjectId,
    row: &ObjectRow,
    changes: &[FieldChange],
    replace: bool,
) -> Result<Option<Failure>, ReadError> {
    let sizes = changes.iter().map(|change| (&change.field, of_field(&change.field, change.value.as_ref())));
    let added = sizes.clone().map(|(_, bytes)| bytes).sum();
    if added == 0 || has_room(txn, row, added) {
        return Ok(None);
    }
    let here = row.fields_here()?;
    let before = match &here {
        Some(fields) => fields.iter().map(|(field, value)| of_field(field, Some(value))).sum(),
        None => apart(txn, object, row)?,
    };
    let mut after = if replace { 0 } else { before };
    // The last change of a field wins.
    for (field, bytes) in sizes.collect::<BTreeMap<_, _>>() {
        let old = match &here {
            _ if replace => 0,
            Some(fields) => of_field(field, fields.get(field)),
            None => of_stored(txn, &(object.clone(), field.clone()))?,
        };
        after = (after + bytes).saturating_sub(old);
    }
    let limit = txn.quotas.state_bytes;
    let setting = STATE_BYTES.name;
    Ok((after > limit.max(before)).then(|| {
        let text = format!(
            "the state of {object} would grow to {after} bytes, and the limit is {limit}: spread it over more keys, or raise the \
             cluster setting `{setting}`"
        );
        Failure::coded(413, TOO_LARGE, text)
    }))
}
