//! Sorts the rows of a snapshot by their new partition, with a temporary file.
//!
//! The state store writes ascending keys to its tables only once. Keys that alternate between partitions give
//! overlapping tables, which its compactions rewrite many times.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use abide_model::id::PartitionId;
use abide_storage::{StateStore, StorageError, load_rows};
use bytes::{Buf as _, BufMut as _, Bytes};

/// Bytes of rows in memory after which they move to the file.
const BUFFERED_BYTES_SOFT_MAX: usize = 1 << 20;

/// Rows that wait for the store. Within one table of one partition, they keep their order.
pub(crate) struct RowSpool {
    folder: PathBuf,
    /// The file has no name, so it disappears even after a crash.
    file: Option<File>,
    /// By partition and tag, which is the order of the store.
    tables: BTreeMap<(PartitionId, u8), SpooledTable>,
    buffered_bytes: usize,
}

#[derive(Default)]
struct SpooledTable {
    chunks: Vec<SpooledChunk>,
    /// The rows after those of the chunks. Each key and value follows its length.
    buffer: Vec<u8>,
}

/// The place of a former buffer in the file.
struct SpooledChunk {
    offset: u64,
    bytes: usize,
}

impl RowSpool {
    pub(super) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), file: None, tables: BTreeMap::new(), buffered_bytes: 0 }
    }

    pub(super) fn push(&mut self, partition: PartitionId, key: &[u8], value: &[u8]) {
        let buffer = &mut self.tables.entry((partition, key[0])).or_default().buffer;
        for field in [key, value] {
            buffer.put_u32(u32::try_from(field.len()).expect("a snapshot limits the size of its rows"));
            buffer.extend_from_slice(field);
            self.buffered_bytes += size_of::<u32>() + field.len();
        }
    }

    pub(super) fn spill_if_full(&mut self) -> Result<(), StorageError> {
        if self.buffered_bytes < BUFFERED_BYTES_SOFT_MAX {
            return Ok(());
        }
        self.spill().map_err(|source| self.error("write a temporary file in", source))
    }

    /// Writes all rows to `generation` of their partitions.
    pub(super) fn load(self, store: &dyn StateStore, generation: u8) -> Result<(), StorageError> {
        self.drain(|partition, encoded| load_rows(store, partition.0, generation, decode(encoded)))
    }

    fn drain(
        mut self,
        mut write: impl FnMut(PartitionId, Bytes) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for ((partition, _), table) in std::mem::take(&mut self.tables) {
            for chunk in &table.chunks {
                let encoded = self.read(chunk).map_err(|source| self.error("read a temporary file in", source))?;
                write(partition, encoded)?;
            }
            if !table.buffer.is_empty() {
                write(partition, table.buffer.into())?;
            }
        }
        Ok(())
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile_in(&self.folder)?),
        };
        for table in self.tables.values_mut().filter(|table| !table.buffer.is_empty()) {
            table.chunks.push(SpooledChunk { offset: file.stream_position()?, bytes: table.buffer.len() });
            file.write_all(&std::mem::take(&mut table.buffer))?;
        }
        self.buffered_bytes = 0;
        Ok(())
    }

    fn read(&self, chunk: &SpooledChunk) -> io::Result<Bytes> {
        let mut file = self.file.as_ref().expect("the first spill creates the file");
        let mut encoded = vec![0; chunk.bytes];
        file.seek(SeekFrom::Start(chunk.offset))?;
        file.read_exact(&mut encoded)?;
        Ok(encoded.into())
    }

    fn error(&self, action: &'static str, source: io::Error) -> StorageError {
        StorageError::Io { action, path: self.folder.clone(), source }
    }
}

fn decode(mut encoded: Bytes) -> impl Iterator<Item = (Bytes, Bytes)> {
    let mut field = move || {
        let len = encoded.has_remaining().then(|| encoded.get_u32())?;
        Some(encoded.split_to(len as usize))
    };
    std::iter::from_fn(move || Some((field()?, field()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternating_rows_beyond_the_buffer_leave_in_the_order_of_the_store() {
        let folder = tempfile::tempdir().unwrap();
        let mut spool = RowSpool::new(folder.path());
        let mut pushed = Vec::new();
        for number in 0..3_000_u32 {
            let partition = PartitionId(number % 3);
            let tag = u8::from(number % 7 == 0);
            let key = Bytes::from([&[tag][..], &number.to_be_bytes()].concat());
            let value = Bytes::from(vec![key[4]; number as usize]);
            spool.push(partition, &key, &value);
            spool.spill_if_full().unwrap();
            assert!(spool.tables.values().map(|table| table.buffer.len()).sum::<usize>() < BUFFERED_BYTES_SOFT_MAX);
            pushed.push((partition, (key, value)));
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        let mut written = Vec::new();
        let drained = spool.drain(|partition, encoded| {
            written.extend(decode(encoded).map(|row| (partition, row)));
            Ok(())
        });
        drained.unwrap();
        pushed.sort();
        assert!(written == pushed);
    }

    #[test]
    fn spill_to_a_missing_folder_names_it() {
        let folder = tempfile::tempdir().unwrap();
        let mut spool = RowSpool::new(&folder.path().join("absent"));
        spool.push(PartitionId(0), b"key", &vec![0; BUFFERED_BYTES_SOFT_MAX]);
        assert!(spool.spill_if_full().unwrap_err().to_string().contains("absent"));
    }
}
