//! Finds the values of unique fields that several objects have.

use std::ops::ControlFlow;

use abide_model::index::IndexId;
use abide_model::index::claim::UniqueValue;
use abide_model::table::key::KeyWriter;
use abide_model::table::{Claims, Duplicates, Table};
use abide_model::view::{RawView, ReadError};

use crate::{Budget, visit};

/// Values of one index that are counted in a partition.
const COUNTED_MAX: usize = 200;
/// Values of one index whose keys are named.
const EXAMPLES_MAX: usize = 3;
/// Keys that are named for one value.
const KEYS_MAX: usize = 5;

/// The shared values of one index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedValues {
    pub count: u64,
    /// Whether `count` is only a lower bound.
    pub is_cut: bool,
    /// The first keys of each of the first values.
    pub examples: Vec<Vec<String>>,
}

impl SharedValues {
    /// Adds the values of another partition.
    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.is_cut |= other.is_cut;
        self.examples.extend(other.examples);
        self.examples.truncate(EXAMPLES_MAX);
    }
}

/// Returns the shared values of each index that has some in this partition.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn shared_values(view: &dyn RawView) -> Result<Vec<(IndexId, SharedValues)>, ReadError> {
    let (mut from, end) = Duplicates::whole();
    let mut found = Vec::new();
    while let Some(first) =
        visit::<Duplicates>(view, &from, &end, &mut Budget::default(), |_, _| Ok(ControlFlow::Break(())))?
    {
        let index = IndexId(Duplicates::decode_key(&first)?.index);
        let mut prefix = KeyWriter::new(Duplicates::TAG);
        prefix.u64(index.0);
        let (_, index_end) = prefix.prefix_bounds();
        found.push((index, count_values(view, &first, &index_end)?));
        from = index_end;
    }
    Ok(found)
}

fn count_values(view: &dyn RawView, from: &[u8], to: &[u8]) -> Result<SharedValues, ReadError> {
    let mut shared = SharedValues::default();
    let mut budget = Budget { rows: COUNTED_MAX, ..Budget::default() };
    let last = visit::<Duplicates>(view, from, to, &mut budget, |value, _| {
        shared.count += 1;
        if shared.examples.len() < EXAMPLES_MAX {
            shared.examples.push(holders(view, value)?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(SharedValues { is_cut: last.is_some(), ..shared })
}

fn holders(view: &dyn RawView, value: UniqueValue) -> Result<Vec<String>, ReadError> {
    let (from, to) = value.bounds();
    let mut keys = Vec::new();
    visit::<Claims>(view, &from, &to, &mut Budget { rows: KEYS_MAX, ..Budget::default() }, |(_, key), _| {
        keys.push(key);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(keys)
}
