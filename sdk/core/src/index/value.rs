//! The types that can be indexed, and their order.
//!
//! Replicas sort stored JSON without the user's code. A type is accepted only if that order equals its order in Rust.

use std::any::type_name;
use std::cmp::Ordering;

use abide_model::id::Millis;
use abide_model::index::{IndexVariant, ValueKind};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::json::Scan;

/// The type of an indexed field. An index has the order that the type has in Rust.
///
/// Integers, floats, `bool`, `char`, `String`, [`Millis`] and their `Option`s implement it. The features `jiff` and
/// `chrono` add the dates and times of those crates, and `uuid` adds `Uuid`. Derive it for enums without fields, and
/// for newtypes.
#[diagnostic::on_unimplemented(
    message = "a field of the type `{Self}` cannot be indexed",
    label = "an index does not know the order of this type",
    note = "an index takes integers, floats, `bool`, `char`, `String`, `Millis`, and an `Option` of them",
    note = "for a newtype or an enum without fields, add `#[derive(abide::IndexValue)]`",
    note = "for dates and times, enable the feature `jiff` or `chrono` of `abide`; for `Uuid`, enable `uuid`",
    note = "for any other type, keep a number or a string in a field of its own, and index that field"
)]
pub trait IndexValue: Serialize + DeserializeOwned + 'static {
    #[doc(hidden)]
    fn __order() -> Result<ValueOrder, UnfitValue>;
}

/// The order of a type's JSON.
#[derive(Debug)]
pub struct ValueOrder {
    pub(crate) kind: ValueKind,
    pub(crate) variants: Vec<IndexVariant>,
    pub(crate) is_required: bool,
}

