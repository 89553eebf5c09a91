//! Decodes JSON that has [marks](super::marks). Only such JSON pays for this slower deserializer.
//!
//! A mark is a hint. A type that cannot take it, such as an `Option<u8>` that was an `Option<Option<u8>>`, gets the `null`.

use std::any::type_name;
use std::borrow::Cow;
use std::cell::RefCell;
use std::marker::PhantomData;

use serde::de::value::{BorrowedStrDeserializer, MapDeserializer};
use serde::de::{
    Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::de::SliceRead;
use serde_json::value::RawValue;
use serde_json::{Error, Result};

use super::RAW_VALUE;
use super::compare::DEPTH_MAX;
use super::marks::{Mark, has_marks};

/// Stands for all types that take any JSON. Serde's buffers are among them, and their readers fail only later.
const ANY_TYPE: &str = "";

/// The author of a text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    /// A handler has returned it.
    Handler,
    /// Possibly a client. Programs rely on finite numbers in their input, so the marks of numbers do not count.
    Any,
}

/// Decodes `json` with its marks.
pub(crate) fn from_slice<T: DeserializeOwned>(json: &[u8], author: Author) -> Result<T> {
    if has_marks(json) {
        let mut decoded = None;
        MarkReader::run(author, &mut |reader| {
            decoded = reader.decode(PhantomData, json).ok();
            decoded.is_some()
        });
        if let Some(value) = decoded {
            return Ok(value);
        }
    }
    serde_json::from_slice(json)
}

/// The state that the tries of one decoding share.
pub(crate) struct MarkReader {
    author: Author,
    /// The names of the types that have failed on a mark.
    unfit_types: RefCell<Vec<&'static str>>,
}

impl MarkReader {
    /// Calls `decodes` until it returns `true`. Each failure excludes one more type from the marks, which bounds the tries.
    #[cold]
    pub(crate) fn run(author: Author, decodes: &mut dyn FnMut(&Self) -> bool) {
        let reader = Self { author, unfit_types: RefCell::default() };
        loop {
            let known = reader.unfit_types.borrow().len();
            if decodes(&reader) || !reader.exclude(known, ANY_TYPE) {
                return;
            }
        }
    }

    pub(crate) fn decode<'de, S: DeserializeSeed<'de>>(&self, seed: S, json: &'de [u8]) -> Result<S::Value> {
        Part::new(&Node::parse(json)?, self).feed(seed)
    }

    /// Excludes `rust_type`, unless another type has failed since `known` had. Returns whether any is new.
    fn exclude(&self, known: usize, rust_type: &'static str) -> bool {
        let mut types = self.unfit_types.borrow_mut();
        if types.len() == known && !types.contains(&rust_type) {
            types.push(rust_type);
        }
        types.len() > known
    }
}

/// A parsed value.
struct Node<'de> {
    json: &'de str,
    mark: Option<Mark>,
    /// The elements of an array, or the names and values of an object in turn.
    parts: Vec<Self>,
}

impl<'de> Node<'de> {
    fn parse(json: &'de [u8]) -> Result<Self> {
        // The parser below relies on valid JSON.
        serde_json::from_slice::<&RawValue>(json)?;
        Self::take(&mut str::from_utf8(json).map_err(Error::custom)?, DEPTH_MAX)
    }

    /// Removes the first value from `rest`.
    fn take(rest: &mut &'de str, depth: usize) -> Result<Self> {
        let skip_separators = |text: &'de str| text.trim_start_matches([' ', '\t', '\n', '\r', ',', ':']);
        let start = skip_separators(rest);
        let mut parts = Vec::new();
        if let Some(content) = start.strip_prefix(['[', '{']) {
            if depth <= 1 {
                return Err(Error::custom("the value is nested too deeply"));
            }
            *rest = skip_separators(content);
            while !rest.starts_with([']', '}']) {
                parts.push(Self::take(rest, depth - 1)?);
                *rest = skip_separators(rest);
            }
            *rest = &rest[1..];
        } else {
            let scalar = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(start))?;
            *rest = &start[scalar.get().len()..];
        }
        let json = &start[..start.len() - rest.len()];
        let mark = Mark::leading(rest.as_bytes()).filter(|_| json == "null").map(|(mark, _)| mark);
        Ok(Self { json, mark, parts })
    }
}

