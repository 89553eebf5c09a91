//! The fjall setup that both stores share: directory, options and errors.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
};

use fjall::{CompressionType, Keyspace, KeyspaceCreateOptions, compaction::filter::Factory, config::CompressionPolicy};

use crate::{
    StorageError,
    compaction::Relocation,
    files, large_rows,
    reclaim::Reclaimer,
    results::ResultKeyspace,
    snapshots::{OpenSnapshots, Trees},
    tuning,
};

/// The lowest journal size limit that fjall accepts.
const JOURNAL_BYTES_MIN: u64 = 64 << 20;

/// Flush and compaction threads per store.
///
/// fjall's first worker never compacts, so a flush never waits. That worker puts requests to compact back into the
/// queue in a busy loop until another one is free. With two workers, it would occupy a processor for the length of
/// every compaction. It still does during a merge of all tables, which blocks every other worker.
pub(crate) const WORKERS: usize = 3;

/// File descriptors that the log store caches for its tables. It reads them rarely.
pub(crate) const LOG_CACHED_FILES: usize = 48;

/// File descriptors that the state store caches for the tables and blob files of both keyspaces.
pub(crate) const STATE_CACHED_FILES: usize = 192;

/// File descriptors to reserve for both stores: their caches, plus an allowance for journals, locks and compactions.
///
/// One `EMFILE` in a fjall worker makes every later write fail, so connections must not use these.
pub const OPEN_FILES_MAX: usize = LOG_CACHED_FILES + STATE_CACHED_FILES + 80;

/// The options that differ between the stores.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DatabaseOptions {
    pub(crate) memtable_bytes: u64,
    pub(crate) journal_bytes_max: u64,
    pub(crate) cache_bytes: u64,
    pub(crate) cached_files: usize,
    pub(crate) workers: usize,
    /// Applies the options of [`tuning`], for lookups and writes in random order.
    pub(crate) tuned: bool,
}

/// An open database with its keyspaces.
///
/// Fields drop in order, so the directory lock is released last.
pub(crate) struct Database {
    pub(crate) snapshots: Arc<OpenSnapshots>,
    pub(crate) keyspace: Keyspace,
    /// Set once a state store has its second keyspace.
    pub(crate) results: Arc<OnceLock<ResultKeyspace>>,
    pub(crate) db: fjall::Database,
    /// Held from a write of the log or of a compaction until its sync, because the log must never have two unsynced
    /// batches.
    pub(crate) sync_turn: Arc<Mutex<()>>,
    /// Whether large rows may be stored compressed. Never set for the log.
    pub(crate) compresses: Arc<AtomicBool>,
    pub(crate) reclaimer: Arc<Reclaimer>,
    pub(crate) store_dir: StoreDir,
}

impl Database {
    /// Opens the database, or creates it if its directory is missing.
    pub(crate) fn open(store_dir: StoreDir, options: DatabaseOptions) -> Result<Self, StorageError> {
        let engine = store_dir.dir.clone();
        let filters = move |name: &str| Some(Arc::new(Relocation::new(&engine, name)) as Arc<dyn Factory>);
        let db = fjall::Database::builder(&store_dir.dir)
            // Recovery of compressed journals depends on bit-identical output of the compressor.
            .journal_compression(CompressionType::None)
            .manual_journal_persist(true)
            .worker_threads(options.workers.max(1))
            .max_journaling_size(options.journal_bytes_max.max(JOURNAL_BYTES_MIN))
            .cache_size(options.cache_bytes)
            .max_cached_files(Some(options.cached_files))
            .with_compaction_filter_factories(Arc::new(filters))
            .open()
            .map_err(|error| store_dir.error("open", error))?;
        if db.keyspace_count() > 0 && !db.keyspace_exists(store_dir.store) {
            let reason = "only the keyspace of the results is left".into();
            return Err(StorageError::GuardDamaged { path: store_dir.dir.join("keyspaces"), reason });
        }
        let keyspace = db
            .keyspace(store_dir.store, || {
                let create = large_rows::separation(keyspace_options(options.memtable_bytes));
                if options.tuned { tuning::tuned(store_dir.store, create) } else { create }
            })
            .map_err(|error| store_dir.error("open", error))?;
        if let Some(root) = store_dir.dir.parent() {
            // fjall syncs its own directory, but not the parent.
            files::sync_dir(root).map_err(|error| StorageError::io("sync", root, error))?;
        }
        Ok(Self {
            snapshots: Arc::new(OpenSnapshots::new(&store_dir.dir)),
            keyspace,
            results: Arc::default(),
            db,
            sync_turn: Arc::default(),
            compresses: Arc::default(),
            reclaimer: Arc::default(),
            store_dir,
        })
    }

    /// Frees the files and memtables that fjall has replaced in either keyspace.
    pub(crate) fn reclaim(&self) {
        self.snapshots.advance(Trees::of(&self.keyspace, self.results.get()), &self.reclaimer);
        self.reclaimer.advance(&self.keyspace);
        if let Some(results) = self.results.get() {
            results.reclaimer.advance(&results.keyspace);
        }
    }

    pub(crate) fn read_error(&self, error: fjall::Error) -> StorageError {
        self.store_dir.error("read", error)
    }

    pub(crate) fn indeterminate(&self, error: impl std::fmt::Display) -> StorageError {
        StorageError::Indeterminate { store: self.store_dir.store, reason: error.to_string() }
    }
}

/// Returns the options that all keyspaces share.
pub(crate) fn keyspace_options(memtable_bytes: u64) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_bytes)
        .data_block_compression_policy(CompressionPolicy::disabled())
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database").field("place", &self.store_dir).finish_non_exhaustive()
    }
}

/// The locked directory of a store.
#[derive(Debug)]
pub(crate) struct StoreDir {
    /// `log` or `state`, also the name of the keyspace.
    pub(crate) store: &'static str,
    /// fjall's directory. The lock, manifest and watermark are in its parent.
    pub(crate) dir: PathBuf,
    advice: &'static str,
    _lock: File,
}

impl StoreDir {
    pub(crate) fn lock(store: &'static str, root: &Path, advice: &'static str) -> Result<Self, StorageError> {
        files::create_dir(root).map_err(|error| StorageError::io("create", root, error))?;
        let lock = files::lock_store(store, root)?;
        Ok(Self { store, dir: root.join("engine"), advice, _lock: lock })
    }

    /// Returns whether fjall finished creating its files.
    pub(crate) fn is_created(&self) -> Result<bool, StorageError> {
        self.exists("version")
    }

    pub(crate) fn exists(&self, name: &str) -> Result<bool, StorageError> {
        let path = self.dir.join(name);
        path.try_exists().map_err(|error| StorageError::io("inspect", &path, error))
    }

    /// Removes a database that was never used.
    pub(crate) fn remove(&self) -> Result<(), StorageError> {
        if self.exists("")? {
            fs::remove_dir_all(&self.dir).map_err(|error| StorageError::io("remove", &self.dir, error))?;
        }
        Ok(())
    }

    fn error(&self, action: &'static str, error: fjall::Error) -> StorageError {
        StorageError::Engine {
            store: self.store,
            action,
            path: self.dir.clone(),
            advice: self.advice,
            source: Box::new(error),
        }
    }
}
