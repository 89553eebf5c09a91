//! Lets the state store accept keys and bounds of any length. fjall panics on those above [`HEAD_BYTES`].
//!
//! A *long key* has at least that many bytes. It splits into a head of that length and a tail. Keys with the same head
//! are adjacent in key order, so they share one fjall row under their head: a [`KeyGroup`].
//!
//! The store cannot refuse such a write, because its command has committed and every replica would exit again after
//! each restart. The limits of the model keep all written keys far shorter, so a write to a group need not be fast.

use std::{collections::BTreeMap, io, ops::Bound};

use bytes::Bytes;
use prost::Message;

/// The length of the longest key that fjall accepts, in bytes.
const HEAD_BYTES: usize = u16::MAX as usize;

/// The first byte of a group. Other values begin with their version.
const GROUP_MARK: u8 = 0xFF;

/// Returns the head and the tail of a long key, or `None` for another key.
#[inline]
pub(crate) fn split(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.split_at_checked(HEAD_BYTES)
}

/// Returns the range of the fjall rows that hold the keys in `from..to`. The groups at its ends may have other keys too.
pub(crate) fn row_range<'a>(from: &'a [u8], to: &'a [u8]) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    let start = match split(from) {
        Some((head, _)) => Bound::Included(head),
        None => Bound::Included(from),
    };
    let end = match split(to) {
        Some((head, _)) => Bound::Included(head),
        None => Bound::Excluded(to),
    };
    (start, end)
}

/// The values of all long keys with the same head, by tail.
#[derive(Default)]
pub(crate) struct KeyGroup(BTreeMap<Bytes, Bytes>);

#[derive(Message)]
struct GroupRow {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    tails: Vec<Bytes>,
    /// The value of each tail.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    values: Vec<Bytes>,
}

impl KeyGroup {
    /// Decodes the row under a head.
    pub(crate) fn decode(row: Bytes) -> io::Result<Self> {
        // Earlier releases stored a key without a tail like a short one.
        if row.first() != Some(&GROUP_MARK) {
            return Ok(Self(BTreeMap::from([(Bytes::new(), row)])));
        }
        let GroupRow { tails, values } = GroupRow::decode(row.slice(1..))?;
        Ok(Self(tails.into_iter().zip(values).collect()))
    }

    /// Returns the row of this group, or `None` if it is empty.
    pub(crate) fn encode(self) -> Option<Bytes> {
        if self.0.is_empty() {
            return None;
        }
        let (tails, values) = self.0.into_iter().unzip();
        let message = GroupRow { tails, values }.encode_to_vec();
        Some([&[GROUP_MARK], message.as_slice()].concat().into())
    }

    pub(crate) fn get(&self, tail: &[u8]) -> Option<Bytes> {
        self.0.get(tail).cloned()
    }

    /// Sets the value of `tail`, or removes it.
    pub(crate) fn set(&mut self, tail: &[u8], value: Option<Bytes>) {
        match value {
            Some(value) => self.0.insert(Bytes::copy_from_slice(tail), value),
            None => self.0.remove(tail),
        };
    }

    /// Returns the whole keys in `from..to` with their values, in ascending order.
    pub(crate) fn select(self, head: &[u8], from: &[u8], to: &[u8]) -> Vec<(Vec<u8>, Bytes)> {
        let mut rows = Vec::new();
        for (tail, value) in self.0 {
            let key = [head, &tail].concat();
            if (from..to).contains(&key.as_slice()) {
                rows.push((key, value));
            }
        }
        rows
    }
}