/// The deserializer of one node.
#[derive(Clone, Copy)]
struct Part<'a, 'de> {
    node: &'a Node<'de>,
    reader: &'a MarkReader,
    /// The number of `Some`s that are left around a `null`.
    somes: usize,
    is_key: bool,
    /// Whether a function of `deserialize_with` reads it.
    is_converted: bool,
}

impl<'a, 'de> Part<'a, 'de> {
    fn new(node: &'a Node<'de>, reader: &'a MarkReader) -> Self {
        let somes = if let Some(Mark::Somes(count)) = node.mark { count } else { 0 };
        Self { node, reader, somes, is_key: false, is_converted: false }
    }

    fn feed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.for_seed(type_name::<S>()))
    }

    fn for_seed(self, seed_type: &str) -> Self {
        Self { is_converted: seed_type.contains("__DeserializeWith"), ..self }
    }

    fn number(self) -> Option<f64> {
        self.node.mark.filter(|_| self.reader.author == Author::Handler)?.number()
    }

    fn accepts_marks(self, rust_type: &'static str) -> bool {
        !self.reader.unfit_types.borrow().contains(&rust_type)
    }

    /// JSON quotes the numbers and booleans that are keys.
    fn plain(self, is_text: bool) -> serde_json::Deserializer<SliceRead<'de>> {
        let json = if self.is_key && !is_text { self.node.json.trim_matches('"') } else { self.node.json };
        serde_json::Deserializer::from_slice(json.as_bytes())
    }

    fn parts(self) -> Parts<'a, 'de> {
        Parts { rest: self.node.parts.iter(), reader: self.reader }
    }

    fn first_byte(self) -> u8 {
        self.node.json.bytes().next().unwrap_or_default()
    }

    /// Visits one of the `Some`s around a marked `null`.
    fn visit_marked<V: Visitor<'de>>(self, rust_type: &'static str, visitor: V) -> Result<V::Value> {
        let known = self.reader.unfit_types.borrow().len();
        let value = visitor.visit_some(Self { somes: self.somes.saturating_sub(1), is_converted: false, ..self });
        if value.is_err() {
            self.reader.exclude(known, rust_type);
        }
        value
    }

    fn visit_container<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let mut parts = self.parts();
        let value = match self.first_byte() {
            b'[' => visitor.visit_seq(&mut parts),
            b'{' => visitor.visit_map(&mut parts),
            _ => Err(unfit()),
        };
        if parts.is_finished() { value } else { Err(unfit()) }
    }

    /// Returns the text of a string or of a key.
    fn text(self) -> Result<Cow<'de, str>> {
        let json = self.node.json;
        match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(text) if !text.contains('\\') => Ok(Cow::Borrowed(text)),
            _ => serde_json::from_str(json).map(Cow::Owned),
        }
    }

    fn variant(self) -> Result<Variant<'a, 'de>> {
        let part = |node| Self::new(node, self.reader);
        match (self.first_byte(), &self.node.parts[..]) {
            (b'"', _) => Ok(Variant { name: self, content: None }),
            (b'{', [name, content]) => Ok(Variant { name: part(name), content: Some(part(content)) }),
            _ => Err(unfit()),
        }
    }
}

/// No caller sees this error, because a decoding without marks follows.
fn unfit() -> Error {
    Error::custom("the value does not fit its type")
}

