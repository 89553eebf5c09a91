//! State of objects: every field of the struct is stored under its serde name, as JSON.
//!
//! A build keeps the fields that it does not know, because old code meets new state after a rollback or beside a canary
//! (decision 0039). A write passes these modules:
//!
//! | module | duty |
//! |---|---|
//! | `writer` | changes only the fields that the handler changed |
//! | `upgrade` | stores defaults and migrations with the first write |
//! | `readers` | records which code can read the result |
//! | `read_back` | refuses a value that cannot load or would change its meaning, unless `proof` covers its type |
//! | `reuse` | keeps the earlier JSON of a large field that still matches |

mod assumed;
pub(crate) mod baseline;
pub(crate) mod capture;
mod computed;
pub(crate) mod decode;
pub(crate) mod edit;
mod encode;
pub(crate) mod fit;
pub(crate) mod layout;
pub(crate) mod loading;
pub(crate) mod merge;
pub(crate) mod migration;
pub(crate) mod nan;
pub(crate) mod non_finite;
mod observed;
mod owner;
pub(crate) mod read_back;
pub(crate) mod readers;
pub(crate) mod reuse;
pub(crate) mod saving;
mod tagged;
pub(crate) mod upgrade;
pub(crate) mod writer;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::fields::{Fields, StateError};

/// The bounds on an object's struct: it converts to and from stored fields, and has a default value.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the state of an object",
    note = "`#[object]` derives `Serialize`, `Deserialize` and `Default`; every field needs them too"
)]
pub trait State: Serialize + DeserializeOwned + Default {}

impl<T: Serialize + DeserializeOwned + Default> State for T {}

impl StateError {
    fn new<S>(error: FieldError) -> Self {
        let name = std::any::type_name::<S>();
        let object = name.rsplit("::").next().unwrap_or(name).to_owned();
        Self { object, field: error.field, found: error.found, reason: error.reason }
    }
}

/// Encodes each field of `state` as JSON. Serde attributes such as `rename` and `skip` apply.
///
/// # Errors
/// [`StateError`] when `state` is not a struct with named fields, or a field does not serialize to JSON. That includes
/// NaN and infinities.
pub fn encode_fields<S: Serialize>(state: &S) -> Result<Fields, StateError> {
    state.serialize(encode::FieldsSerializer).map_err(StateError::new::<S>)
}

/// Decodes a struct. Unknown fields are ignored, and missing ones follow serde's `default`.
///
/// # Errors
/// [`StateError`] naming the field that does not fit.
pub fn decode_fields<S: DeserializeOwned>(fields: &Fields) -> Result<S, StateError> {
    let mut state = None;
    decode::with_marks(fields, &mut |deserializer| {
        state = S::deserialize(deserializer).ok();
        state.is_some()
    });
    match state {
        Some(state) => Ok(state),
        None => S::deserialize(decode::FieldsDeserializer { fields, marks: None }).map_err(StateError::new::<S>),
    }
}

#[derive(Debug)]
struct FieldError {
    field: Option<String>,
    found: Option<String>,
    reason: String,
}

impl FieldError {
    fn plain(reason: impl std::fmt::Display) -> Self {
        Self { field: None, found: None, reason: reason.to_string() }
    }
}

impl std::fmt::Display for FieldError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for FieldError {}

impl serde::ser::Error for FieldError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::plain(message)
    }
}

impl serde::de::Error for FieldError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::plain(message)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::collection::source::EntrySource;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Address {
        city: String,
        zip: u32,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Account {
        balance: i64,
        #[serde(rename = "isClosed", alias = "closed")]
        closed: bool,
        #[serde(skip)]
        cache: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        home: Address,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Flat {
        id: u8,
        #[serde(flatten)]
        rest: BTreeMap<String, u32>,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Empty;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Wrapper(u32);

    fn fields(pairs: &[(&str, &'static str)]) -> Fields {
        pairs.iter().map(|(name, json)| ((*name).to_owned(), bytes::Bytes::from_static(json.as_bytes()))).collect()
    }

    #[test]
    fn fields_are_stored_by_their_serde_name() {
        let account = Account { balance: -3, closed: true, cache: 9, ..Account::default() };
        let encoded = encode_fields(&account).unwrap();
        assert_eq!(encoded, fields(&[("balance", "-3"), ("isClosed", "true"), ("home", r#"{"city":"","zip":0}"#)]));
        assert_eq!(decode_fields::<Account>(&encoded).unwrap(), Account { cache: 0, ..account });
    }

    #[test]
    fn missing_fields_are_default_unknown_ones_ignored_and_aliases_read() {
        let stored = fields(&[("closed", "true"), ("retired", "[1]")]);
        assert_eq!(decode_fields::<Account>(&stored).unwrap(), Account { closed: true, ..Account::default() });
    }

    #[test]
    fn field_with_invalid_utf8_fails_only_if_it_is_read() {
        let stored = |name: &str| Fields::from([(name.to_owned(), bytes::Bytes::from_static(b"\"\xff\""))]);
        assert_eq!(decode_fields::<Account>(&stored("retired")).unwrap(), Account::default());
        assert_eq!(decode_fields::<Account>(&stored("note")).unwrap_err().field.as_deref(), Some("note"));
    }

    #[test]
    fn flattened_maps_and_unit_structs() {
        let flat = Flat { id: 1, rest: [("a".to_owned(), 2)].into() };
        let encoded = encode_fields(&flat).unwrap();
        assert_eq!(encoded, fields(&[("a", "2"), ("id", "1")]));
        assert_eq!(decode_fields::<Flat>(&encoded).unwrap(), flat);
        assert_eq!(encode_fields(&Empty).unwrap(), Fields::new());
        assert_eq!(decode_fields::<Empty>(&Fields::new()).unwrap(), Empty);
    }

    #[test]
    fn reference_in_a_declared_field_loads_only_as_a_collection() {
        #[derive(Deserialize)]
        struct Board<T> {
            #[serde(rename = "notes")]
            _notes: T,
        }
        #[derive(Deserialize)]
        struct Loose {
            #[serde(flatten)]
            _rest: BTreeMap<String, serde_json::Value>,
        }
        let created = abide_model::collection::CollectionChange::default();
        let stored = Fields::from([("notes".to_owned(), created.id.reference())]);
        assert!(decode_fields::<Board<serde_json::Value>>(&stored).is_ok(), "without the collection, it is data");
        let source = EntrySource::default();
        source.apply(&[created]);
        EntrySource::attach(Some(&source), || {
            assert!(decode_fields::<Board<crate::collection::Map<String, u8>>>(&stored).is_ok());
            assert!(decode_fields::<Board<BTreeMap<String, serde_json::Value>>>(&stored).is_err());
            assert!(decode_fields::<Account>(&stored).is_ok());
            assert!(decode_fields::<Loose>(&stored).is_ok());
        });
    }

    #[test]
    fn errors_name_the_field_and_value() {
        let error = decode_fields::<Account>(&fields(&[("balance", "\"much\"")])).unwrap_err();
        assert_eq!(error.field.as_deref(), Some("balance"));
        let text = error.with_value();
        assert!(text.contains("`Account`, field `balance`") && text.contains("found `\"much\"`"), "{text}");
        let error = encode_fields(&Wrapper(1)).unwrap_err();
        assert!(error.to_string().contains("named fields"), "{error}");
    }
}
