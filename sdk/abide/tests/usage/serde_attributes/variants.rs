//! Enums with each representation and each variant attribute. An object is a struct, so they are always nested.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use super::sample::{Sample, Soundness, confused, lossy, samples, sound};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", rename_all_fields = "PascalCase")]
pub(super) enum ExternalTag {
    #[serde(rename = "first", alias = "former", bound = "")]
    Renamed,
    #[serde(bound(serialize = "", deserialize = ""))]
    SharedCase { two_words: u8 },
    #[serde(rename_all = "SCREAMING-KEBAB-CASE")]
    OwnCase { two_words: u8 },
    #[serde(skip_deserializing)]
    Unread,
    #[serde(skip)]
    Skipped,
}

samples! { ExternalTag:
    sound(Self::Renamed),
    sound(Self::SharedCase { two_words: 1 }),
    sound(Self::OwnCase { two_words: 2 }),
    lossy(Self::Unread),
    lossy(Self::Skipped),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all_fields(serialize = "camelCase", deserialize = "snake_case"))]
pub(super) enum OneWayVariant {
    Open,
    #[serde(rename(serialize = "Open", deserialize = "Reopened"))]
    Reopened,
    SharedCase {
        two_words: Option<u8>,
    },
    #[serde(rename_all(serialize = "UPPERCASE", deserialize = "lowercase"))]
    OwnCase {
        word: u8,
    },
    #[serde(skip_serializing)]
    Unwritten,
}

samples! { OneWayVariant:
    sound(Self::Open),
    sound(Self::SharedCase { two_words: None }),
    Sample { value: Self::Reopened, soundness: Soundness::Namesake },
    lossy(Self::SharedCase { two_words: Some(1) }),
    lossy(Self::OwnCase { word: 1 }),
    lossy(Self::Unwritten),
}

/// Serde buffers the members, and its buffer supports no numbers as keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(super) enum InternalTag {
    Counts {
        by_id: BTreeMap<u8, u8>,
    },
    Labels(BTreeMap<String, u8>),
    Number(u8),
    #[serde(rename(serialize = "Gone"))]
    Retired,
    #[serde(other)]
    Unknown,
}

samples! { InternalTag:
    sound(Self::Counts { by_id: [].into() }),
    sound(Self::Labels([("colour".into(), 1)].into())),
    sound(Self::Unknown),
    lossy(Self::Counts { by_id: [(1, 1)].into() }),
    lossy(Self::Labels([("kind".into(), 1)].into())),
    lossy(Self::Number(1)),
    lossy(Self::Retired),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", content = "data")]
pub(super) enum AdjacentTag {
    Empty,
    Limit(Option<Option<u8>>),
}

samples!(AdjacentTag: sound(Self::Empty), sound(Self::Limit(Some(Some(1)))), sound(Self::Limit(Some(None))));

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum PartlyTagged {
    Known,
    #[serde(untagged)]
    Custom(String),
}

samples!(PartlyTagged: sound(Self::Known), sound(Self::Custom("new".into())), confused(Self::Custom("Known".into())));

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    Narrow(u8),
    Wide(u64),
    Short { id: u8 },
    Long { id: u8, extra: u8 },
}

samples! { Untagged:
    sound(Self::Narrow(1)),
    sound(Self::Wide(256)),
    sound(Self::Short { id: 1 }),
    confused(Self::Wide(1)),
    confused(Self::Long { id: 1, extra: 2 }),
}

/// Both variants make the same calls to a serializer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Ambiguous {
    Euros(u8),
    Cents(u8),
}

impl Default for Ambiguous {
    fn default() -> Self {
        Self::Euros(0)
    }
}

samples!(Ambiguous: sound(Self::Euros(0)), sound(Self::Euros(1)), confused(Self::Cents(0)), confused(Self::Cents(1)));

/// Serde derives no `Serialize` for identifiers.
#[derive(Clone, Debug, Deserialize)]
#[serde(field_identifier)]
pub(super) enum FieldIdentifier {
    Known,
    Other(String),
}

impl Serialize for FieldIdentifier {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Known => serializer.serialize_unit_variant("FieldIdentifier", 0, "Known"),
            Self::Other(name) => serializer.serialize_str(name),
        }
    }
}

samples!(FieldIdentifier: sound(Self::Known), sound(Self::Other("new".into())), lossy(Self::Other("Known".into())));

#[derive(Clone, Debug, Deserialize)]
#[serde(variant_identifier)]
pub(super) enum VariantIdentifier {
    Known,
    #[serde(rename = "other")]
    Renamed,
}

impl Serialize for VariantIdentifier {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{self:?}"))
    }
}

samples!(VariantIdentifier: sound(Self::Known), lossy(Self::Renamed));
