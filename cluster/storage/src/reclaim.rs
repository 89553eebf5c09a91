//! Frees replaced files and flushed memtables on a thread of their own.
//!
//! fjall drops an old version of its tree under the lock that every read and write takes. Deleting the version's files
//! and freeing its memtable can take 100 ms. The store therefore retains each version slightly longer than fjall does.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use fjall::{AbstractTree as _, Keyspace};

#[derive(Default)]
pub(crate) struct Reclaimer(Mutex<RetainedVersions>);

#[derive(Default)]
struct RetainedVersions {
    /// Oldest first. fjall's own history bounds their number.
    versions: VecDeque<RetainedVersion>,
    thread: Option<JoinHandle<()>>,
}

struct RetainedVersion {
    id: u64,
    /// fjall does not export the type.
    _content: Box<dyn Send>,
}

impl Reclaimer {
    /// Retains the current version, and frees those that fjall has dropped. Call it with each write.
    pub(crate) fn advance(&self, keyspace: &Keyspace) {
        let RetainedVersions { versions, thread } = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let tree = &keyspace.tree;
        let id = tree.current_version().id();
        if versions.back().is_none_or(|newest| newest.id != id) {
            let content = Box::new(tree.get_version_history_lock().latest_version());
            versions.push_back(RetainedVersion { id, _content: content });
        }
        let oldest_in_use = id.saturating_sub(tree.version_free_list_len() as u64);
        // A retained version also covers the ones before the next, which share its files.
        let unused = versions.iter().skip(1).take_while(|next| next.id <= oldest_in_use).count();
        if unused == 0 {
            return;
        }
        let unused: Vec<_> = versions.drain(..unused).collect();
        drop_on(thread, unused);
    }

    /// Frees a value that holds versions of its own.
    pub(crate) fn free(&self, unused: impl Send + 'static) {
        drop_on(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner).thread, unused);
    }
}

fn drop_on(thread: &mut Option<JoinHandle<()>>, unused: impl Send + 'static) {
    // Writers that outrun the thread must wait, or memory would grow.
    join(thread);
    // A failed start drops the value here.
    *thread = thread::Builder::new().name("abide-reclaim".into()).spawn(|| drop(unused)).ok();
}

/// No file may be deleted after the store has released its lock.
impl Drop for RetainedVersions {
    fn drop(&mut self) {
        join(&mut self.thread);
    }
}

fn join(thread: &mut Option<JoinHandle<()>>) {
    if let Some(thread) = thread.take() {
        // The next open removes the files that a panic has left.
        let _ = thread.join();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_dropped_by_fjall_is_deleted_by_the_next_advance() {
        let folder = tempfile::tempdir().unwrap();
        let db = fjall::Database::builder(folder.path()).worker_threads(2).open().unwrap();
        let keyspace = db.keyspace("rows", Default::default).unwrap();
        let flush = || {
            keyspace.insert("key", "value").unwrap();
            keyspace.rotate_memtable_and_wait().unwrap();
        };
        let reclaimer = Reclaimer::default();
        let table = keyspace.path().join("tables/0");
        flush();
        reclaimer.advance(&keyspace);
        keyspace.major_compact().unwrap();
        reclaimer.advance(&keyspace);
        (0..3).for_each(|_| flush());
        assert!(table.exists());
        reclaimer.advance(&keyspace);
        join(&mut reclaimer.0.lock().unwrap().thread);
        assert!(!table.exists());
    }
}
