//! Decides whether an optional check may risk a panic of user code.
//!
//! Correct code may panic on an invented input, or when it serializes a value that it has consumed. A build with
//! `panic = "abort"` would end the process, so it omits such calls, and classifies stored members with real values.

#[cfg(test)]
thread_local! {
    /// Makes a test's thread behave like a build that aborts. Cargo builds tests only with unwinding.
    pub(crate) static ABORTS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

#[inline]
pub(crate) fn can_be_caught() -> bool {
    #[cfg(test)]
    if ABORTS.get() {
        return false;
    }
    cfg!(panic = "unwind")
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use abide_model::id::PartitionKey;
    use bytes::Bytes;
    use serde_json::{Value, json};

    use crate::__private::{Baseline, StateLevel, is_record};
    use crate::prelude::*;
    use crate::service::{Executable, Fields};
    use crate::{Executor, Handlers, TurnStart};

    thread_local! {
        /// The calls in which code that relies on its input would have panicked.
        static SURPRISES: Cell<u32> = const { Cell::new(0) };
    }

    pub(crate) fn rely_on(fact: bool) {
        SURPRISES.set(SURPRISES.get() + u32::from(!fact && super::ABORTS.get()));
    }

    /// Runs the first handler, and returns the fields to store.
    pub(crate) fn run_turn<T: Handlers>(stored: &Fields, level: StateLevel, argument: Bytes) -> Fields {
        let service = Executor::<T>::new();
        let mut instance = service.instantiate(stored).unwrap();
        let mut baseline = Baseline::default();
        baseline.take(&service, &*instance, stored, level).unwrap();
        let id = InvocationId { partition_key: PartitionKey(0), unique: 0 };
        let mut cx = Turn::new(TurnStart { id, key: None, headers: vec![], now: Millis(0), seed: 0 });
        instance.turn(0, &mut cx, argument).unwrap();
        let saved = baseline.save(&service, &*instance, stored, &mut None, Default::default).unwrap().unwrap();
        assert_eq!(SURPRISES.get(), 0, "a build that aborts would have ended");
        saved.fields
    }

    /// Runs the first handler like a build that aborts, and returns the state.
    fn after_turn<T: Handlers>(stored: &Value) -> Value {
        after_turn_at::<T>(stored, StateLevel::Level14)
    }

    fn after_turn_at<T: Handlers>(stored: &Value, level: StateLevel) -> Value {
        super::ABORTS.set(true);
        let stored: Fields =
            stored.as_object().unwrap().iter().map(|(name, value)| (name.clone(), value.to_string().into())).collect();
        let fields = run_turn::<T>(&stored, level, Bytes::new()).into_iter().filter(|(name, _)| !is_record(name));
        fields.map(|(name, json)| (name, serde_json::from_slice::<Value>(&json).unwrap())).collect()
    }

    fn to_cents(fields: &mut Fields) {
        if !fields.is_empty() && !fields.contains_key("cents") {
            let euros = fields.remove("euros");
            rely_on(euros.is_some());
            fields.insert("cents".to_owned(), [&euros.unwrap_or_default()[..], b"00"].concat().into());
        }
    }

    #[object(migrate = to_cents)]
    struct Purse {
        owner: String,
        cents: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }

    #[handlers]
    impl Purse {
        fn add(&mut self, _cx: &mut Turn) {
            self.cents += 1;
        }
    }

    #[test]
    fn migrate_in_an_aborting_build_gets_only_real_fields() {
        assert_eq!(after_turn::<Purse>(&json!({"owner": "a", "euros": 2})), json!({"owner": "a", "cents": 201}));
    }

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Limit(u32);

    impl Default for Limit {
        fn default() -> Self {
            Self(100)
        }
    }

    impl Limit {
        fn is_lifted(&self) -> bool {
            self.0 == 0
        }
    }

    #[object(migrate = to_cents)]
    struct Card {
        cents: u32,
        #[serde(skip_serializing_if = "Limit::is_lifted")]
        limit: Limit,
    }

    #[handlers]
    impl Card {
        fn add(&mut self, _cx: &mut Turn) {
            self.cents += 1;
        }
    }

    #[test]
    fn omitted_field_with_another_default_in_an_aborting_build_stays_stored() {
        assert_eq!(after_turn::<Card>(&json!({"cents": 1, "limit": 0})), json!({"cents": 2, "limit": 0}));
    }

    fn address<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
        let text: Result<String, _> = serde::Deserialize::deserialize(deserializer);
        rely_on(text.as_ref().is_ok_and(|text| text.contains('@')));
        text
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Mailbox {
        #[serde(deserialize_with = "address")]
        address: String,
        #[serde(flatten)]
        options: MailOptions,
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct MailOptions {
        is_muted: bool,
    }

    #[object]
    struct Tenant {
        mailbox: Mailbox,
    }

    #[handlers]
    impl Tenant {
        fn relocate(&mut self, _cx: &mut Turn) {
            self.mailbox.address = "a@new".to_owned();
        }
    }

    #[test]
    fn decoder_beside_an_unknown_member_in_an_aborting_build_gets_only_real_values() {
        let state = |address| json!({"mailbox": {"address": address, "is_muted": true, "quota": 7}});
        assert_eq!(after_turn::<Tenant>(&state("a@old")), state("a@new"));
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Sender {
        #[serde(default, alias = "account", deserialize_with = "address")]
        address: String,
    }

    #[object]
    struct Newsletter {
        issues: u32,
        #[serde(flatten)]
        sender: Sender,
    }

    #[handlers]
    impl Newsletter {
        fn publish(&mut self, _cx: &mut Turn) {
            self.issues += 1;
        }
    }

    #[test]
    fn flattened_alias_in_an_aborting_build_gets_only_real_values() {
        let stored = json!({"issues": 1, "account": "a@b", "quota": 7});
        assert_eq!(after_turn::<Newsletter>(&stored), json!({"issues": 2, "address": "a@b", "quota": 7}));
    }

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
        for level in [StateLevel::Level13, StateLevel::Level14] {
            let state = after_turn_at::<Person>(&json!({"first": "Ann", "last": "Old"}), level);
            let name: Name = serde_json::from_value(state).unwrap();
            assert_eq!([name.full, name.born], ["Ann New", "Ann Old"]);
        }
    }

    #[test]
    fn result_of_a_conversion_in_an_aborting_build_is_not_recorded_as_a_default() {
        super::ABORTS.set(true);
        let stored = Fields::from(["first", "last"].map(|name| (name.to_owned(), r#""Ann""#.into())));
        let saved = run_turn::<Person>(&stored, StateLevel::Level14, Bytes::new());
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

    #[test]
    fn withheld_result_of_a_conversion_is_stored_by_a_migration() {
        let stored = Fields::from([("plan".to_owned(), "{}".into()), ("extra".to_owned(), "1".into())]);
        let changes = StateLevel::Level13.migration(&Executor::<Customer>::new(), &stored).unwrap();
        assert!(changes.iter().any(|change| change.field == "credit" && change.value == Some("100".into())));
    }
}
