//! The storage layout of an object's state.
//!
//! State of up to [`FIELDS_HERE_BYTES_MAX`] bytes is stored in the object's row, so loading it takes one lookup and a
//! turn writes one row. Separate rows need a range scan, which must search every sorted run of a log-structured store.
//! The limit is low because every mailbox change rewrites the object's row.
//!
//! Larger state has one row per field in [`States`]. It stays there until its last field is removed, so it never
//! alternates between layouts. The object's row records the layout, so older state needs no migration.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

use super::key::KeyWriter;
use super::{FieldsPlace, ObjectRow, States, Table};
use crate::codec::CodecError;
use crate::collection::{CollectionHead, CollectionId};
use crate::command::{FieldChange, StateVersion};
use crate::id::ObjectId;
use crate::raw::{RawView, ReadError, RowKey};
use crate::view::View as _;

/// The fields of an object, by name. The values of handlers in Rust are JSON.
pub type Fields = BTreeMap<String, Bytes>;

/// Maximum bytes of state in the object's row.
pub const FIELDS_HERE_BYTES_MAX: usize = 4 << 10;
/// The same for a state with many fields.
const SMALL_STATE_BYTES_MAX: usize = 512;
/// Maximum fields of a larger state in the object's row, because each change copies all of them.
const LARGER_STATE_FIELDS_MAX: usize = 32;

#[derive(Clone, PartialEq, Eq, Message)]
struct FieldsHere {
    /// In the order of their names.
    #[prost(message, repeated, tag = "1")]
    fields: Vec<FieldHere>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct FieldHere {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

impl FieldsHere {
    fn of(row: &ObjectRow) -> Result<Option<Self>, CodecError> {
        let Some(FieldsPlace::Here(bytes)) = &row.fields else { return Ok(None) };
        let decoded = Self::decode(bytes.clone()).map(Some);
        decoded.map_err(|error| CodecError::Malformed { what: "the state of an object", reason: error.to_string() })
    }

    fn place(&self, bytes_max: usize) -> Option<FieldsPlace> {
        let fits = fits_here(self.fields.len(), self.encoded_len(), bytes_max);
        fits.then(|| FieldsPlace::Here(self.encode_to_vec().into()))
    }
}

fn fits_here(fields: usize, bytes: usize, bytes_max: usize) -> bool {
    let has_many_fields = fields > LARGER_STATE_FIELDS_MAX;
    let limit = if has_many_fields { bytes_max.min(SMALL_STATE_BYTES_MAX) } else { bytes_max };
    bytes <= limit
}

impl FieldsPlace {
    /// Encodes `fields` for the object's row, or returns `None` if they are too large.
    #[must_use]
    pub fn here(fields: &Fields) -> Option<Self> {
        Self::here_within(fields, FIELDS_HERE_BYTES_MAX)
    }

    /// As [`FieldsPlace::here`], with `bytes_max` in place of [`FIELDS_HERE_BYTES_MAX`]. Old log entries have a lower
    /// limit.
    #[must_use]
    pub fn here_within(fields: &Fields, bytes_max: usize) -> Option<Self> {
        let of = |(name, value): (&String, &Bytes)| FieldHere { name: name.clone(), value: value.clone() };
        FieldsHere { fields: fields.iter().map(of).collect() }.place(bytes_max)
    }
}

impl ObjectRow {
    /// Returns the inline fields, or `None` if they may be in [`States`].
    ///
    /// # Errors
    /// [`ReadError`] when they do not decode.
    pub fn fields_here(&self) -> Result<Option<Fields>, ReadError> {
        Ok(FieldsHere::of(self)?.map(|here| here.fields.into_iter().map(|field| (field.name, field.value)).collect()))
    }

    /// Returns the inline fields with new values, and copies the others as bytes. Returns `None` unless all changed
    /// fields are inline before and after. `bytes_max` is that of [`FieldsPlace::here_within`].
    ///
    /// # Errors
    /// [`ReadError`] when they do not decode.
    pub fn overwritten_here(
        &self,
        changes: &[FieldChange],
        bytes_max: usize,
    ) -> Result<Option<FieldsPlace>, ReadError> {
        let Some(FieldsPlace::Here(inline)) = &self.fields else { return Ok(None) };
        let mut written = Vec::with_capacity(inline.len());
        let mut rest = &inline[..];
        let mut fields = 0;
        let mut applied = 0;
        while !rest.is_empty() {
            let start = rest;
            let (name, _) = take_field(&mut rest)?;
            fields += 1;
            let mut latest = None;
            for change in changes.iter().filter(|change| change.field.as_bytes() == name) {
                let Some(value) = &change.value else { return Ok(None) };
                latest = Some(FieldHere { name: change.field.clone(), value: value.clone() });
                applied += 1;
            }
            match latest {
                Some(field) => {
                    written.push(member_key(1));
                    field.encode_length_delimited(&mut written).expect("a vector grows");
                }
                None => written.extend_from_slice(&start[..start.len() - rest.len()]),
            }
        }
        let is_inline = applied == changes.len() && fits_here(fields, written.len(), bytes_max);
        Ok(is_inline.then(|| FieldsPlace::Here(written.into())))
    }

    #[must_use]
    pub fn collection_head(&self, id: CollectionId) -> Option<CollectionHead> {
        self.collections.iter().find(|collection| collection.id == id).map(|collection| collection.head)
    }

    /// Returns whether the object never had state, or was removed since.
    #[must_use]
    pub fn is_stateless(&self) -> bool {
        self.fields.is_none() && self.version() == StateVersion::default()
    }
}

/// Finds one field in the bytes of [`FieldsPlace::Here`]. Unlike [`ObjectRow::fields_here`], it allocates nothing.
///
/// # Errors
/// [`ReadError`] when the bytes do not decode.
pub fn inline_field(inline: &Bytes, name: &str) -> Result<Option<Bytes>, ReadError> {
    let mut fields = &inline[..];
    while !fields.is_empty() {
        let (found, value) = take_field(&mut fields)?;
        if found == name.as_bytes() {
            return Ok(Some(inline.slice_ref(value)));
        }
    }
    Ok(None)
}

/// Takes the name and the value of the first field from encoded [`FieldsHere`].
fn take_field<'a>(fields: &mut &'a [u8]) -> Result<(&'a [u8], &'a [u8]), ReadError> {
    let malformed = || ReadError("the state of an object does not decode".to_owned());
    let left = fields.len();
    let mut field = take_member(fields, 1).filter(|_| fields.len() < left).ok_or_else(malformed)?;
    let name = take_member(&mut field, 1).ok_or_else(malformed)?;
    Ok((name, take_member(&mut field, 2).ok_or_else(malformed)?))
}

/// Returns the byte that precedes a length-delimited member.
const fn member_key(tag: u8) -> u8 {
    const LENGTH_DELIMITED: u8 = 2;
    (tag << 3) | LENGTH_DELIMITED
}

/// Takes a length-delimited member from the start of a message. Protobuf omits empty members.
fn take_member<'a>(message: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let Some(rest) = message.strip_prefix(&[member_key(tag)]) else { return Some(&[]) };
    *message = rest;
    let len = prost::decode_length_delimiter(&mut *message).ok()?;
    message.split_off(..len)
}

