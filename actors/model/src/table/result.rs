//! The two stored forms of a retained result.
//!
//! | form | row of [`Completions`] | its expiry |
//! |---|---|---|
//! | whole | the result | an entry of [`super::Expiries`] |
//! | ordered, since level 16 | a pointer to the result in [`Results`] | the key of that row |
//!
//! Typed reads of [`Completions`] follow pointers, so they see one form. Each pointer leads to a random place of the
//! store. A scan that needs no order by id should therefore read both tables, and skip pointers with [`held_by`].

use bytes::Bytes;

use super::{Completions, Results, Table as _};
use crate::codec::VERSION;
use crate::id::{InvocationId, Millis};
use crate::raw::{ReadError, RowKey};

/// The bytes before a pointer's time of expiry. Protobuf has no field 0, so a pointer never decodes as a result.
const POINTER_START: [u8; 2] = [VERSION, 0];

/// Returns the row of [`Completions`] for a result in [`Results`].
#[must_use]
pub fn pointer(expires_at: Millis) -> Bytes {
    [&POINTER_START[..], &expires_at.0.to_be_bytes()].concat().into()
}

/// Returns the key in [`Results`] to which a row of any table points.
#[must_use]
pub fn pointee(key: &[u8], value: &[u8]) -> Option<RowKey> {
    let id = key.strip_prefix(&[Completions::TAG])?;
    let expires_at = value.strip_prefix(&POINTER_START)?;
    let mut target = RowKey::from(&[Results::TAG][..]);
    target.extend(expires_at);
    target.extend(id);
    Some(target)
}

/// Returns the invocation whose result is the value of a row. Pointers and rows of other tables hold none.
///
/// # Errors
/// [`ReadError`] when the key does not decode.
pub fn held_by(key: &[u8], value: &[u8]) -> Result<Option<InvocationId>, ReadError> {
    Ok(match key.first() {
        Some(&Completions::TAG) if !value.starts_with(&POINTER_START) => Some(Completions::decode_key(key)?),
        Some(&Results::TAG) => Some(Results::decode_key(key)?.1),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::PartitionKey;
    use crate::table::CompletionRow;
    use crate::testing::MemoryView;
    use crate::view::View;

    fn id(unique: u128) -> InvocationId {
        InvocationId { partition_key: PartitionKey(1), unique }
    }

    /// These persisted bytes must never change.
    #[test]
    fn ordered_result_has_golden_bytes() {
        let time = [0, 0, 0, 0, 0, 0, 1, 2];
        assert_eq!(pointer(Millis(258)), [&[1, 0], &time[..]].concat());
        assert_eq!(*Results::encode_key(&(Millis(258), id(7))), [&[0x4C], &time[..], &id(7).to_bytes()].concat());
    }

    #[test]
    fn pointer_does_not_decode_as_a_result() {
        for expires_at in [0, 258, u64::MAX] {
            assert!(Completions::decode_value(&pointer(Millis(expires_at))).is_err());
        }
    }

    #[test]
    fn typed_reads_return_both_forms_and_refuse_a_dangling_pointer() {
        let row = |expires_at| CompletionRow { expires_at, ..CompletionRow::default() };
        let mut view = MemoryView::default();
        view.put_ordered_result(id(1), &row(9));
        view.put::<Completions>(&id(2), &row(8));
        view.put_ordered_result(id(3), &row(7));
        assert_eq!(view.row::<Completions>(&id(1)), Some(row(9)));
        assert_eq!(view.all::<Completions>(), [(id(1), row(9)), (id(2), row(8)), (id(3), row(7))]);
        let held = view.0.iter().filter_map(|(key, value)| held_by(key, value).unwrap());
        assert_eq!(held.collect::<Vec<_>>(), [id(2), id(3), id(1)]);

        view.0.remove(&Results::encode_key(&(Millis(9), id(1))));
        assert!(view.get::<Completions>(&id(1)).is_err());
        assert!(View::all::<Completions>(&view).is_err());
    }
}
