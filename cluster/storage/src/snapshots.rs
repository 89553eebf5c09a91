//! The open snapshots of the state store. Each keeps the memory of its own moment, however long it lives.
//!
//! A *version* of a tree is a list of its memtables and files. fjall drops its versions only from the oldest on. Its
//! snapshot therefore keeps every later memtable in memory, and every later file on disk.
//!
//! The store *detaches* a snapshot that outlives two memtables. It copies the snapshot's version into a private tree,
//! and closes fjall's snapshot. The version keeps its own files, and fjall merges and frees the later ones as usual.
//!
//! lsm-tree cannot read a version without a tree, so this module uses hidden parts of its API. Run the tests of `fjall_state`
//! when upgrading it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::{fs, io};

use fjall::{AbstractTree as _, Keyspace, SeqNo, Snapshot};
use lsm_tree::{AnyTree, MemtableId, SequenceNumberCounter};

use crate::reclaim::Reclaimer;
use crate::results::ResultKeyspace;

/// New memtables after which a snapshot is detached. That takes several syncs, so a short read must not reach this.
const ATTACHED_ROTATIONS_MAX: u8 = 2;
/// The folder in which a private tree is created, beside that of fjall. It exists only for a moment.
const SCRATCH_FOLDER: &str = "scratch";

/// The trees of both keyspaces.
#[derive(Clone, Copy)]
pub(crate) struct Trees<T> {
    pub(crate) main: T,
    pub(crate) results: Option<T>,
}

impl<'a> Trees<&'a AnyTree> {
    #[inline]
    pub(crate) fn of(main: &'a Keyspace, results: Option<&'a ResultKeyspace>) -> Self {
        Self { main: &main.tree, results: results.map(|results| &results.keyspace.tree) }
    }

    fn active_memtables(self) -> (MemtableId, Option<MemtableId>) {
        (self.main.active_memtable().id(), self.results.map(|results| results.active_memtable().id()))
    }
}

/// The trees as of one moment. All snapshots of that moment share them.
pub(crate) struct PinnedTrees {
    seqno: SeqNo,
    source: RwLock<VersionSource>,
}

struct VersionSource {
    trees: Trees<AnyTree>,
    /// Keeps the version in the store's own trees. `None` once the snapshot is detached.
    attachment: Option<Snapshot>,
}

impl PinnedTrees {
    /// Calls `read` with the trees and the moment. Writers may wait for `read`, so it should only look up or seek.
    pub(crate) fn read<T>(&self, read: impl FnOnce(Trees<&AnyTree>, SeqNo) -> T) -> T {
        let Trees { main, results } = &self.source().trees;
        read(Trees { main, results: results.as_ref() }, self.seqno)
    }

    fn is_attached(&self) -> bool {
        self.source().attachment.is_some()
    }

    fn source(&self) -> RwLockReadGuard<'_, VersionSource> {
        self.source.read().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct OpenSnapshots {
    scratch: PathBuf,
    /// Closed snapshots stay until the next [`OpenSnapshots::advance`].
    by_moment: Mutex<BTreeMap<SeqNo, OpenSnapshot>>,
    /// The active memtables at the last check. It is locked for the whole check.
    memtables: Mutex<(MemtableId, Option<MemtableId>)>,
}

struct OpenSnapshot {
    trees: Arc<PinnedTrees>,
    /// The checks that have found a new memtable.
    rotations: u8,
}

impl OpenSnapshot {
    fn is_closed(&self) -> bool {
        Arc::strong_count(&self.trees) == 1
    }
}

impl OpenSnapshots {
    pub(crate) fn new(engine: &Path) -> Self {
        let scratch = engine.with_file_name(SCRATCH_FOLDER);
        Self { scratch, by_moment: Mutex::default(), memtables: Mutex::default() }
    }

