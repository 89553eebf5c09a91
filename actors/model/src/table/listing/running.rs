//! Reads the listing of a running invocation from its encoded row, field by field.
//!
//! Every flow is listed when it starts and unlisted when it ends. Each command in between checks whether the listing
//! changed. Decoding whole rows for that would cost more than the rest of the indexing.

use super::StatusKind;
use crate::codec;
use crate::id::InvocationId;
use crate::raw::{ReadError, RowKey};
use crate::table::key::KeyWriter;
use crate::table::{Listings, Table};
use crate::wire::{WireFields, WireValue};

/// Tags of fields in an [`crate::table::InvocationRow`], which are stored in the order of their tags.
mod row {
    pub(super) const TARGET: u32 = 1;
    pub(super) const FIRST_STATUS: u32 = 2;
    pub(super) const RUNNING: u32 = 4;
    pub(super) const LAST_STATUS: u32 = 7;
    pub(super) const CREATED_AT: u32 = 9;
}

/// Tags of fields in a [`crate::command::Target`].
mod target {
    pub(super) const SERVICE: u32 = 1;
    pub(super) const HANDLER: u32 = 2;
}

/// Returns whether an encoded row belongs to a running invocation.
pub(super) fn runs(stored: &[u8]) -> Result<bool, ReadError> {
    let mut fields = WireFields(codec::content("invocations", stored)?);
    while let Some((tag, _)) = fields.next()? {
        if tag >= row::FIRST_STATUS {
            return Ok(tag == row::RUNNING);
        }
    }
    Ok(false)
}

/// Returns the encoded target and the creation time of an encoded row.
pub(super) fn origin(stored: &[u8]) -> Result<(&[u8], u64), ReadError> {
    let mut fields = WireFields(codec::content("invocations", stored)?);
    let mut target: &[u8] = &[];
    while let Some(field) = fields.next()? {
        match field {
            (row::TARGET, WireValue::Bytes(bytes)) => target = bytes,
            (row::CREATED_AT, WireValue::Number(at)) => return Ok((target, at)),
            _ => {}
        }
    }
    Ok((target, 0))
}

/// Returns the encoded key of its listing, or `None` if it does not run.
pub(super) fn key(invocation: InvocationId, stored: &[u8]) -> Result<Option<RowKey>, ReadError> {
    let mut fields = WireFields(codec::content("invocations", stored)?);
    let mut described = WireFields(&[]);
    let mut runs = false;
    let mut created_at = 0;
    while let Some((tag, value)) = fields.next()? {
        match (tag, value) {
            (row::TARGET, WireValue::Bytes(bytes)) => described = WireFields(bytes),
            (row::RUNNING, _) => runs = true,
            (row::FIRST_STATUS..=row::LAST_STATUS, _) => return Ok(None),
            (row::CREATED_AT, WireValue::Number(at)) => created_at = at,
            _ => {}
        }
        if tag >= row::CREATED_AT {
            break;
        }
    }
    if !runs {
        return Ok(None);
    }
    let mut service: &[u8] = &[];
    let mut handler: &[u8] = &[];
    while let Some((tag, value)) = described.next()? {
        match (tag, value) {
            (target::SERVICE, WireValue::Bytes(name)) => service = name,
            (target::HANDLER, WireValue::Bytes(name)) => handler = name,
            _ => break,
        }
    }
    let mut key = KeyWriter::new(Listings::TAG);
    key.u8(StatusKind::Running as u8);
    key.stored_text(service);
    key.stored_text(handler);
    // Without a failure.
    key.u32(0);
    key.text("");
    key.u64(created_at);
    key.invocation(invocation);
    Ok(Some(key.finish()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::command::Target;
    use crate::id::PartitionKey;
    use crate::protocol::Failure;
    use crate::table::{Empty, InvocationRow, Invocations, Listing, Status};

    proptest! {
        /// The encoded row yields the same listing as the decoded row.
        #[test]
        fn running_key_matches_decoded_row(
            target in proptest::option::of(("[a-c\\x00]{0,3}", "[a-c]{0,3}", proptest::option::of("[a-c]{0,2}"))),
            status in 0..7_u64,
            created_at in 0..3_u64,
            attempt in 0..2_u32,
            failed: bool,
        ) {
            let id = InvocationId { partition_key: PartitionKey(1), unique: 2 };
            let target = target.map(|(service, handler, key)| Target { service, handler, key, ..Target::default() });
            let status = match status {
                0 => None,
                1 => Some(Status::Scheduled(created_at)),
                2 => Some(Status::Queued(Empty {})),
                3 => Some(Status::BackingOff(7)),
                4 => Some(Status::Paused(Empty {})),
                _ => Some(Status::Running(Empty {})),
            };
            let last_failure = failed.then(|| Failure::new(500, "no"));
            let is_running = matches!(status, Some(Status::Running(_)));
            let row = InvocationRow { target, status, created_at, attempt, last_failure, ..InvocationRow::default() };
            let listed = Listings::encode_key(&Listing::of(id, &row));
            let stored = Invocations::encode_value(&row);
            prop_assert_eq!(key(id, &stored).unwrap(), is_running.then(|| listed.clone()));
            prop_assert_eq!(runs(&stored).unwrap(), is_running);
            prop_assert_eq!(Listing::key_of_stored(id, &stored).unwrap(), listed);
        }

        #[test]
        fn malformed_row_does_not_panic(mut bytes: Vec<u8>) {
            let id = InvocationId { partition_key: PartitionKey(1), unique: 2 };
            bytes.insert(0, codec::VERSION);
            let bytes = Bytes::from(bytes);
            let _ = (runs(&bytes), origin(&bytes), key(id, &bytes));
        }
    }
}
