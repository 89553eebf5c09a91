//! Finds the journaled collections whose fields the code no longer has, so that a replay can ignore their writes.

use std::collections::BTreeSet;

use abide_model::collection::CollectionId;
use abide_model::protocol::Code;

use super::cursor::JournalCursor;
use super::state::writes::written;
use crate::fields::Fields;

/// Returns the collections of `initial` and of the journal that the struct never reads.
///
/// `declared` are the fields of the struct. `read_ids` returns the collections that it finds in stored fields, or
/// `None` if it cannot load them.
pub(super) fn removed_collections(
    journal: &JournalCursor,
    initial: &Fields,
    declared: &Fields,
    read_ids: impl Fn(&Fields) -> Option<Vec<CollectionId>>,
) -> BTreeSet<CollectionId> {
    let mut undeclared = BTreeSet::new();
    let mut read = BTreeSet::new();
    // An alias, a recorded move or `migrate` may give the struct a collection under another name.
    let mut visit = |stored: &Fields| {
        let mut has_new = false;
        for (field, value) in stored {
            let Some(id) = CollectionId::referred_by(value) else { continue };
            if declared.contains_key(field) {
                read.insert(id);
            } else {
                has_new |= undeclared.insert(id);
            }
        }
        if has_new {
            read.extend(read_ids(stored).unwrap_or_else(|| undeclared.iter().copied().collect()));
        }
    };
    let mut stored = initial.clone();
    visit(&stored);
    let is_write = |place| matches!(journal.code_at(place), Some(Code::SET_STATE | Code::CLEAR_STATE));
    let is_of_state = |place| is_write(place) || journal.code_at(place) == Some(Code::GET_EAGER_STATE);
    for place in (0..).take_while(|place| journal.code_at(*place).is_some()).filter(|place| is_write(*place)) {
        // An entry that cannot be read fails the replay at its place.
        match journal.peek(place).and_then(Result::ok).and_then(|command| written(&command.message)) {
            Some((field, Some(value))) => stored.insert(field, value),
            Some((field, None)) => stored.remove(&field),
            None => None,
        };
        if !is_of_state(place + 1) {
            visit(&stored);
        }
    }
    &undeclared - &read
}
