//! A deserializer that leads `Deserialize` along a path, and reports the request that it makes at the end.
//!
//! The report travels as an error, so most probes need no valid value. Tuple elements and map keys before the target
//! do, and receive a sample.

use std::any::type_name;
use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::origin::AcceptedCode;
use super::{Shape, buffers};

/// Maximum nesting of a sample. It ends types whose first variant is recursive.
const SAMPLE_DEPTH_MAX: usize = 64;
/// The name by which `RawValue` identifies itself to a deserializer.
const RAW_VALUE: &str = "$serde_json::private::RawValue";

pub(super) type Names = &'static [&'static str];

/// Decodes one type from a probe.
pub(super) type Reader = fn(Probe<'_>) -> Result<(), Reply>;

pub(super) fn read<T: DeserializeOwned>(probe: Probe<'_>) -> Result<(), Reply> {
    T::deserialize(probe.for_type::<T>()).map(drop)
}

/// One step into a value.
#[derive(Clone, Debug)]
pub(super) enum Turnoff {
    /// The content of an option, or the key of a map.
    Inner,
    /// The value of a map.
    Value,
    /// An element of a list or tuple.
    Element(usize),
    /// A member or variant.
    Named(&'static str),
    /// Ends a path: asks which member or variant has this name.
    Identify(&'static str),
    /// Ends a path: offers a struct exactly these members.
    Offer(Vec<&'static str>),
}

/// The request of a type at the end of a path.
#[derive(Debug)]
pub(super) enum Node {
    Leaf(Shape),
    /// A `RawValue`, which may belong to a collection.
    Raw,
    Option,
    List,
    Tuple(usize),
    Map,
    /// `rust_type` is `None` for a variant with members.
    Struct {
        rust_type: Option<&'static str>,
        members: Names,
    },
    Enum {
        rust_type: &'static str,
        variants: Names,
    },
}

/// The outcome of a probe.
#[derive(Debug, thiserror::Error)]
#[error("the type is being probed")]
pub(super) enum Reply {
    Reached(Node),
    /// Aliases of one member or variant have the same identity.
    Identity(String),
    /// The struct accepts the offered members.
    Accepted,
    Missing(&'static str),
    Duplicate(&'static str),
    UnknownMember,
    /// The type refused a sample, or does not follow the path.
    Refused,
}

impl de::Error for Reply {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Refused
    }

    fn missing_field(name: &'static str) -> Self {
        Self::Missing(name)
    }

    fn duplicate_field(name: &'static str) -> Self {
        Self::Duplicate(name)
    }

    fn unknown_field(_: &str, _: Names) -> Self {
        Self::UnknownMember
    }
}

#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    /// The rest of the path, or `None` to produce a sample.
    path: Option<&'a [Turnoff]>,
    depth: usize,
    accepted: AcceptedCode,
    /// The name of the innermost type that a seed has named.
    place: &'static str,
}

impl<'a> Probe<'a> {
    pub(super) fn along(path: &'a [Turnoff], accepted: AcceptedCode) -> Self {
        Self { path: Some(path), depth: 0, accepted, place: "" }
    }

    fn for_type<T>(self) -> Self {
        Self { accepted: self.accepted.for_type(type_name::<T>()), place: type_name::<T>(), ..self }
    }

    fn feed<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Reply> {
        seed.deserialize(self.for_type::<S::Value>())
    }

    fn admit<'de, V: Visitor<'de>>(self) -> Result<Self, Reply> {
        if self.accepted.includes::<V>() { Ok(self) } else { Err(Reply::Refused) }
    }

    fn sample(self) -> Self {
        Self { path: None, depth: self.depth + 1, ..self }
    }

    /// Returns the next turnoff with the probe that continues there. A sample has no turnoff. At the end of the path,
    /// this reports `node`.
    fn enter(self, node: Node) -> Result<(Option<&'a Turnoff>, Self), Reply> {
        match self.path {
            _ if self.depth > SAMPLE_DEPTH_MAX => Err(Reply::Refused),
            None => Ok((None, self.sample())),
            Some([]) => Err(Reply::Reached(node)),
            Some([next, rest @ ..]) => Ok((Some(next), Self { path: Some(rest), depth: self.depth + 1, ..self })),
        }
    }

    /// Succeeds if a sample is wanted.
    fn leaf(self, shape: Shape) -> Result<(), Reply> {
        match self.enter(Node::Leaf(shape))? {
            (None, _) => Ok(()),
            (Some(_), _) => Err(Reply::Refused),
        }
    }

    /// Visits an array. A sample has `sample_len` elements.
    fn elements<'de, V: Visitor<'de>>(self, node: Node, sample_len: usize, visitor: V) -> Result<V::Value, Reply> {
        let sample = self.sample();
        match self.admit::<V>()?.enter(node)? {
            (None, _) => visitor.visit_seq(Elements { samples: sample_len, sample, last: None }),
            (Some(Turnoff::Element(index)), last) => {
                visitor.visit_seq(Elements { samples: *index, sample, last: Some(last) })
            }
            (Some(_), _) => Err(Reply::Refused),
        }
    }

    fn members<'de, V: Visitor<'de>>(
        self,
        rust_type: Option<&'static str>,
        members: Names,
        visitor: V,
    ) -> Result<V::Value, Reply> {
        match self.struct_input(rust_type, members)? {
            StructInput::Elements(elements) => visitor.visit_seq(elements),
            StructInput::Members(members) => visitor.visit_map(members),
            StructInput::Offer(members) => visitor.visit_map(members).and(Err(Reply::Accepted)),
        }
    }

    fn struct_input(self, rust_type: Option<&'static str>, members: Names) -> Result<StructInput<'a>, Reply> {
        let sample = self.sample();
        let one = |name, value| StructInput::Members(Members { names: std::slice::from_ref(name), value });
        match self.enter(Node::Struct { rust_type, members })? {
            // An array needs no names, so aliases cannot collide in it.
            (None, _) => Ok(StructInput::Elements(Elements { samples: members.len(), sample, last: None })),
            (Some(Turnoff::Named(name)), value) => Ok(one(name, Some(value))),
            (Some(Turnoff::Identify(name)), _) => Ok(one(name, None)),
            (Some(Turnoff::Offer(names)), _) => Ok(StructInput::Offer(Members { names, value: Some(sample) })),
            (Some(_), _) => Err(Reply::Refused),
        }
    }
}

/// The form in which a struct receives a probe.
enum StructInput<'a> {
    Elements(Elements<'a>),
    Members(Members<'a>),
    /// The probe asks only whether the struct accepts these members.
    Offer(Members<'a>),
}

macro_rules! leaves {
    ($($method:ident: $shape:expr => $visit:ident($($sample:expr)?);)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reply> {
            self.admit::<V>()?.leaf($shape)?;
            visitor.$visit($($sample)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Reply;

    leaves! {
        deserialize_bool: Shape::Bool => visit_bool(false);
        deserialize_i8: Shape::Signed(8) => visit_i8(1);
        deserialize_i16: Shape::Signed(16) => visit_i16(1);
        deserialize_i32: Shape::Signed(32) => visit_i32(1);
        deserialize_i64: Shape::Signed(64) => visit_i64(1);
        deserialize_i128: Shape::Signed(128) => visit_i128(1);
        deserialize_u8: Shape::Unsigned(8) => visit_u8(1);
        deserialize_u16: Shape::Unsigned(16) => visit_u16(1);
        deserialize_u32: Shape::Unsigned(32) => visit_u32(1);
        deserialize_u64: Shape::Unsigned(64) => visit_u64(1);
        deserialize_u128: Shape::Unsigned(128) => visit_u128(1);
        deserialize_f32: Shape::Float(32) => visit_f32(1.0);
        deserialize_f64: Shape::Float(64) => visit_f64(1.0);
        deserialize_char: Shape::Text("char".to_owned()) => visit_char('a');
        deserialize_bytes: Shape::List(Box::new(Shape::Unsigned(8))) => visit_bytes(&[]);
        deserialize_byte_buf: Shape::List(Box::new(Shape::Unsigned(8))) => visit_bytes(&[]);
        deserialize_unit: Shape::Unit => visit_unit();
        deserialize_ignored_any: Shape::Any => visit_unit();
        deserialize_identifier: Shape::Opaque => visit_u64(0);
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reply> {
        buffers::saw_any(type_name::<V>(), self.place);
        let is_json = type_name::<V::Value>() == type_name::<serde_json::Value>();
        self.admit::<V>()?.leaf(if is_json { Shape::Any } else { Shape::Opaque })?;
        visitor.visit_unit()
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reply> {
        let name = short_name(type_name::<V::Value>());
        self.admit::<V>()?.leaf(Shape::Text(name.to_owned()))?;
        visitor.visit_str(sample_text(name))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reply> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reply> {
        match self.admit::<V>()?.enter(Node::Option)? {
            (None, _) => visitor.visit_none(),
            (Some(_), inner) => visitor.visit_some(Self { accepted: inner.accepted.inside_option(), ..inner }),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Reply> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Reply> {
        if name == RAW_VALUE || self.depth > SAMPLE_DEPTH_MAX {
            self.enter(Node::Raw)?;
            return Err(Reply::Refused);
        }
        let inner = Self { depth: self.depth + 1, ..self.admit::<V>()? };
        match self.accepted {
            AcceptedCode::Any => visitor.visit_newtype_struct(inner),
            // Only the seed of an element names the inner type.
            AcceptedCode::Derived(_) => visitor.visit_seq(Elements { samples: 0, sample: inner, last: Some(inner) }),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reply> {
        self.elements(Node::List, 0, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Reply> {
        self.elements(Node::Tuple(len), len, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Reply> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reply> {
        buffers::saw_map(type_name::<V>());
        let (turnoff, value) = self.admit::<V>()?.enter(Node::Map)?;
        let key = match turnoff {
            None => None,
            // A struct with `flatten` asks for a map.
            Some(Turnoff::Named(name)) => {
                return visitor.visit_map(Members { names: std::slice::from_ref(name), value: Some(value) });
            }
            Some(Turnoff::Value) => Some(self.sample()),
            Some(_) => Some(value),
        };
        visitor.visit_map(Entry { key, value })
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &'static str, names: Names, visitor: V) -> Result<V::Value, Reply> {
        self.admit::<V>()?.members(Some(type_name::<V::Value>()), names, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &'static str, names: Names, visitor: V) -> Result<V::Value, Reply> {
        let (turnoff, content) =
            self.admit::<V>()?.enter(Node::Enum { rust_type: type_name::<V::Value>(), variants: names })?;
        visitor.visit_enum(match turnoff {
            None => Variant { name: names.first().ok_or(Reply::Refused)?, content: Some(content) },
            Some(Turnoff::Named(name)) => Variant { name, content: Some(content) },
            Some(Turnoff::Identify(name)) => Variant { name, content: None },
            Some(_) => return Err(Reply::Refused),
        })
    }
}

/// Returns a type's name without its path and parameters.
fn short_name(name: &str) -> &str {
    let plain = name.split('<').next().unwrap_or(name);
    plain.rsplit("::").next().unwrap_or(plain)
}

/// Returns a string that the common type with this name accepts.
pub(crate) fn sample_text(rust_type: &str) -> &'static str {
    match rust_type {
        "Uuid" => "00000000-0000-0000-0000-000000000000",
        "DateTime" | "OffsetDateTime" | "Timestamp" => "2000-01-01T00:00:00Z",
        "Date" | "NaiveDate" => "2000-01-01",
        "IpAddr" | "Ipv4Addr" => "127.0.0.1",
        "Url" => "http://localhost/",
        _ => "1",
    }
}

/// Reports the member or variant that serde has decoded a name to.
fn identity<T>(name: &str, decoded: &T) -> Reply {
    // The derive decodes names to an enum without data. Other types have no usable discriminant.
    let is_derived = size_of::<T>() == 1;
    Reply::Identity(if is_derived { format!("{:?}", std::mem::discriminant(decoded)) } else { name.to_owned() })
}

/// An array of samples, which `last` may follow.
struct Elements<'a> {
    samples: usize,
    sample: Probe<'a>,
    last: Option<Probe<'a>>,
}

impl<'a> Elements<'a> {
    fn next_probe(&mut self) -> Option<Probe<'a>> {
        let next = if self.samples > 0 { Some(self.sample) } else { self.last.take() };
        self.samples = self.samples.saturating_sub(1);
        next
    }
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Reply;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Reply> {
        let Some(probe) = self.next_probe() else { return Ok(None) };
        Ok(Some(probe.feed(seed)?))
    }
}

/// A map with at most one entry.
struct Entry<'a> {
    key: Option<Probe<'a>>,
    value: Probe<'a>,
}

impl<'de> MapAccess<'de> for Entry<'_> {
    type Error = Reply;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Reply> {
        self.key.take().map(|probe| probe.feed(seed)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Reply> {
        self.value.feed(seed)
    }
}

/// The members of a struct. Without `value`, the first name is only identified.
struct Members<'a> {
    names: &'a [&'static str],
    value: Option<Probe<'a>>,
}

impl<'de> MapAccess<'de> for Members<'_> {
    type Error = Reply;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Reply> {
        let Some(name) = self.names.split_off_first() else { return Ok(None) };
        let decoded = seed.deserialize(StrDeserializer::<Reply>::new(name))?;
        if self.value.is_some() { Ok(Some(decoded)) } else { Err(identity(name, &decoded)) }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Reply> {
        self.value.ok_or(Reply::Refused)?.feed(seed)
    }
}

/// A variant of an enum. Without `content`, the name is only identified.
struct Variant<'a> {
    name: &'a str,
    content: Option<Probe<'a>>,
}

impl<'de, 'a> EnumAccess<'de> for Variant<'a> {
    type Error = Reply;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Probe<'a>), Reply> {
        let decoded = seed.deserialize(StrDeserializer::<Reply>::new(self.name))?;
        match self.content {
            Some(content) => Ok((decoded, content)),
            None => Err(identity(self.name, &decoded)),
        }
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Reply;

    fn unit_variant(self) -> Result<(), Reply> {
        self.leaf(Shape::Unit)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Reply> {
        self.feed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Reply> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value, Reply> {
        self.members(None, names, visitor)
    }
}
