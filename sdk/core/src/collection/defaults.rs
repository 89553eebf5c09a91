//! Handles entries that lack a member with a random default. A read cannot store the member, so it only warns.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::handle::decode;
use crate::attempt::scope;
use crate::json::{Recode, recode};
use crate::random_defaults::{TwoDecodings, apply_patch};
use crate::warned::WarnedSubjects;

/// The first reads of a type that each thread examines. An examination costs several reads.
const FIRST_READS: u64 = 16;
/// Reads per examination after those. It is prime, so repeated scans reach different entries.
const READS_PER_SAMPLE: u64 = 251;

thread_local! {
    /// The reads of each type, by the address of its [`Recode`]. Not every type has a `TypeId`.
    static READS: RefCell<BTreeMap<usize, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Like [`decode`], and examines a sample of the entries.
pub(super) fn read_entry<T: Serialize + DeserializeOwned>(json: &[u8]) -> T {
    let entry = decode(json);
    if json.ends_with(b"}") || json.ends_with(b"]") {
        sample(json, recode::<T>, type_name::<T>());
    }
    entry
}

fn sample(json: &[u8], recode: Recode, entry_type: &str) {
    static WARNED: WarnedSubjects = WarnedSubjects::new();
    let reads = READS.with_borrow_mut(|reads| {
        let count = reads.entry(recode as usize).or_default();
        *count += 1;
        *count
    });
    if reads > FIRST_READS && !reads.is_multiple_of(READS_PER_SAMPLE) {
        return;
    }
    // The log omits the paths, because they can contain the keys of a nested map.
    let is_random = TwoDecodings::of(json, recode).is_some_and(|decodings| !decodings.random_paths().is_empty());
    if is_random && WARNED.insert([entry_type, ""]) {
        tracing::warn!(
            entry_type,
            "a stored entry lacks a member whose default changes at each read: call the collection's `migrate` in a \
             turn to store it; `--check` names the member"
        );
    }
}

/// Returns the entry with its random defaults, or `None` if it has none. A flow gets `None`, because its replay would
/// write other values.
pub(super) fn with_random_defaults<T: Serialize + DeserializeOwned>(json: &[u8]) -> Option<Bytes> {
    if scope::current().is_some() {
        return None;
    }
    let patch = TwoDecodings::of(json, recode::<T>)?.patch().ok()??;
    Some(apply_patch(str::from_utf8(json).ok()?, &patch).into())
}
