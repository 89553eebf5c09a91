//! A node's copy of one room's members. It encodes each change once for all its readers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use abide_model::presence::MEMBERS_MAX;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::cluster::wire::{MemberState, RoomChanges};

/// Number of remembered departures. A reader that has missed more receives the whole list.
const DEPARTURES_MAX: usize = MEMBERS_MAX;

/// The changes of a room since a reader's last ones.
pub struct MemberChanges {
    /// Whether `changed` replaces the reader's list.
    pub is_whole: bool,
    /// A JSON array of `{"id", "info", "value"}`.
    pub changed: Box<RawValue>,
    pub left: Vec<String>,
}

#[derive(Default)]
pub(super) struct MemberList {
    members: BTreeMap<String, ListedMember>,
    /// Rises with each change.
    version: u64,
    /// The versions and ids of the latest departures, oldest first.
    departures: VecDeque<(u64, String)>,
    /// The version of the newest departure that is no longer listed.
    forgotten: u64,
    /// The last result of [`Self::changes_since`], with its argument. Most readers of a room are at the same version.
    encoded: Option<(Option<u64>, Arc<MemberChanges>)>,
}

struct ListedMember {
    json: Box<RawValue>,
    version: u64,
}

#[derive(Serialize)]
struct MemberJson<'a> {
    id: &'a str,
    info: &'a RawValue,
    value: &'a RawValue,
}

impl MemberList {
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.members.contains_key(id)
    }

    pub(super) fn apply(&mut self, changes: &RoomChanges) {
        let mut left = changes.left.clone();
        if changes.is_whole && changes.is_settled {
            let present = BTreeSet::from_iter(changes.members.iter().map(|member| &member.id));
            left.extend(self.members.keys().filter(|id| !present.contains(id)).cloned());
        }
        left.into_iter().for_each(|id| self.remove(id));
        changes.members.iter().for_each(|member| self.insert(member));
    }

    /// Returns the changes after `version`, or the whole list without one.
    pub(super) fn changes_since(&mut self, version: Option<u64>) -> Arc<MemberChanges> {
        let version = version.filter(|version| *version >= self.forgotten);
        if let Some((_, changes)) = self.encoded.as_ref().filter(|(encoded, _)| *encoded == version) {
            return Arc::clone(changes);
        }

        let changed = self.members.values().filter(|member| version.is_none_or(|version| member.version > version));
        let changed = to_raw_value(&Vec::from_iter(changed.map(|member| &member.json))).expect("JSON serializes");
        let departures =
            self.departures.iter().rev().take_while(|(at, _)| version.is_some_and(|version| *at > version));
        let left = departures.filter(|(_, id)| !self.contains(id)).map(|(_, id)| id.clone()).collect();

        let changes = Arc::new(MemberChanges { is_whole: version.is_none(), changed, left });
        self.encoded = Some((version, Arc::clone(&changes)));
        changes
    }

    fn insert(&mut self, member: &MemberState) {
        // The node of each member has checked both.
        let (Ok(info), Ok(value)) = (serde_json::from_slice(&member.info), serde_json::from_slice(&member.value))
        else {
            return;
        };
        let json = to_raw_value(&MemberJson { id: &member.id, info, value }).expect("JSON serializes");
        if self.members.get(&member.id).is_none_or(|known| known.json.get() != json.get()) {
            let version = self.next_version();
            self.members.insert(member.id.clone(), ListedMember { json, version });
        }
    }

    fn remove(&mut self, id: String) {
        if self.members.remove(&id).is_none() {
            return;
        }
        let version = self.next_version();
        self.departures.push_back((version, id));
        if self.departures.len() > DEPARTURES_MAX {
            self.forgotten = self.departures.pop_front().map_or(0, |(version, _)| version);
        }
    }

    fn next_version(&mut self) -> u64 {
        self.encoded = None;
        self.version += 1;
        self.version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(members: &[&str], left: &[&str]) -> RoomChanges {
        let state = |id: &&str| MemberState { id: (*id).to_owned(), info: "1".into(), value: "2".into(), sequence: 0 };
        let left = left.iter().map(|id| (*id).to_owned()).collect();
        RoomChanges { members: members.iter().map(state).collect(), left, ..RoomChanges::default() }
    }

    #[test]
    fn whole_list_of_a_new_leader_removes_members_only_once_it_is_settled() {
        let mut list = MemberList::default();
        list.apply(&changes(&["ada", "bob"], &[]));
        let version = list.version();

        list.apply(&RoomChanges { is_whole: true, ..changes(&["ada"], &[]) });
        assert_eq!(list.version(), version);
        list.apply(&RoomChanges { is_whole: true, is_settled: true, ..changes(&["ada"], &[]) });
        let read = list.changes_since(Some(version));
        assert_eq!((read.is_whole, read.changed.get(), &read.left[..]), (false, "[]", &["bob".to_owned()][..]));
    }

    #[test]
    fn member_that_left_and_returned_is_only_changed() {
        let mut list = MemberList::default();
        list.apply(&changes(&["ada"], &[]));
        let version = list.version();
        list.apply(&changes(&[], &["ada"]));
        list.apply(&changes(&["ada"], &[]));

        let read = list.changes_since(Some(version));
        assert_eq!((read.changed.get(), read.left.len()), (r#"[{"id":"ada","info":1,"value":2}]"#, 0));
    }

    #[test]
    fn reader_that_missed_too_many_departures_gets_the_whole_list() {
        let mut list = MemberList::default();
        list.apply(&changes(&["ada", "bob"], &[]));
        let version = list.version();
        list.apply(&changes(&[], &["bob"]));
        for _ in 0..DEPARTURES_MAX {
            list.apply(&changes(&["eve"], &[]));
            list.apply(&changes(&[], &["eve"]));
        }
        assert!(list.changes_since(Some(version)).is_whole);
    }
}
