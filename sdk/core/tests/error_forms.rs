//! A handler's error keeps its variant with every serde attribute.
#![allow(unreachable_patterns, reason = "two variants have the same name in JSON")]

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use abide::__private::macro_support::failure_of;
use abide::prelude::*;
use abide::{AnyError, ERROR_METADATA};
use abide_model::protocol::Failure;

/// Defines errors whose message is their `Debug` text.
macro_rules! errors {
    ($($(#[$attribute:meta])* $kind:ident $name:ident { $($body:tt)* })*) => {$(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, HandlerError)]
        #[code(409)]
        $(#[$attribute])*
        $kind $name { $($body)* }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                Debug::fmt(self, f)
            }
        }
    )*};
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Place {
    shelf: u8,
}

errors! {
    enum Plain {
        Huge(u128),
        Refused(Untagged),
        #[code(transparent)]
        Stock(Tagged),
    }

    #[serde(tag = "type", rename_all = "snake_case", rename_all_fields = "camelCase")]
    enum Tagged {
        SoldOut { items_left: u32 },
        Unknown(String),
        Lines(Vec<u8>),
        Counts { by_shelf: BTreeMap<u8, u8> },
        Because { cause: Box<Self> },
        #[serde(rename = "gone")]
        Deleted,
        #[serde(rename = "gone")]
        Expired,
        #[serde(other)]
        Other,
    }

    #[serde(tag = "type")]
    enum Outer {
        #[code(transparent)]
        Stock(Tagged),
        #[code(transparent)]
        Amount(Untagged),
    }

    #[serde(tag = "kind", content = "detail", deny_unknown_fields)]
    enum Adjacent {
        Pair(u8, u8),
        #[serde(alias = "Old")]
        Name(String),
    }

    #[serde(untagged)]
    enum Untagged {
        Euros(u64),
        Cents(u64),
        Busy,
        Closed,
    }

    enum Mixed {
        #[serde(rename(serialize = "out"))]
        OneWay,
        #[serde(skip)]
        Hidden,
        Omitted {
            #[serde(skip_serializing_if = "Vec::is_empty")]
            lines: Vec<u8>,
        },
        Flat {
            shelf: u8,
            #[serde(flatten)]
            place: Place,
        },
        #[serde(untagged)]
        Text(String),
        #[serde(untagged)]
        Note(String),
    }

    #[serde(tag = "type", deny_unknown_fields)]
    struct Strict {
        #[serde(default, skip_serializing_if = "Self::is_zero")]
        count: u8,
    }

    #[serde(transparent)]
    struct Transparent {
        reason: String,
    }

    #[serde(tag = "code")]
    enum Coded {
        Terminal(Terminal),
    }

    #[serde(untagged)]
    enum Private {
        First { id: u8 },
        Second {
            id: u8,
            #[serde(skip)]
            password: String,
        },
    }

    #[serde(from = "bool", into = "bool")]
    enum Converted {
        Early,
        Late,
        VeryLate,
    }
}

impl Strict {
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_zero(count: &u8) -> bool {
        *count == 0
    }
}

impl From<bool> for Converted {
    fn from(is_late: bool) -> Self {
        if is_late { Self::Late } else { Self::Early }
    }
}

impl From<Converted> for bool {
    fn from(error: Converted) -> Self {
        error != Converted::Early
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error, HandlerError)]
#[error("refused")]
#[code(409)]
#[serde(rename = "Refusal")]
struct Newtype(u8);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error, HandlerError)]
#[serde(tag = "type")]
enum Generic<T, E> {
    #[error("invalid")]
    #[code(400)]
    Invalid(T),
    #[error("wrapped")]
    #[code(transparent)]
    Wrapped(E),
    #[error(transparent)]
    Terminal(Terminal),
}

/// Returns the error as a typed caller receives it. An untyped caller must get the same, also after it passed it on.
fn received<E: HandlerError + Debug + PartialEq>(failure: &Failure) -> CallError<E> {
    let typed = CallError::<E>::from_failure(failure);
    assert_eq!(CallError::<AnyError>::from_failure(failure).typed::<E>(), typed);
    typed
}

fn assert_kept<E: HandlerError + Clone + Debug + PartialEq>(errors: impl IntoIterator<Item = E>) {
    for error in errors {
        assert_eq!(received(&failure_of(error.clone())), CallError::Domain(error));
    }
}

