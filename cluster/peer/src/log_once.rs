//! Suppresses repeated log messages.

use std::{collections::HashSet, hash::Hash, sync::Mutex};

/// The keys of logged messages. The set is cleared when it is full.
#[derive(Debug)]
pub(crate) struct LogOnce<K>(Mutex<HashSet<K>>);

const REMEMBERED_MAX: usize = 1_024;

impl<K: Eq + Hash> LogOnce<K> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(HashSet::new()))
    }

    pub(crate) fn first(&self, key: K) -> bool {
        let mut logged = self.0.lock().expect("the lock is not poisoned");
        if logged.len() >= REMEMBERED_MAX {
            logged.clear();
        }
        logged.insert(key)
    }

    /// Allows the matching messages to be logged again.
    pub(crate) fn forget(&self, which: impl Fn(&K) -> bool) {
        self.0.lock().expect("the lock is not poisoned").retain(|key| !which(key));
    }
}
