//! The temporary stores of replays. They hold decrypted and even erased data, so they must not outlive their process.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};

use abide_storage::{FjallState, FjallStateSettings, StateSnapshot, StateStore, StateWrite, StorageError};
use bytes::Bytes;
use tempfile::TempDir;

use crate::error;

const PREFIX: &str = "abide-replay-";
/// The threads of a store may add a file during the removal of its folder.
const REMOVAL_ATTEMPTS_MAX: usize = 10;

/// The folders of this process.
static FOLDERS: RwLock<BTreeSet<PathBuf>> = RwLock::new(BTreeSet::new());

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

/// A store that an exit can remove while a replay uses it.
struct RemovableState(FjallState);

impl ScratchStore {
    pub(super) fn create(parent: &Path) -> Result<Self, StorageError> {
        let folder = ScratchFolder::create(parent).map_err(|source| error::temporary_file(parent, source))?;
        let path = folder.folder.path().join("state");
        let state = unless_exiting(|| FjallState::open(&path, FjallStateSettings::default()))?;
        Ok(Self { store: Arc::new(RemovableState(state)), _folder: folder })
    }
}

impl StateStore for RemovableState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.0.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.0.scan(from, to, visit)
    }

    fn scan_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.0.scan_keys(from, to, visit)
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.0.snapshot()
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        unless_exiting(|| self.0.write(batch))
    }

    fn sync(&self) -> Result<(), StorageError> {
        unless_exiting(|| self.0.sync())
    }

    fn set_level(&self, level: u32) {
        self.0.set_level(level);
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

fn folders() -> RwLockWriteGuard<'static, BTreeSet<PathBuf>> {
    FOLDERS.write().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a `change` of a store, or blocks if the process is exiting. A store creates its subfolders with all of their
/// parents, so it would bring back a folder that the exit has just removed.
fn unless_exiting<T>(change: impl FnOnce() -> T) -> T {
    let _folders = FOLDERS.read().unwrap_or_else(PoisonError::into_inner);
    change()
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

/// Removes the folders of all replays, and then calls `exit`, which should end the process. No replay starts or
/// writes meanwhile.
pub fn remove_scratch_folders<T>(exit: impl FnOnce() -> T) -> T {
    let folders = folders();
    folders.iter().for_each(|folder| remove(folder));
    exit()
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};
    use std::thread;
    use std::time::Duration;

    use abide_model::table::{Results, Table as _};

    use super::*;

    /// Separates the tests, because an exit removes all folders of the process.
    static PROCESS: Mutex<()> = Mutex::new(());
    /// The time that an exit leaves to a write, which must not use it.
    const EXIT_DELAY: Duration = Duration::from_millis(500);

    #[test]
    fn write_during_an_exit_does_not_recreate_the_folder() {
        let _process = PROCESS.lock();
        let parent = tempfile::tempdir().unwrap();
        let scratch = ScratchStore::create(parent.path()).unwrap();
        // The first result makes the store create a folder, with all of its parents.
        let result = (Box::from([0, 0, Results::TAG, 1]), Some("result".into()));
        let (written, write_ended) = mpsc::channel();

        let folder_count = thread::scope(|scope| {
            remove_scratch_folders(|| {
                scope.spawn(|| written.send(scratch.store.write(vec![result])));
                let _ = write_ended.recv_timeout(EXIT_DELAY);
                parent.path().read_dir().unwrap().count()
            })
        });
        assert_eq!(folder_count, 0);
    }

    #[test]
    fn new_folder_removes_only_those_of_dead_replays() {
        let _process = PROCESS.lock();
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
