//! Lets an outside system distinguish a data directory from its copies.
//!
//! Each process adds a random *token* to the directory, and the outside system stores the latest one. A copy of the
//! files discards the inherited tokens. A clone of the whole disk keeps them, but lacks those of later processes.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use crate::{DataDir, files};

const FILE: &str = "LINEAGE";
/// Earlier tokens that are kept. The outside system may miss this many starts in a row.
const EARLIER_TOKENS_MAX: usize = 4_096;

/// The processes that have used a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderLineage {
    /// The id of the directory, which its copies share.
    pub folder: String,
    /// The token of this process.
    pub token: i64,
    /// Newest first.
    pub earlier_tokens: Vec<i64>,
}

#[derive(Serialize, Deserialize)]
struct LineageFile {
    fingerprint: u128,
    tokens: Vec<i64>,
}

impl FolderLineage {
    /// Durably adds `token` to the directory at `path`. The caller must hold its [`DataDir`].
    pub fn extend(path: &Path, token: i64) -> io::Result<Self> {
        let identity = DataDir::peek_identity(path).map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?;
        let fingerprint = fingerprint(path)?;
        let file = path.join(FILE);
        // A damaged file counts as a copy, which the outside system then reports.
        let stored = files::read_optional(&file)?.and_then(|json| serde_json::from_slice::<LineageFile>(&json).ok());
        let own = stored.filter(|stored| stored.fingerprint == fingerprint);
        let earlier_tokens = own.into_iter().flat_map(|own| own.tokens).take(EARLIER_TOKENS_MAX).collect();
        let lineage = Self { folder: identity.store_uuid, token, earlier_tokens };
        files::write_atomic(&file, &serde_json::to_vec(&LineageFile { fingerprint, tokens: lineage.tokens() })?)?;
        Ok(lineage)
    }

    #[must_use]
    pub fn tokens(&self) -> Vec<i64> {
        [&[self.token], &self.earlier_tokens[..]].concat()
    }
}

/// Returns a value that survives a rename and a new mount, but not a copy. The lock file is never replaced.
fn fingerprint(path: &Path) -> io::Result<u128> {
    let lock = fs::metadata(path.join("LOCK"))?;
    // Inode numbers are the second choice, because file systems reuse them, and some change them at each mount.
    let birth = lock.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(birth.filter(|birth| !birth.is_zero()).map_or(lock.ino().into(), |birth| birth.as_nanos()))
}
