//! Divides the numbers in a parent's rows, so that their sums over the cluster stay the same.

use abide_model::codec;
use abide_model::erasure::{ErasedCounts, ErasureRow};
use abide_model::index::IndexDefinitionRow;
use abide_model::table::{CountRow, Erasures, IndexDefinitions, LetterBounds, LetterBoundsRow, Table};
use abide_model::view::{ReadError, RowKey};
use bytes::Bytes;

/// Counts the listings or index rows of one child. The rows of a group are neighbours, so one number is enough.
pub(super) struct GroupCounter {
    /// The encoded key of the count.
    group: RowKey,
    count: u64,
}

impl GroupCounter {
    pub(super) fn new(group: RowKey) -> Self {
        Self { group, count: 0 }
    }

    /// Counts a row. If it begins a group, returns the count of the previous one.
    pub(super) fn add(&mut self, group: RowKey) -> Option<(Bytes, Bytes)> {
        let ended = (group != self.group).then(|| std::mem::replace(self, Self::new(group)));
        self.count += 1;
        ended.map(Self::into_row)
    }

    pub(super) fn into_row(self) -> (Bytes, Bytes) {
        (Bytes::copy_from_slice(&self.group), codec::encode(&CountRow { count: self.count }))
    }
}

/// Returns a copy of a row without its totals of past events, which only the first child keeps.
pub(super) fn without_totals(tag: u8, value: &Bytes) -> Result<Bytes, ReadError> {
    Ok(match tag {
        LetterBounds::TAG => codec::encode(&LetterBoundsRow { dropped: 0, ..LetterBounds::decode_value(value)? }),
        Erasures::TAG => {
            codec::encode(&ErasureRow { removed: ErasedCounts::default(), held: 0, ..Erasures::decode_value(value)? })
        }
        IndexDefinitions::TAG => {
            codec::encode(&IndexDefinitionRow { backfilled: 0, ..IndexDefinitions::decode_value(value)? })
        }
        _ => value.clone(),
    })
}
