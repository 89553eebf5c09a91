//! The summaries of all invocations of a partition, in memory.

use std::collections::BTreeMap;

use abide_api::Status;
use abide_model::id::InvocationId;
use abide_model::table::{Completions, Invocations, Table};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::Summary;

/// Estimated bytes per entry of [`SummaryIndex::places`].
const PLACE_BYTES: usize = 52;

/// A copy of the tables [`Invocations`] and [`Completions`] without payloads, at about 200 bytes per row.
#[derive(Debug, Default)]
pub struct SummaryIndex {
    /// Unordered, because every query reads all of them to count its matches.
    pub(super) summaries: Vec<Summary>,
    /// The position in `summaries`, by whether the invocation is completed and by its id.
    places: BTreeMap<(bool, [u8; InvocationId::LEN]), u32>,
    heap_bytes: usize,
}

impl SummaryIndex {
    /// Stores a row of either table, or removes it if `value` is `None`.
    ///
    /// # Errors
    /// [`ReadError`] when the row does not decode.
    pub fn set(&mut self, key: &[u8], value: Option<&Bytes>) -> Result<(), ReadError> {
        let is_completed = key.first() == Some(&Completions::TAG);
        let id = if is_completed { Completions::decode_key(key) } else { Invocations::decode_key(key) }?;
        let name = (is_completed, id.to_bytes());
        let old = match value {
            Some(value) => {
                let summary = Summary::of_row(key, value)?;
                let end = u32::try_from(self.len()).map_err(|_| ReadError("too many invocations".into()))?;
                self.heap_bytes += summary.heap_bytes();
                self.summaries.push(summary);
                self.places.insert(name, end)
            }
            None => self.places.remove(&name),
        };
        if let Some(place) = old {
            self.heap_bytes -= self.summaries.swap_remove(place as usize).heap_bytes();
            if let Some(moved) = self.summaries.get(place as usize) {
                self.places.insert((moved.status == Status::Completed, moved.id), place);
            }
        }
        Ok(())
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.summaries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.summaries.is_empty()
    }

    /// Returns the estimated memory in use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.heap_bytes + self.len() * (size_of::<Summary>() + PLACE_BYTES)
    }
}
