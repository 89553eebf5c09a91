//! A serde deserializer whose outermost struct is a map of fields, each of them JSON.

use std::any::type_name;
use std::cell::Cell;
use std::collections::btree_map;

use abide_model::collection::CollectionId;
use bytes::Bytes;
use serde::de::{DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::de::{Read, SliceRead, StrRead};

use super::FieldError;
use super::nan::NullAsNan;
use super::observed::{self, OpenPart};
use crate::collection::source::EntrySource;
use crate::fields::Fields;
use crate::json::marked::{Author, MarkReader};
use crate::json::marks::has_marks;

thread_local! {
    /// The last reference that a `Map` or `Log` has decoded.
    pub(crate) static OPENED_COLLECTION: Cell<Option<CollectionId>> = const { Cell::new(None) };
}

pub(super) struct FieldsDeserializer<'de> {
    pub(super) fields: &'de Fields,
    /// Present if a field has marks.
    pub(super) marks: Option<&'de MarkReader>,
}

/// If a field has marks, calls `decodes` until it returns `true` or no way to read them is left.
pub(super) fn with_marks(fields: &Fields, decodes: &mut dyn FnMut(FieldsDeserializer<'_>) -> bool) {
    if fields.values().any(|json| has_marks(json)) {
        MarkReader::run(Author::Any, &mut |marks| decodes(FieldsDeserializer { fields, marks: Some(marks) }));
    }
}

impl<'de> Deserializer<'de> for FieldsDeserializer<'de> {
    type Error = FieldError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        visitor.visit_map(Entries { rest: self.fields.iter(), current: None, marks: self.marks })
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, FieldError> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option newtype_struct seq
        tuple tuple_struct map struct enum identifier ignored_any
    }
}

struct Entries<'de> {
    rest: btree_map::Iter<'de, String, Bytes>,
    current: Option<(&'de str, &'de Bytes)>,
    marks: Option<&'de MarkReader>,
}

impl<'de> MapAccess<'de> for Entries<'de> {
    type Error = FieldError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, FieldError> {
        let Some((name, value)) = self.rest.next() else { return Ok(None) };
        self.current = Some((name, value));
        seed.deserialize(name.as_str().into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, FieldError> {
        let (name, value) = self.current.take().ok_or_else(|| FieldError::plain("a value without a key"))?;
        OPENED_COLLECTION.set(None);
        let _field = OpenPart::new();
        observed::note_field(name, value);
        // One check of the whole field is much faster than one for each of its strings.
        let decoded = match (self.marks, str::from_utf8(value)) {
            (Some(marks), _) if has_marks(value) => marks.decode(seed, value),
            (_, Ok(text)) => decode(seed, StrRead::new(text)),
            // Ignored strings and byte strings need not be UTF-8.
            (_, Err(_)) => decode(seed, SliceRead::new(value)),
        };
        match decoded {
            Ok(read) => check_reference(name, value, type_name::<V::Value>()).map(|()| read),
            Err(error) => Err(unfit(name, value, error.to_string())),
        }
    }
}

fn decode<'de, V: DeserializeSeed<'de>>(seed: V, source: impl Read<'de>) -> serde_json::Result<V::Value> {
    let mut json = serde_json::Deserializer::new(source);
    let value = seed.deserialize(NullAsNan(&mut json))?;
    json.end()?;
    Ok(value)
}

/// Fails if a type such as `serde_json::Value` took a reference for content. Its first change would delete the entries.
fn check_reference(name: &str, value: &Bytes, rust_type: &str) -> Result<(), FieldError> {
    let is_unopened = value.starts_with(b"{") && OPENED_COLLECTION.get().is_none();
    // Serde's own types skip or buffer the fields that a struct does not declare.
    let is_declared = || !rust_type.starts_with("serde::") && !rust_type.starts_with("serde_core::");
    if is_unopened && CollectionId::referred_by(value).is_some_and(EntrySource::is_loading_owner_of) && is_declared() {
        return Err(unfit(name, value, "it refers to a collection, so its type must be `Map` or `Log`".to_owned()));
    }
    Ok(())
}

fn unfit(name: &str, value: &Bytes, reason: String) -> FieldError {
    FieldError { field: Some(name.to_owned()), found: Some(shortened(value)), reason }
}

fn shortened(value: &Bytes) -> String {
    const SHOWN: usize = 60;
    let text = String::from_utf8_lossy(value);
    let mut shown: String = text.chars().take(SHOWN).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown
}
