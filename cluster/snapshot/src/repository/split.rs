//! Splits the rows of a snapshot into parts, and skips the rows of the parts that are known to be unchanged.
//!
//! An old part is taken only where a new one would begin with its first key. Skipping therefore leaves no short parts
//! behind, and a later snapshot that reads all rows finds the same parts again.

use std::{collections::VecDeque, io};

use bytes::Bytes;

use crate::{Part, PartBuilder, PartDescriptor, PartSizes, SnapshotError, limits::PARTS_MAX};

pub(super) type Rows = Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + Send>;

/// Returns the rows from a key on, including that key.
pub(super) type RowSource = Box<dyn FnMut(Bytes) -> Rows + Send>;

/// A stored part that has exactly the current rows from its first key up to `until`.
pub(super) struct UnchangedPart {
    pub(super) descriptor: PartDescriptor,
    /// The first key of the part after it; `None` for the last part.
    pub(super) until: Option<Bytes>,
}

pub(super) enum SplitPart {
    Read(Part),
    Skipped(PartDescriptor),
}

/// Yields the parts in key order. Stops after the first error.
pub(super) struct PartSplitter {
    source: RowSource,
    rows: Rows,
    /// `None` after the last row or an error.
    builder: Option<PartBuilder>,
    /// The parts that begin after the rows so far, in key order.
    unchanged: VecDeque<UnchangedPart>,
    ready: VecDeque<SplitPart>,
    count: usize,
}

impl PartSplitter {
    pub(super) fn new(mut source: RowSource, sizes: PartSizes, unchanged: Vec<UnchangedPart>) -> Self {
        let rows = source(Bytes::new());
        let builder = Some(PartBuilder::with_sizes(sizes));
        Self { source, rows, builder, unchanged: unchanged.into(), ready: VecDeque::new(), count: 0 }
    }

    /// Reads rows until a part is ready, and stores the builder if rows may remain.
    fn fill(&mut self, mut builder: PartBuilder) -> Result<(), SnapshotError> {
        while self.ready.is_empty() {
            let Some(row) = self.rows.next() else {
                self.ready.extend(builder.finish()?.map(SplitPart::Read));
                return Ok(());
            };
            let (key, value) = row.map_err(|error| SnapshotError::Rows { reason: error.to_string() })?;
            match self.take_unchanged(&key) {
                Some(part) if builder.is_at_boundary() => {
                    self.ready.extend(builder.close()?.map(SplitPart::Read));
                    self.skip_from(part);
                }
                _ => self.ready.extend(builder.push(key, &value)?.map(SplitPart::Read)),
            }
        }
        self.builder = Some(builder);
        Ok(())
    }

    /// Removes and returns the next unchanged part, if it begins with `key`.
    fn take_unchanged(&mut self, key: &Bytes) -> Option<UnchangedPart> {
        let begins_here = self.unchanged.front()?.descriptor.first_key == *key;
        if begins_here { self.unchanged.pop_front() } else { None }
    }

    /// Takes `part` and the unchanged parts that adjoin it, and seeks to the row after them.
    fn skip_from(&mut self, mut part: UnchangedPart) {
        self.rows = loop {
            self.ready.push_back(SplitPart::Skipped(part.descriptor));
            let Some(until) = part.until else { break Box::new(std::iter::empty()) };
            match self.take_unchanged(&until) {
                Some(next) => part = next,
                None => break (self.source)(until),
            }
        };
    }

    fn next_part(&mut self) -> Result<Option<SplitPart>, SnapshotError> {
        if let Some(builder) = self.builder.take() {
            self.fill(builder)?;
        }
        let Some(part) = self.ready.pop_front() else { return Ok(None) };
        self.count += 1;
        if self.count > PARTS_MAX {
            self.builder = None;
            self.ready.clear();
            let found = self.count as u64;
            return Err(SnapshotError::LimitExceeded { what: "parts", found, max: PARTS_MAX as u64 });
        }
        Ok(Some(part))
    }
}

impl Iterator for PartSplitter {
    type Item = Result<SplitPart, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_part().transpose()
    }
}