/// Returns the bounds `[from, to)` of the object's rows in [`States`].
#[must_use]
pub fn fields_apart(object: &ObjectId) -> (RowKey, RowKey) {
    let mut prefix = KeyWriter::new(States::TAG);
    prefix.text(&object.service);
    prefix.text(&object.key);
    prefix.prefix_bounds()
}

/// Returns whether `object`, whose row is `row`, has any field between two commands.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn has_fields<V: RawView + ?Sized>(view: &V, object: &ObjectId, row: &ObjectRow) -> Result<bool, ReadError> {
    if let Some(fields) = row.fields_here()? {
        return Ok(!fields.is_empty());
    }
    if row.is_stateless() {
        return Ok(false);
    }
    let (from, to) = fields_apart(object);
    Ok(view.first_key(&from, &to)?.is_some())
}

/// Returns the fields of `object`, whose row is `row`, between two commands.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn fields<V: RawView + ?Sized>(view: &V, object: &ObjectId, row: &ObjectRow) -> Result<Fields, ReadError> {
    if let Some(fields) = row.fields_here()? {
        return Ok(fields);
    }
    let mut fields = Fields::new();
    if !row.is_stateless() {
        let (from, to) = fields_apart(object);
        view.scan_bytes::<States>(&from, &to, &mut |(_, field), stored| {
            fields.insert(field, stored.value);
            ControlFlow::Continue(())
        })?;
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    /// Lengths from 128 on take a second byte.
    fn value() -> impl Strategy<Value = Bytes> {
        prop_oneof![0..3_usize, 120..140_usize].prop_map(|length| vec![b'7'; length].into())
    }

    proptest! {
        /// Replicas of earlier releases decode and encode all fields, and must store the same bytes.
        #[test]
        fn any_overwrite_gives_the_bytes_of_a_full_write(
            mut fields in btree_map("[a-f]{0,2}", value(), 1..40),
            changes in vec(("[a-f]{0,2}", prop::option::weighted(0.9, value())), 0..4),
            bytes_max in 0..FIELDS_HERE_BYTES_MAX,
        ) {
            let encoded = fields.iter().map(|(name, value)| FieldHere { name: name.clone(), value: value.clone() });
            let inline = FieldsHere { fields: encoded.collect() }.encode_to_vec();
            let row = ObjectRow { fields: Some(FieldsPlace::Here(inline.into())), ..ObjectRow::default() };

            let only_overwrites = changes.iter().all(|(name, value)| fields.contains_key(name) && value.is_some());
            fields.extend(changes.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))));
            let expected = FieldsPlace::here_within(&fields, bytes_max).filter(|_| only_overwrites);

            let changes: Vec<_> = changes.into_iter().map(|(field, value)| FieldChange { field, value }).collect();
            prop_assert_eq!(row.overwritten_here(&changes, bytes_max).unwrap(), expected);
        }
    }

    #[test]
    fn overwritten_field_gives_the_bytes_of_a_full_write() {
        let place =
            |value: &'static str| FieldsPlace::here(&[("a".into(), "1".into()), ("b".into(), value.into())].into());
        let row = ObjectRow { fields: place("2"), ..ObjectRow::default() };
        let after = |field: &str, value| {
            row.overwritten_here(&[FieldChange { field: field.into(), value }], FIELDS_HERE_BYTES_MAX).unwrap()
        };
        assert_eq!(after("b", Some("30".into())), place("30"));
        assert_eq!(after("b", Some(vec![0; FIELDS_HERE_BYTES_MAX].into())), None);
        assert_eq!(after("b", None), None);
        assert_eq!(after("c", Some("3".into())), None);
    }
}
