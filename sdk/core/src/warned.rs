//! Limits a warning to once per process and subject.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// Most subjects of one warning. The names of flattened fields are data, so they have no other bound.
const SUBJECTS_MAX: usize = 1_000;

pub(crate) struct WarnedSubjects(Mutex<BTreeSet<[String; 2]>>);

impl WarnedSubjects {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeSet::new()))
    }

    pub(crate) fn contains(&self, subject: [&str; 2]) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&subject.map(str::to_owned))
    }

    /// Returns whether the warning is due.
    pub(crate) fn insert(&self, subject: [&str; 2]) -> bool {
        let mut subjects = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        subjects.len() < SUBJECTS_MAX && subjects.insert(subject.map(str::to_owned))
    }
}