/// The reason why an index cannot represent a type or a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum UnfitValue {
    #[error("the value does not encode: {0}")]
    Encoding(String),
    #[error("each variant of `{0}` needs its own name in JSON and its own place in `Ord`: derive both")]
    Variants(&'static str),
    #[error("`{0}` is stored differently from its content: derive `Serialize`, or index another field")]
    OwnJson(&'static str),
    #[error("`{0}` sorts differently from its content: derive `PartialOrd`, or index another field")]
    OwnOrder(&'static str),
}

impl ValueOrder {
    fn of_kind(kind: ValueKind) -> Self {
        Self { kind, variants: Vec::new(), is_required: true }
    }

    /// Sorts all variants of an enum. Each comes with its aliases.
    pub fn of_enum<T: Serialize + Ord>(mut all: Vec<(T, Vec<&str>)>) -> Result<Self, UnfitValue> {
        all.sort_by(|(left, _), (right, _)| left.cmp(right));
        if !all.is_sorted_by(|(left, _), (right, _)| left.cmp(right).is_lt()) {
            return Err(UnfitValue::Variants(type_name::<T>()));
        }
        let mut variants: Vec<IndexVariant> = Vec::new();
        for (variant, aliases) in all {
            let spellings = std::iter::once(to_json(&variant)).chain(aliases.iter().map(to_json));
            let spellings = spellings.collect::<Result<Vec<_>, _>>()?;
            let is_taken = |json: &String| variants.iter().any(|earlier| earlier.spellings.contains(json));
            if spellings.iter().any(|json| json == "null" || json.starts_with(['{', '[']) || is_taken(json)) {
                return Err(UnfitValue::Variants(type_name::<T>()));
            }
            variants.push(IndexVariant { spellings });
        }
        Ok(Self { variants, ..Self::of_kind(ValueKind::Enum) })
    }

    /// Returns the order of a newtype's content. A derive cannot see a written `Serialize` or `PartialOrd`, so this
    /// compares both with the content's on sample values.
    pub fn of_newtype<C: IndexValue, T: Serialize + PartialOrd>(wrap: fn(C) -> T) -> Result<Self, UnfitValue> {
        let order = C::__order()?;
        let mut previous: Option<T> = None;
        for content in order.samples().into_iter().filter_map(|json| serde_json::from_str::<C>(json).ok()) {
            let json = to_json(&content)?;
            let value = wrap(content);
            if to_json(&value)? != json {
                return Err(UnfitValue::OwnJson(type_name::<T>()));
            }
            if previous.is_some_and(|previous| previous.partial_cmp(&value) != Some(Ordering::Less)) {
                return Err(UnfitValue::OwnOrder(type_name::<T>()));
            }
            previous = Some(value);
        }
        Ok(order)
    }

    /// Returns ascending JSON values. Each type of the kind can read at least two of them.
    fn samples(&self) -> Vec<&str> {
        let fixed = match self.kind {
            ValueKind::Any | ValueKind::Enum => "null",
            ValueKind::Bool => "null false true",
            ValueKind::Number | ValueKind::Millis => "null -100 -2 -1 0 1 1.25 2 10 100 255 65535 4294967295",
            ValueKind::Text => {
                r#"null "" "00000000-0000-0000-0000-000000000002" "09:00:00" "1.10.0" "1.9.0" "10"
                "10000000-0000-0000-0000-000000000001" "11:00:00" "9" "B" "a" "aa" "b" "ä""#
            }
            ValueKind::Time => {
                r#"null "2001-12-01" "2002-01-01" "2003-12-01T10:00:00" "2004-01-01T09:00:00"
                "2005-12-01T10:00:00Z" "2006-01-01T09:00:00Z"
                "2007-12-01T10:00:00+00:00[UTC]" "2008-01-01T09:00:00+00:00[UTC]""#
            }
        };
        let variants = self.variants.iter().map(|variant| variant.spellings[0].as_str());
        fixed.split_whitespace().chain(variants).collect()
    }
}

/// Returns the JSON of a value. Refuses NaN and infinities, because JSON would turn them into null.
pub(crate) fn to_json<T: Serialize>(value: &T) -> Result<String, UnfitValue> {
    let json = serde_json::to_string(value).map_err(|error| UnfitValue::Encoding(error.to_string()))?;
    let loss = if json.contains("null") { Scan::of(value, false).lost_number() } else { None };
    loss.map_or(Ok(json), |reason| Err(UnfitValue::Encoding(reason)))
}

macro_rules! index_values {
    ($kind:ident: $($value:ty),+) => {$(
        #[diagnostic::do_not_recommend]
        impl IndexValue for $value {
            fn __order() -> Result<ValueOrder, UnfitValue> {
                Ok(ValueOrder::of_kind(ValueKind::$kind))
            }
        }
    )+};
}

index_values!(Bool: bool);
index_values!(Number: u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize, f32, f64);
index_values!(Millis: Millis);
index_values!(Text: char, String);
#[cfg(feature = "jiff")]
index_values!(Time: jiff::Timestamp, jiff::ZonedDateTime, jiff::civil::Date, jiff::civil::DateTime);
#[cfg(feature = "chrono")]
index_values!(Time: chrono::NaiveDate, chrono::NaiveDateTime);
// A time of day has fixed widths before its fraction, so its text sorts correctly.
#[cfg(feature = "jiff")]
index_values!(Text: jiff::civil::Time);
#[cfg(feature = "chrono")]
index_values!(Text: chrono::NaiveTime);
// The text has a fixed width and lower-case digits, so it sorts like the bytes.
#[cfg(feature = "uuid")]
index_values!(Text: uuid::Uuid);

#[cfg(feature = "chrono")]
#[diagnostic::do_not_recommend]
impl<Zone: chrono::TimeZone + 'static> IndexValue for chrono::DateTime<Zone>
where
    Self: Serialize + DeserializeOwned,
{
    fn __order() -> Result<ValueOrder, UnfitValue> {
        Ok(ValueOrder::of_kind(ValueKind::Time))
    }
}

#[diagnostic::do_not_recommend]
impl<T: IndexValue> IndexValue for Option<T> {
    fn __order() -> Result<ValueOrder, UnfitValue> {
        Ok(ValueOrder { is_required: false, ..T::__order()? })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde::{Serialize, Serializer};

    #[test]
    fn value_that_panics_in_a_second_pass_encodes() {
        struct Consumed(Cell<Option<u8>>);

        impl Serialize for Consumed {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.0.take().unwrap().serialize(serializer)
            }
        }

        assert_eq!(super::to_json(&Consumed(Some(7).into())).unwrap(), "7");
    }
}
