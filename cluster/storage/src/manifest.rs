//! `MANIFEST`: the last known range of the log's journal files.
//!
//! fjall silently starts empty if its journals are missing, so the log records them. It does so on creation, open and
//! close, and after a commit that detects a change. Rotation adds the highest number, and eviction removes the lowest
//! ones.

use std::{fs, path::Path};

use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};

use crate::{StorageError, files};

const NAME: &str = "MANIFEST";
const FORMAT: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JournalManifest {
    format: u8,
    /// False until the log is completely created. Nothing was acknowledged before.
    pub(crate) ready: bool,
    pub(crate) lowest: u64,
    /// Highest journal number: the file that was being written.
    pub(crate) highest: u64,
}

impl JournalManifest {
    pub(crate) fn creating() -> Self {
        Self { format: FORMAT, ready: false, lowest: 0, highest: 0 }
    }

    /// Returns the manifest for the highest gapless run of the sorted `journals`. Journals below a gap were deleted and
    /// reappeared after a power cut.
    pub(crate) fn of(journals: &[u64]) -> Option<Self> {
        let highest = *journals.last()?;
        let pairs = journals.windows(2).rev();
        let lowest = pairs.take_while(|pair| pair[1] == pair[0] + 1).last().map_or(highest, |pair| pair[0]);
        Some(Self::ready(lowest, highest))
    }

    pub(crate) fn ready(lowest: u64, highest: u64) -> Self {
        Self { format: FORMAT, ready: true, lowest, highest }
    }

    /// Returns whether fjall has added or deleted a journal.
    ///
    /// This checks the files, because fjall's own count blocks while it deletes a journal, which can take 100 ms.
    pub(crate) fn is_outdated(&self, engine: &Path) -> bool {
        // `Path::exists` would read the journal's timestamps. Linux then updates them at the next write, which can add
        // a write of the inode to every sync.
        let exists = |id: u64| access(engine.join(format!("{id}.jnl")), Access::EXISTS).is_ok();
        exists(self.highest + 1) || !exists(self.lowest)
    }

    pub(crate) fn read(root: &Path) -> Result<Option<Self>, StorageError> {
        let path = root.join(NAME);
        let Some(content) = files::read_optional(&path).map_err(|error| StorageError::io("read", &path, error))? else {
            return Ok(None);
        };
        let format = serde_json::from_slice::<ManifestFormat>(&content).map(|found| found.format);
        if let Ok(found) = format
            && found > FORMAT
        {
            return Err(StorageError::UnknownFormat { row: NAME, found, known: FORMAT });
        }
        serde_json::from_slice(&content)
            .map(Some)
            .map_err(|error| StorageError::GuardDamaged { path, reason: error.to_string() })
    }

    pub(crate) fn write(&self, root: &Path) -> Result<(), StorageError> {
        let path = root.join(NAME);
        let content = serde_json::to_vec(self).expect("numbers are valid JSON");
        files::write_atomic(&path, &content).map_err(|error| StorageError::io("write", &path, error))
    }

    pub(crate) fn missing(root: &Path) -> StorageError {
        StorageError::GuardDamaged { path: root.join(NAME), reason: "it is missing although there is a log".into() }
    }
}

#[derive(Deserialize)]
struct ManifestFormat {
    format: u8,
}

/// Numbers of the journal files of an engine, in order.
pub(crate) fn journals(engine: &Path) -> Result<Vec<u64>, StorageError> {
    let io = |error| StorageError::io("list", engine, error);
    let mut ids = Vec::new();
    for file in fs::read_dir(engine).map_err(io)? {
        let path = file.map_err(io)?.path();
        if path.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case("jnl")) {
            continue;
        }
        let id = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".jnl")?.parse().ok());
        ids.push(id.ok_or_else(|| StorageError::JournalMissing {
            path: engine.to_path_buf(),
            reason: format!("`{}` is not a valid journal name", path.display()),
        })?);
    }
    ids.sort_unstable();
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_encoding_is_stable() {
        let dir = tempfile::tempdir().unwrap();
        JournalManifest::ready(2, 3).write(dir.path()).unwrap();
        let content = fs::read_to_string(dir.path().join(NAME)).unwrap();
        assert_eq!(content, r#"{"format":1,"ready":true,"lowest":2,"highest":3}"#);
        assert_eq!(JournalManifest::read(dir.path()).unwrap(), Some(JournalManifest::ready(2, 3)));
    }

    #[test]
    fn manifest_reappeared_journal_is_excluded() {
        let cases: [(&[u64], Option<JournalManifest>); 4] = [
            (&[], None),
            (&[4], Some(JournalManifest::ready(4, 4))),
            (&[2, 3, 4], Some(JournalManifest::ready(2, 4))),
            (&[0, 1, 3, 4], Some(JournalManifest::ready(3, 4))),
        ];
        for (journals, manifest) in cases {
            assert_eq!(JournalManifest::of(journals), manifest, "{journals:?}");
        }
    }

    #[test]
    fn manifest_after_rotation_or_eviction_is_outdated() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["2.jnl", "3.jnl"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        assert!(!JournalManifest::ready(2, 3).is_outdated(dir.path()));
        assert!(JournalManifest::ready(2, 2).is_outdated(dir.path()));
        assert!(JournalManifest::ready(1, 3).is_outdated(dir.path()));
        // Compactions can replace several journals between two commits.
        assert!(JournalManifest::ready(0, 0).is_outdated(dir.path()));
    }

    #[test]
    fn manifest_unknown_version_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(NAME), r#"{"format":2,"other":true}"#).unwrap();
        assert_eq!(JournalManifest::read(dir.path()).unwrap_err().code(), "ST008");
        fs::write(dir.path().join(NAME), "").unwrap();
        assert_eq!(JournalManifest::read(dir.path()).unwrap_err().code(), "ST006");
    }
}
