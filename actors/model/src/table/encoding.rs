//! Encodes the rows that every flow writes, with the same bytes as [`codec::encode`] and fewer allocations.

use bytes::Bytes;
use prost::Message as _;

use super::{CountRow, JournalRow, ReadyRow};
use crate::codec::{self, VERSION};

/// The keys of protobuf fields: the tag times eight, plus 2 for bytes.
const FIRST_NUMBER: u8 = 0x08;
const SECOND_BYTES: u8 = 0x12;
const THIRD_NUMBER: u8 = 0x18;
const FOURTH_NUMBER: u8 = 0x20;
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
    let mut bytes = Vec::with_capacity(1 + row.encoded_len());
    bytes.push(VERSION);
    put_number(&mut bytes, FIRST_NUMBER, (*code).into());
    put_number(&mut bytes, SECOND_BYTES, payload.len() as u64);
    bytes.extend_from_slice(payload);
    put_number(&mut bytes, THIRD_NUMBER, *appended_at);
    put_number(&mut bytes, FOURTH_NUMBER, (*took_ms).into());
    bytes.into()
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

/// Protobuf omits a field whose value or length is 0.
#[inline]
fn put_number(bytes: &mut Vec<u8>, key: u8, mut number: u64) {
    if number == 0 {
        return;
    }
    bytes.push(key);
    while number >= VARINT_BASE.into() {
        bytes.push(number as u8 | VARINT_BASE);
        number /= u64::from(VARINT_BASE);
    }
    bytes.push(number as u8);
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