fn tagged() -> [Tagged; 8] {
    [
        Tagged::SoldOut { items_left: 1 },
        Tagged::Unknown("sofa".into()),
        Tagged::Lines(vec![1]),
        Tagged::Counts { by_shelf: [(1, 2)].into() },
        Tagged::Because { cause: Tagged::Deleted.into() },
        Tagged::Deleted,
        Tagged::Expired,
        Tagged::Other,
    ]
}

const UNTAGGED: [Untagged; 4] = [Untagged::Euros(450), Untagged::Cents(450), Untagged::Busy, Untagged::Closed];

#[test]
fn enum_with_any_representation_keeps_its_variant() {
    assert_kept(tagged());
    assert_kept(UNTAGGED);
    assert_kept([Adjacent::Pair(1, 2), Adjacent::Name("a".into())]);
    assert_kept([Mixed::OneWay, Mixed::Hidden, Mixed::Omitted { lines: vec![] }]);
    assert_kept([Mixed::Flat { shelf: 1, place: Place { shelf: 2 } }]);
    assert_kept([Mixed::Text("a".into()), Mixed::Note("a".into())]);
    assert_kept([Converted::Early, Converted::Late]);
    assert_kept([Plain::Huge(u128::MAX)]);
}

#[test]
fn wrapped_error_keeps_its_variant() {
    assert_kept(tagged().map(Plain::Stock));
    assert_kept(tagged().map(Outer::Stock));
    assert_kept(UNTAGGED.map(Outer::Amount));
    assert_kept(UNTAGGED.map(Plain::Refused));
}

#[test]
fn struct_and_generic_error_keep_their_type() {
    assert_kept([Strict { count: 0 }, Strict { count: 1 }]);
    assert_kept([Transparent { reason: "a".into() }]);
    assert_kept([Newtype(1)]);
    assert_kept([Generic::Invalid("name".to_owned()), Generic::Wrapped(Untagged::Cents(1))]);
    let converted = Generic::<u8, Untagged>::from(CallError::Domain(Untagged::Busy));
    assert_eq!(converted, Generic::Wrapped(Untagged::Busy));
}

#[test]
fn untyped_caller_passes_the_variant_on() {
    for error in tagged() {
        let untyped = CallError::<AnyError>::from_failure(&failure_of(error.clone())).domain().unwrap();
        assert_eq!(received(&failure_of(untyped)), CallError::Domain(error));
    }
}

#[test]
fn cancellation_stays_one_if_the_tag_is_named_code() {
    let error = received::<Coded>(&failure_of(Coded::Terminal(Terminal::cancelled())));
    assert!(Terminal::from(error).is_cancelled());
}

#[test]
fn error_that_reads_back_has_only_its_json() {
    let cases = [
        (failure_of(Tagged::SoldOut { items_left: 1 }), r#"{"type":"sold_out","itemsLeft":1}"#),
        (failure_of(Untagged::Euros(4)), "4"),
        (failure_of(Adjacent::Pair(1, 2)), r#"{"kind":"Pair","detail":[1,2]}"#),
        (failure_of(Plain::Stock(Tagged::Deleted)), r#"{"Stock":{"type":"gone"}}"#),
    ];
    for (failure, json) in cases {
        assert_eq!((failure.metadata.len(), failure.fact(ERROR_METADATA)), (1, Some(json)));
    }
}

#[test]
fn ambiguous_error_keeps_its_json_and_hides_skipped_fields() {
    let failure = failure_of(Private::Second { id: 1, password: "secret".into() });
    assert_eq!(failure.fact(ERROR_METADATA), Some(r#"{"id":1}"#));
    assert!(failure.metadata.iter().all(|entry| !entry.value.contains("secret")), "{failure:?}");
    assert_eq!(received(&failure), CallError::Domain(Private::Second { id: 1, password: String::new() }));
    assert_kept([Private::First { id: 1 }]);
}

#[test]
fn variant_that_a_conversion_loses_does_not_become_another() {
    let failure = failure_of(Converted::VeryLate);
    assert_eq!(failure.fact(ERROR_METADATA), Some("true"));
    assert_eq!(received::<Converted>(&failure), CallError::Terminal { code: 409, message: "VeryLate".into() });
}

#[test]
fn failure_of_an_earlier_release_decodes_from_its_json() {
    let mut failure = failure_of(Untagged::Cents(450));
    failure.metadata.retain(|entry| entry.key == ERROR_METADATA);
    assert_eq!(received(&failure), CallError::Domain(Untagged::Euros(450)));
}
