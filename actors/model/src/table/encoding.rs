//! Encodes the rows that every flow writes, with the same bytes as [`codec::encode`] and fewer allocations.

mod invocation;

use bytes::Bytes;
use prost::Message as _;

use super::{CountRow, JournalRow, ReadyRow};
use crate::codec::{self, VERSION};
use crate::wire::WireWriter;
pub(super) use invocation::invocation;

/// The protobuf key of a number with the tag 1.
const FIRST_NUMBER: u8 = 0x08;
/// The first number that needs a second byte as a varint.
const VARINT_BASE: u8 = 0x80;

/// The rows whose only field is a number of one byte, by that number.
static SMALL_NUMBERS: [[u8; 3]; VARINT_BASE as usize] = {
    let mut rows = [[VERSION, FIRST_NUMBER, 0]; VARINT_BASE as usize];
    let mut number = 0;
    while number < VARINT_BASE {
        rows[number as usize][2] = number;
        number += 1;
    }
    rows
};

/// prost clones a field of type `Bytes` to encode it, and the first clone allocates.
pub(super) fn journal_entry(row: &JournalRow) -> Bytes {
    let JournalRow { code, payload, appended_at, took_ms } = row;
    let mut out = WireWriter(Vec::with_capacity(1 + row.encoded_len()));
    out.0.push(VERSION);
    out.number(1, *code);
    out.bytes(2, payload);
    out.number(3, *appended_at);
    out.number(4, *took_ms);
    out.0.into()
}

pub(super) fn count(row @ CountRow { count }: &CountRow) -> Bytes {
    small_number(*count).unwrap_or_else(|| codec::encode(row))
}

pub(super) fn ready(row @ ReadyRow { term, lease }: &ReadyRow) -> Bytes {
    small_number(*term).filter(|_| lease.is_none()).unwrap_or_else(|| codec::encode(row))
}

fn small_number(number: u64) -> Option<Bytes> {
    let row = SMALL_NUMBERS.get(usize::try_from(number).ok()?)?;
    (number > 0).then(|| Bytes::from_static(row))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn number() -> impl Strategy<Value = u64> {
        prop_oneof![0..2_u64, 126..130_u64, any::<u64>()]
    }

    proptest! {
        #[test]
        fn rows_have_the_bytes_of_prost(code in number(), len in number(), at in number(), took in number()) {
            let payload = vec![7; len as usize % 20_000].into();
            let entry = JournalRow { code: code as u32, payload, appended_at: at, took_ms: took as u32 };
            prop_assert_eq!(journal_entry(&entry), codec::encode(&entry));
            prop_assert_eq!(count(&CountRow { count: at }), codec::encode(&CountRow { count: at }));
            prop_assert_eq!(ready(&ReadyRow { term: at, lease: None }), codec::encode(&ReadyRow { term: at, lease: None }));
        }
    }
}
