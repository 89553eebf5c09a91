//! The results of queries. Flows journal their JSON, so its names must not change.

use std::fmt;
use std::marker::PhantomData;

use abide_model::index::IndexQuery;
use abide_model::protocol::scope::Scope;
use bytes::Bytes;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::error::Terminal;
use crate::transport::TransportError;

/// One page of a query's result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HitPage<V> {
    /// The objects, ordered by their values and then by their keys.
    pub hits: Vec<Hit<V>>,
    /// The cursor for [`crate::TypedQuery::after`], or `None` on the last page.
    pub next: Option<String>,
    /// Whether the index may hold values from before `migrate`, which `abide state migrate` replaces.
    #[serde(rename = "unmigrated", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unmigrated: bool,
}

/// An object that matches a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Hit<V> {
    /// The object's key. In a scope it is qualified like [`crate::Flow::key`], so a call with it reaches this object.
    pub key: String,
    /// The tuple of the indexed values.
    pub values: V,
    /// Whether a value is incomplete, such as a string of more than 256 bytes.
    #[serde(rename = "partial", skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

// A derived implementation would not name the object whose values do not decode.
impl<'de, V: Deserialize<'de>> Deserialize<'de> for Hit<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("Hit", &["key", "values", "partial"], HitVisitor(PhantomData))
    }
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "lowercase")]
enum HitMember {
    Key,
    Values,
    Partial,
    #[serde(other)]
    Other,
}

struct HitVisitor<V>(PhantomData<V>);

impl<'de, V: Deserialize<'de>> Visitor<'de> for HitVisitor<V> {
    type Value = Hit<V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a hit with a key and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Hit<V>, A::Error> {
        let mut key: Option<String> = None;
        let mut values = None;
        let mut is_partial = false;
        while let Some(member) = map.next_key()? {
            match member {
                HitMember::Key => key = Some(map.next_value()?),
                HitMember::Values => {
                    let with_key = |error: A::Error| match &key {
                        Some(key) => A::Error::custom(format_args!("object {key:?}: {error}")),
                        None => error,
                    };
                    values = Some(map.next_value().map_err(with_key)?);
                }
                HitMember::Partial => is_partial = map.next_value()?,
                HitMember::Other => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(Hit {
            key: key.ok_or_else(|| A::Error::missing_field("key"))?,
            values: values.ok_or_else(|| A::Error::missing_field("values"))?,
            is_partial,
        })
    }
}

/// The number of objects that match a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HitCount {
    /// The number, or a lower bound of it.
    pub count: u64,
    /// `false` if the count stopped at its limit of rows.
    #[serde(rename = "exact")]
    pub is_exact: bool,
    /// Whether the index may hold values from before `migrate`, which `abide state migrate` replaces.
    #[serde(rename = "unmigrated", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unmigrated: bool,
}

/// One page of the keys of a type, see [`crate::Flow::keys`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys, in ascending order. A page can be empty although more follow.
    pub keys: Vec<String>,
    /// The argument for the next page, or `None` on the last one.
    pub next: Option<String>,
}

/// Adds the scope of `query` to the keys of its answer. A call with a plain key would reach another object.
pub(crate) fn qualify_keys(query: &IndexQuery, answer: Bytes) -> Result<Bytes, TransportError> {
    let scope = query.scope.as_deref().and_then(|name| Scope::new(name).ok());
    let Some(scope) = scope.filter(|_| !query.is_count) else { return Ok(answer) };
    let malformed = |error: serde_json::Error| {
        TransportError::Failure(Terminal::new(500, format!("the answer is not a page: {error}")).failure())
    };
    let mut page: HitPage<Box<RawValue>> = serde_json::from_slice(&answer).map_err(malformed)?;
    for hit in &mut page.hits {
        hit.key = scope.qualify(&hit.key);
    }
    serde_json::to_vec(&page).map(Bytes::from).map_err(malformed)
}
