//! Keeps the values that a conversion, such as `#[serde(from)]`, has computed from other stored fields.
//!
//! A write does not store every field of the struct. An unstored value is lost when its input changes.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use super::upgrade::LoadedStruct;
use crate::fields::Fields;
use crate::json::is_same;

/// The treatment of an unstored value that differs at each load, such as a time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VaryingValue {
    Store,
    /// The replay of a flow would compute another one.
    Skip,
}

/// See [`super::layout::StateView::redirects`].
type Redirects = BTreeMap<String, String>;

impl LoadedStruct<'_> {
    /// Returns the struct's fields that would not load from `next` with the same values.
    pub(super) fn lost_fields(self, next: &Fields) -> Fields {
        let read = self.layout.load_and_save(self.service, next).unwrap_or_default();
        let mut lost = self.seen.clone();
        lost.retain(|name, _| !self.agrees_with(&read, name));
        lost
    }

    /// Adds the unstored fields without which the struct would not load from `next`, unless their JSON does not load.
    pub(super) fn store_computed(self, next: &mut Fields, redirects: &Redirects, varying: VaryingValue) {
        let before = LazyCell::new(|| self.layout.load_and_save(self.service, self.stored).unwrap_or_default());
        let is_storable = |name: &String| varying == VaryingValue::Store || self.agrees_with(&before, name);
        // A further field may depend on the absence of those that one round stores.
        loop {
            let unstored = self.unstored(next, redirects);
            if unstored.is_empty() {
                return;
            }
            let lost = self.lost_fields(next);
            let with_fields = |is_wanted: &dyn Fn(&String) -> bool| {
                let added = unstored.iter().filter(|name| is_wanted(name) && is_storable(name));
                let mut completed = next.clone();
                completed.extend(added.map(|name| (stored_name(name, redirects).to_owned(), self.seen[name].clone())));
                (completed.len() > next.len()).then_some(completed)
            };
            let loses_less = |fields: &Fields| {
                let rest = self.lost_fields(fields);
                rest.len() < lost.len() && rest.keys().all(|name| lost.contains_key(name))
            };
            let completed = match with_fields(&|name| lost.contains_key(name)) {
                Some(fields) => self.layout.load_and_save(self.service, &fields).is_ok().then_some(fields),
                None if lost.keys().all(|name| unstored.contains(name)) => None,
                // A conversion may override a stored field as long as another one, such as a version, is missing.
                None => with_fields(&|_| true).filter(loses_less),
            };
            let Some(completed) = completed else { return };
            *next = completed;
        }
    }

    /// Returns the fields that `next` lacks, if the struct may compute them from others.
    fn unstored(self, next: &Fields, redirects: &Redirects) -> Vec<String> {
        if !self.layout.may_read_others() {
            return Vec::new();
        }
        self.seen.keys().filter(|name| !next.contains_key(stored_name(name, redirects))).cloned().collect()
    }

    fn agrees_with(self, read: &Fields, name: &str) -> bool {
        read.get(name).zip(self.seen.get(name)).is_some_and(|(read, seen)| is_same(read, seen))
    }
}

pub(super) fn stored_name<'a>(name: &'a str, redirects: &'a Redirects) -> &'a str {
    redirects.get(name).map_or(name, String::as_str)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::json;

    use crate::fields::Fields;
    use crate::host::{is_record, migration};
    use crate::panics::ABORTS;
    use crate::panics::tests::{after_turn, run_turn};
    use crate::prelude::*;

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    #[serde(from = "StoredName")]
    struct Name {
        full: String,
        born: String,
    }

    #[derive(serde::Deserialize)]
    struct StoredName {
        first: Option<String>,
        last: Option<String>,
        full: Option<String>,
        born: Option<String>,
    }

    impl From<StoredName> for Name {
        fn from(stored: StoredName) -> Self {
            let joined = stored.first.zip(stored.last).map(|(first, last)| format!("{first} {last}"));
            let born = stored.born.or(joined.clone()).unwrap_or_default();
            Self { full: joined.or(stored.full).unwrap_or_default(), born }
        }
    }

    #[object]
    struct Person {
        #[serde(flatten)]
        name: Name,
    }

    #[handlers]
    impl Person {
        fn marry(&mut self, _cx: &mut Turn) {
            self.name.full = "Ann New".to_owned();
        }
    }

    #[test]
    fn conversion_of_two_fields_in_an_aborting_build_keeps_the_write_and_its_other_results() {
        let state = after_turn::<Person>(&json!({"first": "Ann", "last": "Old"}));
        let name: Name = serde_json::from_value(state).unwrap();
        assert_eq!([name.full, name.born], ["Ann New", "Ann Old"]);
    }

    #[test]
    fn result_of_a_conversion_in_an_aborting_build_is_not_recorded_as_a_default() {
        ABORTS.set(true);
        let stored = Fields::from(["first", "last"].map(|name| (name.to_owned(), r#""Ann""#.into())));
        let saved = run_turn::<Person>(&stored, Bytes::new());
        assert!(!saved.keys().any(|name| is_record(name)), "{saved:?}");
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Plan {
        version: Option<u32>,
    }

    #[derive(serde::Deserialize)]
    struct StoredTerms {
        plan: Plan,
        credit: Option<u32>,
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    #[serde(from = "StoredTerms")]
    struct Terms {
        plan: Plan,
        credit: u32,
    }

    impl From<StoredTerms> for Terms {
        fn from(stored: StoredTerms) -> Self {
            let bonus = if stored.plan.version.is_none() { 100 } else { 0 };
            Self { plan: Plan { version: stored.plan.version.or(Some(2)) }, credit: stored.credit.unwrap_or(bonus) }
        }
    }

    #[object]
    struct Customer {
        visits: u32,
        #[serde(flatten)]
        terms: Terms,
    }

    #[handlers]
    impl Customer {
        fn visit(&mut self, _cx: &mut Turn) {
            self.visits += 1;
            if self.visits == 10 {
                self.terms.plan.version = Some(3);
            }
        }
    }

    #[test]
    fn withheld_result_of_a_conversion_loads_again_after_a_write() {
        for visits in [0, 9] {
            let state = after_turn::<Customer>(&json!({"plan": {}, "visits": visits, "extra": 1}));
            assert_eq!(serde_json::from_value::<Terms>(state).unwrap().credit, 100);
        }
    }

    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct StoredWallet {
        version: u32,
        euros: u32,
        cents: u32,
    }

    #[object]
    #[serde(from = "StoredWallet")]
    struct Wallet {
        version: u32,
        cents: u32,
    }

    impl From<StoredWallet> for Wallet {
        fn from(stored: StoredWallet) -> Self {
            Self { version: 2, cents: if stored.version < 2 { stored.euros * 100 } else { stored.cents } }
        }
    }

    #[handlers]
    impl Wallet {
        fn add(&mut self, _cx: &mut Turn) {
            self.cents += 1;
        }
    }

    #[test]
    fn migration_in_an_aborting_build_converts_an_input_that_a_version_guards() {
        ABORTS.set(true);
        let stored = Fields::from([("euros".to_owned(), "7".into()), ("extra".to_owned(), "1".into())]);
        let changes = migration(&crate::executor::Executor::<Wallet>::new(), &stored).unwrap();
        let change = |field| changes.iter().find(|change| change.field == field).map(|change| change.value.clone());
        assert_eq!(
            ["cents", "version", "euros", "extra"].map(change),
            [Some(Some("700".into())), Some(Some("2".into())), Some(None), None]
        );
    }
}