macro_rules! scalars {
    ($is_text:literal: $($method:ident($($name:ident)?))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: &'static str,)? visitor: V) -> Result<V::Value> {
            let mut json = self.plain($is_text);
            let value = json.$method($($name,)? visitor)?;
            json.end().map(|()| value)
        }
    )*};
}

macro_rules! containers {
    ($($method:ident($($type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $type,)* visitor: V) -> Result<V::Value> {
            self.visit_container(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Part<'_, 'de> {
    type Error = Error;

    scalars! { false:
        deserialize_bool() deserialize_unit() deserialize_unit_struct(name)
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
    }

    scalars! { true:
        deserialize_char() deserialize_str() deserialize_string()
        deserialize_bytes() deserialize_byte_buf()
    }

    containers! {
        deserialize_seq() deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize)
        deserialize_map() deserialize_struct(&'static str, &'static [&'static str])
    }

    /// Each struct and enum has a visitor of its own for its names, so this compiles no parser for it.
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.text()? {
            Cow::Borrowed(name) => visitor.visit_borrowed_str(name),
            Cow::Owned(name) => visitor.visit_str(&name),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.number() {
            Some(number) => visitor.visit_f64(number),
            None => self.plain(false).deserialize_f32(visitor),
        }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.number() {
            Some(number) => visitor.visit_f64(number),
            None => self.plain(false).deserialize_f64(visitor),
        }
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.number() {
            _ if self.node.json.starts_with(['[', '{']) => self.visit_container(visitor),
            Some(number) if self.accepts_marks(ANY_TYPE) => visitor.visit_f64(number),
            None if self.somes > 0 && self.accepts_marks(ANY_TYPE) => self.visit_marked(ANY_TYPE, visitor),
            _ => self.plain(true).deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value> {
        if self.node.json != "null" {
            return visitor.visit_some(self);
        }
        let rust_type = type_name::<V::Value>();
        // The usual function for a field of a patch reads an `Option<T>`, and adds the outer `Some` itself.
        if self.is_converted && !rust_type.starts_with("core::option::Option<core::option::Option<") {
            self.somes = self.somes.saturating_sub(1);
        }
        let is_marked = self.somes > 0 || self.number().is_some();
        if is_marked && self.accepts_marks(rust_type) {
            self.visit_marked(rust_type, visitor)
        } else {
            visitor.visit_none()
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        if name != RAW_VALUE {
            return visitor.visit_newtype_struct(self);
        }
        visitor.visit_map(MapDeserializer::new([(name, BorrowedStrDeserializer::new(self.node.json))].into_iter()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_enum(self.variant()?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }
}

struct Parts<'a, 'de> {
    rest: std::slice::Iter<'a, Node<'de>>,
    reader: &'a MarkReader,
}

impl<'a, 'de> Parts<'a, 'de> {
    fn is_finished(&self) -> bool {
        self.rest.len() == 0
    }

    fn next_part(&mut self, is_key: bool) -> Option<Part<'a, 'de>> {
        Some(Part { is_key, ..Part::new(self.rest.next()?, self.reader) })
    }

    fn feed_next<S: DeserializeSeed<'de>>(&mut self, is_key: bool, seed: S) -> Result<Option<S::Value>> {
        let Some(part) = self.next_part(is_key) else { return Ok(None) };
        Ok(Some(part.feed(seed)?))
    }
}

impl<'de> SeqAccess<'de> for Parts<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.feed_next(false, seed)
    }
}

impl<'de> MapAccess<'de> for Parts<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.feed_next(true, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.next_part(false).ok_or_else(unfit)?.feed(seed)
    }
}

struct Variant<'a, 'de> {
    name: Part<'a, 'de>,
    content: Option<Part<'a, 'de>>,
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((self.name.feed(seed)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        self.content.map_or(Ok(()), <()>::deserialize)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        self.content.ok_or_else(unfit)?.feed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.content.ok_or_else(unfit)?.visit_container(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value> {
        self.content.ok_or_else(unfit)?.visit_container(visitor)
    }
}
