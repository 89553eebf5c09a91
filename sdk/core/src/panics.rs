//! Decides whether an optional check may risk a panic of user code.
//!
//! Correct code may panic on an invented input, or when it serializes a value that it has consumed. A build with
//! `panic = "abort"` would end the process, so it omits such calls, and classifies stored members with real values.
//!
//! | case | result in a build that aborts |
//! |---|---|
//! | a member that only a conversion or handwritten code reads | counts as unknown, and may stay stored |
//! | a member with `skip_serializing` in a flattened field of the object | the same |
//! | an enum that writes its tag as an ordinary `String` | variants with the same members count as one struct |
//! | a missing field beside an unknown one, with `flatten` or `from` | is not stored until a handler changes it |
//! | `skip_serializing_if` in a struct with `migrate` | an omitted field is stored only if its default is not omitted |
//!
//! A write still tests a stored member that its struct does not write back. It decodes the struct with that member
//! twice, or with an unknown tag. A `deserialize_with` around that struct must return an error instead of panicking.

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

    use crate::executable::Executable;
    use crate::executor::{Executor, Handlers};
    use crate::fields::Fields;
    use crate::host::{Baseline, is_record};
    use crate::prelude::*;
    use crate::turn::TurnStart;

    thread_local! {
        /// The calls in which code that relies on its input would have panicked.
        static SURPRISES: Cell<u32> = const { Cell::new(0) };
    }

    pub(crate) fn rely_on(fact: bool) {
        SURPRISES.set(SURPRISES.get() + u32::from(!fact && super::ABORTS.get()));
    }

    /// Runs the first handler, and returns the fields to store.
    pub(crate) fn run_turn<T: Handlers>(stored: &Fields, argument: Bytes) -> Fields {
        let service = Executor::<T>::new();
        let mut instance = service.instantiate(stored).unwrap();
        let mut baseline = Baseline::default();
        baseline.take(&service, &*instance, stored).unwrap();
        let id = InvocationId { partition_key: PartitionKey(0), unique: 0 };
        let mut cx = Turn::new(TurnStart { id, key: None, headers: vec![], now: Millis(0), seed: 0 });
        instance.turn(0, &mut cx, argument).unwrap();
        let saved = baseline.save(&service, &*instance, stored, &mut None, Default::default).unwrap().unwrap();
        assert_eq!(SURPRISES.get(), 0, "a build that aborts would have ended");
        saved.fields
    }

    /// Runs the first handler like a build that aborts, and returns the state.
    pub(crate) fn after_turn<T: Handlers>(stored: &Value) -> Value {
        super::ABORTS.set(true);
        let stored: Fields =
            stored.as_object().unwrap().iter().map(|(name, value)| (name.clone(), value.to_string().into())).collect();
        let fields = run_turn::<T>(&stored, Bytes::new()).into_iter().filter(|(name, _)| !is_record(name));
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
}
