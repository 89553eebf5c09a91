//! Reads `null` as NaN where a type expects a float.
//!
//! Earlier releases stored NaN and infinities as `null`. Without this adapter every handler of such an object fails. It
//! does not reach values that serde buffers: flattened structs, and untagged or internally tagged enums.
//!
//! The adapter also reports to [`observed`], because a second one would compile each decoder again.

use std::any::type_name;
use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::observed::{self, OpenPart, Request};
use super::tagged;
use crate::json::marked::{self, Author};

/// Decodes `json`, with NaN for each `null` that stands for a float.
pub(crate) fn from_slice<T: serde::de::DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    // Nearly all values fit without the adapter, and its errors say less.
    marked::from_slice(json, Author::Any)
        .or_else(|error| T::deserialize(NullAsNan(&mut serde_json::Deserializer::from_slice(json))).map_err(|_| error))
}

/// Wraps a deserializer, and every serde type through which it reaches nested values.
pub(super) struct NullAsNan<T>(pub(super) T);

macro_rules! forward {
    ($wrap:path => $($method:ident($($name:ident: $type:ty),*) $($note:block)?)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            $($note)?
            self.0.$method($($name,)* $wrap(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for NullAsNan<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        tagged::deserialize_any(self.0, visitor)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_f32(Option::deserialize(self.0)?.unwrap_or(f32::NAN))
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_f64(Option::deserialize(self.0)?.unwrap_or(f64::NAN))
    }

    forward! { std::convert::identity =>
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_bytes() deserialize_byte_buf() deserialize_identifier() deserialize_ignored_any()
        deserialize_unit() deserialize_unit_struct(name: &'static str)
    }

    forward! { NullAsNan =>
        deserialize_seq() deserialize_tuple(len: usize)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_option() { observed::note_option(); }
        deserialize_map() { observed::note_map(type_name::<V>()); }
        deserialize_struct(name: &'static str, fields: &'static [&'static str]) { observed::note(Request::Struct); }
        deserialize_enum(name: &'static str, variants: &'static [&'static str]) { observed::note(Request::Enum); }
    }
}

macro_rules! visit {
    ($($method:ident($access:ident))*) => {$(
        fn $method<A: $access<'de>>(self, access: A) -> Result<Self::Value, A::Error> {
            self.0.$method(NullAsNan(access))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for NullAsNan<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    visit! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for NullAsNan<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        observed::note_seed(type_name::<S>());
        let _part = OpenPart::new();
        self.0.deserialize(NullAsNan(deserializer))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for NullAsNan<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(NullAsNan(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for NullAsNan<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(NullAsNan(seed))
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for NullAsNan<A> {
    type Error = A::Error;
    type Variant = NullAsNan<A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.0.variant_seed(seed).map(|(name, variant)| (name, NullAsNan(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for NullAsNan<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(NullAsNan(seed))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        let _content = OpenPart::new();
        observed::note(Request::Struct);
        self.0.struct_variant(fields, NullAsNan(visitor))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        let _content = OpenPart::new();
        self.0.tuple_variant(len, NullAsNan(visitor))
    }
}
