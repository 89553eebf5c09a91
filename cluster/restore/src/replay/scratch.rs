//! The temporary stores of replays. They hold decrypted and even erased data, so they must not outlive their process.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_storage::{FjallState, FjallStateSettings, StateStore, StorageError};
use tempfile::TempDir;

use crate::error;

const PREFIX: &str = "abide-replay-";
/// A running replay may add a file during the removal of its folder.
const REMOVAL_ATTEMPTS_MAX: usize = 10;

/// The folders of this process.
static FOLDERS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// A state store in a folder that only its owner can read, and that disappears with it.
pub(super) struct ScratchStore {
    pub(super) store: Arc<dyn StateStore>,
    _folder: ScratchFolder,
}

struct ScratchFolder {
    folder: TempDir,
    /// The system releases the lock when the process dies.
    _lock: File,
}

impl ScratchStore {
    pub(super) fn create(parent: &Path) -> Result<Self, StorageError> {
        let folder = ScratchFolder::create(parent).map_err(|source| error::temporary_file(parent, source))?;
        let store = Arc::new(FjallState::open(&folder.folder.path().join("state"), FjallStateSettings::default())?);
        Ok(Self { store, _folder: folder })
    }
}

impl ScratchFolder {
    fn create(parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                // The folder may belong to another user.
                let _ = remove_if_abandoned(&entry.path());
            }
        }
        let mut folders = folders();
        let permissions = fs::Permissions::from_mode(0o700);
        let folder = tempfile::Builder::new().prefix(PREFIX).permissions(permissions).tempdir_in(parent)?;
        let lock = File::open(folder.path())?;
        // On a file system without locks, no other process can take the lock either.
        let _ = lock.try_lock();
        folders.insert(folder.path().to_owned());
        Ok(Self { folder, _lock: lock })
    }
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        // The lock keeps an exit from interrupting the removal.
        let mut folders = folders();
        remove(self.folder.path());
        folders.remove(self.folder.path());
    }
}

fn folders() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    FOLDERS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn remove(folder: &Path) {
    let _ = (0..REMOVAL_ATTEMPTS_MAX).any(|_| fs::remove_dir_all(folder).is_ok());
}

/// Removes the folder of a killed process. An empty one stays, because its owner may be about to lock it.
fn remove_if_abandoned(folder: &Path) -> io::Result<()> {
    if fs::read_dir(folder)?.next().is_some() && File::open(folder)?.try_lock().is_ok() {
        fs::remove_dir_all(folder)?;
    }
    Ok(())
}

/// Removes the folders of all replays, and then calls `exit`, which should end the process. No replay starts meanwhile.
pub fn remove_scratch_folders<T>(exit: impl FnOnce() -> T) -> T {
    let folders = folders();
    folders.iter().for_each(|folder| remove(folder));
    exit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_folder_removes_only_those_of_dead_replays() {
        let parent = tempfile::tempdir().unwrap();
        let running = ScratchFolder::create(parent.path()).unwrap();
        let folders =
            [parent.path().join("abide-replay-dead"), parent.path().join("other"), running.folder.path().into()];
        for folder in &folders {
            fs::create_dir_all(folder.join("state")).unwrap();
        }
        drop(ScratchFolder::create(parent.path()).unwrap());
        assert_eq!(folders.map(|folder| folder.exists()), [false, true, true]);
    }
}
