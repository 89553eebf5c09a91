//! Indexes, and the results of their queries.

use std::fmt;
use std::str::FromStr;
use std::time::SystemTime;

use abide_model::index::{IndexField, ValueKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Millis, Time, is_default};

/// The indexes of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexList {
    /// One entry for each version, by service, name and age.
    pub indexes: Vec<IndexSummary>,
}

/// One version of an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexSummary {
    /// The stored name of its service.
    pub service: String,
    /// The name, which all versions share.
    pub name: String,
    /// The hash of the definition.
    pub version: String,
    /// The fields, in the order of the index.
    pub fields: Vec<IndexColumn>,
    /// Whether it stores a count for each value of the first field.
    pub counted: bool,
    /// Whether each value of its field may belong to only one object of a scope.
    pub unique: bool,
    /// Whether the ingress of the responding node serves it.
    pub public: bool,
    /// Whether the queries of the responding node use this version.
    pub current: bool,
    /// Its state in all partitions together.
    pub status: IndexStatus,
    /// The reason why it exists.
    pub usage: IndexUsage,
    /// The number of partitions of the cluster.
    pub partitions: u32,
    /// The number of partitions that have finished the backfill.
    pub ready_partitions: u32,
    /// The number of partitions that lack it.
    pub missing_partitions: u32,
    /// The number of objects that the backfill has visited. Later changes do not count.
    pub backfilled: u64,
    /// The time at which it was added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Time>,
    /// The differences of this version from the current one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub differences: Vec<String>,
}

impl IndexSummary {
    /// Describes the progress of an index that is not ready.
    #[must_use]
    pub fn progress(&self) -> Option<String> {
        let Self { partitions, ready_partitions, missing_partitions, backfilled, .. } = self;
        Some(match self.status {
            IndexStatus::Building => format!("{backfilled} objects, {ready_partitions} of {partitions} partitions"),
            IndexStatus::Missing => format!("in {missing_partitions} of {partitions} partitions"),
            IndexStatus::Dropping => format!("gone in {missing_partitions} of {partitions} partitions"),
            IndexStatus::Ready | IndexStatus::Unknown => return None,
        })
    }

    /// Lists the fields, as in `owner, placed_at:time`. The names are not escaped.
    #[must_use]
    pub fn field_list(&self) -> String {
        self.fields.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

/// The state of an index in all partitions together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum IndexStatus {
    /// It answers queries.
    Ready,
    /// Some partitions still index their stored objects.
    Building,
    /// Some partitions lack it.
    Missing,
    /// Its rows are being removed.
    Dropping,
    /// A status of a later build.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The reason why a version of an index exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum IndexUsage {
    /// A running node declares this version.
    Declared,
    /// An operator created it.
    Operator,
    /// Running nodes declare only other versions. This one is kept for a rollback.
    Replaced,
    /// No running node declares any version.
    Unused,
    /// A node did not report its code.
    #[default]
    #[serde(other)]
    Unknown,
}

impl IndexUsage {
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Declared => "declared",
            Self::Operator => "operator",
            Self::Replaced => "replaced",
            Self::Unused => "unused",
            Self::Unknown => "unknown",
        }
    }
}

/// A field of an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexColumn {
    /// The stored name.
    pub name: String,
    /// `any`, `bool`, `number`, `text`, `time`, `millis` or `enum`.
    pub kind: String,
    /// The JSON of an enum's variants, in ascending order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub variants: Vec<String>,
}

const fn kind_word(kind: ValueKind) -> &'static str {
    match kind {
        ValueKind::Any => "any",
        ValueKind::Bool => "bool",
        ValueKind::Number => "number",
        ValueKind::Text => "text",
        ValueKind::Time => "time",
        ValueKind::Enum => "enum",
        ValueKind::Millis => "millis",
    }
}

impl IndexColumn {
    /// Returns the time that `value` means in a field of the kind `millis`, unless it lies beyond the year 9999.
    #[must_use]
    pub fn time(&self, value: &RawValue) -> Option<Time> {
        let at = Millis(value.get().parse().ok()?);
        let has_date = Millis::from(SystemTime::from(at)) == at;
        (self.kind == kind_word(ValueKind::Millis) && has_date).then_some(Time(at))
    }
}

impl From<&IndexField> for IndexColumn {
    fn from(field: &IndexField) -> Self {
        Self {
            name: field.name.clone(),
            kind: kind_word(field.kind()).to_owned(),
            variants: field.variants.iter().filter_map(|variant| variant.spellings.first().cloned()).collect(),
        }
    }
}

impl fmt::Display for IndexColumn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == kind_word(ValueKind::Any) && !self.name.contains(':') {
            return f.write_str(&self.name);
        }
        write!(f, "{}:{}", self.name, self.kind)
    }
}

/// An index on the state of a deployment's service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IndexBody {
    /// One to four state fields. A name may end in `:any`, `:bool`, `:number`, `:text`, `:time` or `:millis`.
    pub fields: Vec<String>,
    /// Whether to store a count for each value of the first field.
    #[serde(default)]
    pub counted: bool,
    /// Whether the ingress serves the index.
    #[serde(default)]
    pub public: bool,
}

/// A field of an [`IndexBody`], parsed from `name` or `name:kind`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorField(pub IndexField);

/// The reason why a text is not an [`OperatorField`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperatorFieldError {
    #[error(
        "the kind in `{0}` is not `any`, `bool`, `number`, `text`, `time` or `millis`; add `:any` to a name with a colon"
    )]
    Kind(String),
    #[error("`{0}` looks like a list: pass each field separately, or add `:any` to a name with a comma")]
    List(String),
}

impl FromStr for OperatorField {
    type Err = OperatorFieldError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        use ValueKind::{Any, Bool, Millis, Number, Text, Time};
        // No code describes the state, so a mistaken name would silently index null for every object.
        if text.contains(',') && !text.ends_with(":any") {
            return Err(OperatorFieldError::List(text.to_owned()));
        }
        let (name, word) = text.rsplit_once(':').unwrap_or((text, kind_word(Any)));
        let kind = [Any, Bool, Number, Text, Time, Millis].into_iter().find(|kind| kind_word(*kind) == word);
        kind.map(|kind| Self(IndexField::new(name, kind))).ok_or_else(|| OperatorFieldError::Kind(text.to_owned()))
    }
}

/// A page of the objects that match a query, in the order of the index.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct IndexMatches {
    /// The objects.
    pub hits: Vec<IndexMatch>,
    /// The cursor of the next page. Pass it as `after`.
    pub next: Option<String>,
    /// The number of objects that the range omits, because their value has another kind than the field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub other_kinds: u64,
    /// Whether the index may hold values from before `migrate`, which `abide state migrate` replaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unmigrated: bool,
}

/// An object that matches a query.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct IndexMatch {
    /// Its key, without the scope.
    pub key: String,
    /// The value of each field of the index.
    pub values: Vec<Box<RawValue>>,
    /// Whether a long string is cut, or null stands for a value without an order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub partial: bool,
}

/// The number of objects that match a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexTotal {
    /// The number.
    pub count: u64,
    /// Whether all matches were counted. Otherwise `count` is a lower bound.
    pub exact: bool,
    /// The number of objects that the range omits, because their value has another kind than the field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub other_kinds: u64,
    /// Whether the index may hold values from before `migrate`, which `abide state migrate` replaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unmigrated: bool,
}