    pub(crate) fn open(&self, snapshot: Snapshot, live: Trees<&AnyTree>) -> Arc<PinnedTrees> {
        let seqno = snapshot.seqno();
        let mut by_moment = self.by_moment();
        let open = by_moment.entry(seqno).or_insert_with(|| {
            let trees = Trees { main: live.main.clone(), results: live.results.cloned() };
            let source = RwLock::new(VersionSource { trees, attachment: Some(snapshot) });
            OpenSnapshot { trees: Arc::new(PinnedTrees { seqno, source }), rotations: 0 }
        });
        Arc::clone(&open.trees)
    }

    /// Includes the detached snapshots, which fjall no longer knows.
    pub(crate) fn has_any_before(&self, seqno: SeqNo) -> bool {
        self.by_moment().range(..seqno).any(|(_, open)| !open.is_closed())
    }

    /// Releases the closed snapshots, and detaches the old ones. Call it with each write.
    pub(crate) fn advance(&self, live: Trees<&AnyTree>, reclaimer: &Reclaimer) {
        if self.by_moment().is_empty() {
            return;
        }
        // Another thread is doing the same.
        let Ok(mut memtables) = self.memtables.try_lock() else { return };
        let closed = Vec::from_iter(self.by_moment().extract_if(.., |_, open| open.is_closed()));
        if closed.iter().any(|(_, open)| !open.trees.is_attached()) {
            reclaimer.free(closed);
        }
        let active = live.active_memtables();
        if std::mem::replace(&mut *memtables, active) == active {
            return;
        }

        let mut old = Vec::new();
        for open in self.by_moment().values_mut() {
            open.rotations = open.rotations.saturating_add(1);
            if open.rotations >= ATTACHED_ROTATIONS_MAX && open.trees.is_attached() {
                old.push(Arc::clone(&open.trees));
            }
        }
        if !old.is_empty()
            && let Err(error) = self.detach(&old, live)
        {
            let path = self.scratch.display();
            tracing::warn!(%path, %error, "a long read keeps new writes in memory until this folder can be written");
        }
    }

    /// Moves attached snapshots, which are in the order of their moments, to one pair of private trees.
    fn detach(&self, snapshots: &[Arc<PinnedTrees>], live: Trees<&AnyTree>) -> lsm_tree::Result<()> {
        let copy_versions = |live: &AnyTree| {
            let private = self.empty_twin(live)?;
            for snapshot in snapshots {
                let version = live.get_version_history_lock().get_version_for_snapshot(snapshot.seqno);
                private.get_version_history_lock().append_version(version);
            }
            lsm_tree::Result::Ok(private)
        };
        let trees = Trees { main: copy_versions(live.main)?, results: live.results.map(copy_versions).transpose()? };

        for snapshot in snapshots {
            let detached = VersionSource { trees: trees.clone(), attachment: None };
            *snapshot.source.write().unwrap_or_else(PoisonError::into_inner) = detached;
        }
        Ok(())
    }

    /// Returns an empty tree that can read the versions of `live`. It must never be written to.
    fn empty_twin(&self, live: &AnyTree) -> lsm_tree::Result<AnyTree> {
        // A crash may have left the folder.
        if self.scratch.try_exists()? {
            fs::remove_dir_all(&self.scratch)?;
        }
        let counter = SequenceNumberCounter::default;
        let created = lsm_tree::Config::new(&self.scratch, counter(), counter()).open()?;
        fs::remove_dir_all(&self.scratch)?;

        let unsupported = || io::Error::from(io::ErrorKind::Unsupported);
        let AnyTree::Standard(mut empty) = created else { return Err(unsupported().into()) };
        let mut twin = live.clone();
        let index = match &mut twin {
            AnyTree::Standard(tree) => tree,
            AnyTree::Blob(tree) => &mut tree.index,
        };
        // The caches of blobs and of open files use the tree's id. Under another id, a deleted file would stay open.
        let inner = Arc::get_mut(&mut empty.0).ok_or_else(unsupported)?;
        inner.id = index.0.id;
        inner.config = Arc::clone(&index.0.config);
        *index = empty;
        Ok(twin)
    }

    fn by_moment(&self) -> MutexGuard<'_, BTreeMap<SeqNo, OpenSnapshot>> {
        self.by_moment.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
