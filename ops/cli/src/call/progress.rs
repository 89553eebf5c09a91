//! The progress file of an import: a header, and then one record for each line of the input.
//!
//! Idempotency keys expire, so only this file shows for good that a line ran. It holds no data of the lines.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use abide_model::batch::may_expire;

use crate::error::CliError;

/// Bytes of the header and of each record. It divides the size of a sector, so a crash tears no record.
const RECORD_BYTES: usize = 32;
/// The header has this mark, the cluster, and the id of the import.
const MARK: [u8; 8] = *b"abide-p1";
/// The first field of a record has the state in these low bits. The others hold the retention in seconds plus one, or 0.
const STATE_BITS: u32 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LineState {
    /// The line was not sent, or it was refused.
    #[default]
    Open = 0,
    /// The line may have run.
    Sent = 1,
    Succeeded = 2,
    Failed = 3,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LineRecord {
    pub(super) state: LineState,
    /// Counts the deliberate repeats of the line, each of which needs a new idempotency key.
    pub(super) round: u32,
    /// The time of the first attempt that may have run, in ms since 1970.
    pub(super) sent_at: u64,
    /// The handler's retention at that time, if the node has reported it. The file keeps whole seconds.
    pub(super) retention_ms: Option<u64>,
    pub(super) fingerprint: u128,
}

impl LineRecord {
    /// Returns the age to state in a retry at `now`, in ms. The node compares it with today's retention, so a line that
    /// has outlived its own retention is stated as older than any.
    pub(super) fn retry_age_ms(&self, now: u64) -> Option<u64> {
        let age_ms = now.abs_diff(self.sent_at);
        let has_expired = self.retention_ms.is_some_and(|retention_ms| may_expire(age_ms, retention_ms));
        (self.state == LineState::Sent).then_some(if has_expired { u64::MAX } else { age_ms })
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        let retention_ms = self.retention_ms.filter(|_| self.state == LineState::Sent);
        let retention = retention_ms.map_or(0, |ms| u32::try_from(ms / 1_000 + 1).unwrap_or(u32::MAX));
        let retention = retention.min(u32::MAX >> STATE_BITS);
        bytes.extend(((retention << STATE_BITS) | self.state as u32).to_le_bytes());
        bytes.extend(self.round.to_le_bytes());
        bytes.extend(self.sent_at.to_le_bytes());
        bytes.extend(self.fingerprint.to_le_bytes());
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let states = [LineState::Open, LineState::Sent, LineState::Succeeded, LineState::Failed];
        let packed = u32::from_le_bytes(take(&mut bytes));
        let state = states[packed as usize % states.len()];
        let retention = packed >> STATE_BITS;
        // Only a line in flight has a retention.
        if retention > 0 && state != LineState::Sent {
            return None;
        }
        Some(Self {
            state,
            retention_ms: retention.checked_sub(1).map(|seconds| u64::from(seconds) * 1_000),
            round: u32::from_le_bytes(take(&mut bytes)),
            sent_at: u64::from_le_bytes(take(&mut bytes)),
            fingerprint: u128::from_le_bytes(take(&mut bytes)),
        })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (field, rest) = bytes.split_first_chunk().expect("the fields fit in a record");
    *bytes = rest;
    *field
}

pub(super) struct ProgressFile {
    file: File,
    pub(super) path: PathBuf,
    /// Distinguishes the idempotency keys of this import from those of another one with equal lines.
    pub(super) import_id: u128,
    /// Identifies the cluster on which the import began. A restore changes it.
    pub(super) cluster: u64,
    /// The last line that an earlier run has recorded.
    pub(super) recorded_lines: u64,
}

impl ProgressFile {
    pub(super) fn has_records(path: &Path) -> bool {
        path.metadata().is_ok_and(|metadata| metadata.len() > offset(1))
    }

    /// Opens or creates the file, and locks it.
    pub(super) fn open(path: &Path, cluster: u64) -> Result<Self, CliError> {
        Self::try_open(path, cluster).map_err(|error| unusable(path, error))
    }

    fn try_open(path: &Path, cluster: u64) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another `abide call` is using it"),
            TryLockError::Error(error) => error,
        })?;
        if file.metadata()?.len() == 0 {
            let mut import_id = [0; 16];
            getrandom::fill(&mut import_id).map_err(|error| io::Error::other(error.to_string()))?;
            file.write_all_at(&[&MARK[..], &cluster.to_le_bytes(), &import_id].concat(), 0)?;
            file.sync_all()?;
            if let Some(folder) = path.canonicalize()?.parent() {
                File::open(folder)?.sync_all()?;
            }
        }
        let length = file.metadata()?.len();
        let mut header = [0; RECORD_BYTES];
        if length.is_multiple_of(RECORD_BYTES as u64) {
            file.read_exact_at(&mut header, 0)?;
        }
        let mut header =
            header.strip_prefix(&MARK).ok_or_else(|| io::Error::other("it is damaged, or another kind of file"))?;
        Ok(Self {
            file,
            path: path.to_owned(),
            cluster: u64::from_le_bytes(take(&mut header)),
            import_id: u128::from_le_bytes(take(&mut header)),
            recorded_lines: length / RECORD_BYTES as u64 - 1,
        })
    }

    /// Returns the record that earlier runs have left for a line.
    pub(super) fn read(&self, line: u64) -> Result<LineRecord, CliError> {
        if line > self.recorded_lines {
            return Ok(LineRecord::default());
        }
        let mut bytes = [0; RECORD_BYTES];
        self.file.read_exact_at(&mut bytes, offset(line)).map_err(|error| unusable(&self.path, error))?;
        LineRecord::decode(&bytes).ok_or_else(|| unusable(&self.path, format!("its record of line {line} is damaged")))
    }

    /// Stores records under their line numbers, and syncs them.
    pub(super) fn write(&self, records: impl Iterator<Item = (u64, LineRecord)>) -> Result<(), CliError> {
        let records: Vec<_> = records.collect();
        for adjacent in records.chunk_by(|(line, _), (next, _)| line + 1 == *next) {
            let (first_line, _) = adjacent[0];
            let mut bytes = Vec::with_capacity(adjacent.len() * RECORD_BYTES);
            for (_, record) in adjacent {
                record.encode(&mut bytes);
            }
            self.file.write_all_at(&bytes, offset(first_line)).map_err(|error| unusable(&self.path, error))?;
        }
        self.file.sync_data().map_err(|error| unusable(&self.path, error))
    }
}

fn offset(line: u64) -> u64 {
    line * RECORD_BYTES as u64
}

fn unusable(path: &Path, reason: impl std::fmt::Display) -> CliError {
    CliError::Local(format!("cannot use the progress file `{}` (--progress): {reason}", path.display()))
}
