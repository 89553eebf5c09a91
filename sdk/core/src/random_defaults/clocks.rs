//! Tells a default from a coarse clock from a constant one, such as the date of a launch. Only a later decoding can.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Time between the two decodings. A clock in seconds has then advanced.
const PAUSE: Duration = Duration::from_secs(1);
/// Most members that a process examines. It bounds the pauses, and further defaults count as constant.
const MEMBERS_MAX: usize = 256;

/// The type in which a default occurs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DefaultsOwner {
    Object(TypeId),
    /// The address of the entry's [`crate::json::Recode`]. Not every type has a `TypeId`.
    Entry(usize),
}

/// Returns those `suspects` whose defaults follow a clock. `find_changed` decodes the value again, and returns the paths
/// that differ from its first decoding.
///
/// Blocks for [`PAUSE`] when it first meets a member, so only a start or a check may call it.
pub(crate) fn clock_paths(
    owner: DefaultsOwner,
    mut suspects: BTreeSet<String>,
    find_changed: impl FnOnce() -> BTreeSet<String>,
) -> BTreeSet<String> {
    static FOLLOWS_CLOCK: Mutex<BTreeMap<(DefaultsOwner, String), bool>> = Mutex::new(BTreeMap::new());
    let lock = || FOLLOWS_CLOCK.lock().unwrap_or_else(PoisonError::into_inner);
    // The rest of a path may contain the keys of maps, each of which would cost a pause.
    let member = |path: &str| (owner, path.rsplit('.').next().unwrap_or(path).to_owned());

    let is_unexamined = |path: &String| {
        let known = lock();
        known.len() < MEMBERS_MAX && !known.contains_key(&member(path))
    };
    if suspects.iter().any(is_unexamined) {
        std::thread::sleep(PAUSE);
        let changed = find_changed();
        for path in &suspects {
            *lock().entry(member(path)).or_default() |= changed.contains(path);
        }
    }

    suspects.retain(|path| lock().get(&member(path)) == Some(&true));
    suspects
}
