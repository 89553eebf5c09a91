//! Checks stored entries against the types that the code declares for them.

use std::collections::BTreeSet;

use abide_model::collection::{CollectionId, EntryChange};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::key;
use crate::executable::Executable;
use crate::fields::{Fields, StateError};
use crate::json::losses::{Loss, LossKind, recode_losses};
use crate::json::{Recode, ignored_members};
use crate::random_defaults::TwoDecodings;
use crate::redact::for_report;
use crate::state::capture::capture;

/// The result of reading a stored entry in today's types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryFit {
    /// The code reads the whole entry.
    Fits,
    /// The key does not decode, for this reason.
    UnreadableKey(String),
    /// The key decodes but then encodes differently, so a lookup cannot find the entry.
    ChangedKey,
    /// The value does not decode, for this reason.
    UnreadableValue(String),
    /// The type ignores the members at these paths, so a rewrite of the entry drops them.
    DroppedMembers(Vec<String>),
}

/// The losses of an entry that the code can find and read, or else the reason why it cannot.
type EntryLosses = Result<BTreeSet<Loss>, EntryFit>;

/// Checks an encoded key and its JSON value.
pub(super) type EntryCheck = fn(&[u8], &[u8], Option<Recode>) -> EntryLosses;

/// A field of type `Map` or `Log`.
#[derive(Clone, Debug)]
pub struct CollectionField {
    /// The name under which today's code stores the field.
    pub name: String,
    /// Whether today's code declares a `Log`.
    pub is_log: bool,
    /// `None` while the field is empty or holds a plain map or list.
    pub id: Option<CollectionId>,
    /// The entries that a conversion has not moved from the field to rows. A plain map or list has all of them here.
    pub unconverted: Vec<EntryChange>,
    check: EntryCheck,
    recode: Option<Recode>,
}

impl CollectionField {
    /// Reads one entry, given by its encoded key and its JSON value. Runs user code.
    #[must_use]
    pub fn check(&self, key: &[u8], value: &[u8]) -> EntryFit {
        let losses = match self.compare(key, value) {
            Ok(losses) => losses,
            Err(misfit) => return misfit,
        };
        let unread = losses.iter().filter(|loss| loss.kind == LossKind::Unread);
        let paths: Vec<_> = unread.map(|loss| loss.path.trim_start_matches('.').to_owned()).collect();
        if paths.is_empty() { EntryFit::Fits } else { EntryFit::DroppedMembers(paths) }
    }

    /// Compares one entry with its encoding by today's type. Runs user code.
    ///
    /// # Errors
    /// The reason why the code cannot find or read the entry.
    pub fn compare(&self, key: &[u8], value: &[u8]) -> EntryLosses {
        (self.check)(key, value, self.recode)
    }

    /// Returns the paths of the members that the JSON `value` lacks, and whose defaults are random. Runs user code, and
    /// may block for a second.
    #[must_use]
    pub fn random_paths(&self, value: &[u8]) -> BTreeSet<String> {
        let decodings = self.recode.and_then(|recode| TwoDecodings::of(value, recode));
        decodings.map(|decodings| decodings.random_or_clock_paths()).unwrap_or_default()
    }
}

/// Returns the maps and logs that `service` reads from `fields`. Runs user code.
///
/// # Errors
/// [`StateError`] when the fields do not fit the type.
pub fn collection_fields(service: &dyn Executable, fields: &Fields) -> Result<Vec<CollectionField>, StateError> {
    let (_, report) = capture(false, || service.instantiate(fields)?.fields())?;
    let described = report.collections.iter().filter_map(|collection| {
        let state = collection.lock();
        let unconverted =
            state.pending.iter().map(|(key, value)| EntryChange { key: key.clone(), value: value.clone() }).collect();
        Some(CollectionField {
            name: state.field.clone()?,
            is_log: state.is_log,
            id: state.id,
            unconverted,
            check: state.check?,
            recode: state.recode,
        })
    });
    Ok(described.collect())
}

pub(super) fn check_map_entry<K: Serialize + DeserializeOwned, V: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
    recode: Option<Recode>,
) -> EntryLosses {
    match check_key::<K>(key) {
        EntryFit::Fits => check_value::<V>(value, recode),
        misfit => Err(misfit),
    }
}

pub(super) fn check_log_entry<T: DeserializeOwned>(key: &[u8], value: &[u8], recode: Option<Recode>) -> EntryLosses {
    check_map_entry::<u64, T>(key, value, recode)
}

pub(super) fn check_key<K: Serialize + DeserializeOwned>(stored: &[u8]) -> EntryFit {
    match key::decode_as::<K>(stored) {
        Ok(decoded) if key::encode(&decoded).is_ok_and(|encoded| encoded == stored) => EntryFit::Fits,
        Ok(_) => EntryFit::ChangedKey,
        Err(reason) => EntryFit::UnreadableKey(for_report(reason)),
    }
}

fn check_value<V: DeserializeOwned>(value: &[u8], recode: Option<Recode>) -> EntryLosses {
    let decoded = crate::state::nan::from_slice::<V>(value);
    decoded.map_err(|error| EntryFit::UnreadableValue(for_report(error.to_string())))?;
    Ok(recode.map_or_else(|| ignored_members::<V>(value), |recode| recode_losses(value, &recode)))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::value::RawValue;

    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Size {
        #[serde(alias = "Small")]
        Little,
    }

    #[derive(Serialize, Deserialize)]
    struct Item {
        #[serde(alias = "price")]
        cents: u64,
        #[serde(default)]
        parts: Vec<Item>,
        note: Option<Box<RawValue>>,
    }

    #[test]
    fn check_of_an_entry_names_its_misfit() {
        let check = check_map_entry::<Size, Item>;
        let field =
            CollectionField { name: String::new(), is_log: false, id: None, unconverted: vec![], check, recode: None };
        let check = |key: &str, value: &str| field.check(&key::encode(key).unwrap(), value.as_bytes());
        assert_eq!(check("Little", r#"{"price":1,"note":{"any":1}}"#), EntryFit::Fits);
        assert_eq!(check("Small", r#"{"cents":1}"#), EntryFit::ChangedKey);
        assert!(matches!(check("Large", r#"{"cents":1}"#), EntryFit::UnreadableKey(_)));
        assert!(matches!(check("Little", "{}"), EntryFit::UnreadableValue(_)));
        let dropped = EntryFit::DroppedMembers(vec!["parts[].tax".to_owned(), "unit".to_owned()]);
        assert_eq!(check("Little", r#"{"cents":1,"unit":"kg","parts":[{"cents":2,"tax":{"a":1}}]}"#), dropped);
    }
}
