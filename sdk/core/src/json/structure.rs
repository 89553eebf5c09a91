//! A serializer that writes nothing, and notes the struct or variant behind each JSON object.
//!
//! A [`Shape`](crate::shape::Shape) ends where serde buffers its input, as it does for `flatten` and tagged enums.
//! Their `Serialize` hides less, and needs no invented values.

use std::any::type_name;
use std::collections::BTreeMap;

use serde::Serialize;
use serde::ser::{self, Error as _, Impossible, Serializer};
use serde_json::{Error, Result, Value};

/// The call with which a value starts its JSON.
#[derive(Default, PartialEq, Eq)]
enum Opening {
    /// A map, or a value without parts.
    #[default]
    Other,
    Array,
    /// A struct or variant with this name.
    Named(&'static str),
    /// A struct with `flatten`.
    Flattened,
}

#[derive(PartialEq, Eq)]
struct Tag {
    name: String,
    json: String,
}

/// The types in one value. It omits the elements of arrays.
#[derive(Default)]
pub(crate) struct Structure {
    opening: Opening,
    rust_type: &'static str,
    /// Whether the value is in an `Option`, or under a key of a map.
    pub(crate) is_optional: bool,
    /// The members of a struct without `flatten`, including the skipped ones.
    declared: Vec<&'static str>,
    /// The members that may name a variant.
    tags: Vec<Tag>,
    members: BTreeMap<String, Structure>,
}

impl Structure {
    pub(crate) fn of<T: Serialize + ?Sized>(value: &T) -> Self {
        let array = |_| Self { opening: Opening::Array, ..Self::default() };
        Self { rust_type: type_name::<T>(), ..value.serialize(StructureSerializer).unwrap_or_else(array) }
    }

    pub(crate) fn at(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |structure, name| structure.members.get(*name))
    }

    /// Returns whether both values are the same struct, or the same variant of an enum.
    pub(crate) fn is_same_struct(&self, other: &Self) -> bool {
        // A flattened `Option` gains the tag of its enum, and replaces no variant.
        let has_same_tags = self.tags == other.tags || self.is_flattened() && other.tags.starts_with(&self.tags);
        matches!(self.opening, Opening::Named(_) | Opening::Flattened)
            && self.opening == other.opening
            && self.declared == other.declared
            && has_same_tags
            && !self.has_retyped_member(other)
    }

    pub(crate) fn has_retyped_member(&self, other: &Self) -> bool {
        self.members.iter().any(|(name, own)| other.members.get(name).is_some_and(|it| it.rust_type != own.rust_type))
    }

    pub(crate) fn is_flattened(&self) -> bool {
        self.opening == Opening::Flattened
    }

    pub(crate) fn is_array(&self) -> bool {
        self.opening == Opening::Array
    }

    pub(crate) fn declares(&self, name: &str) -> bool {
        self.declared.contains(&name)
    }

    pub(crate) fn is_tag(&self, name: &str) -> bool {
        self.tags.iter().any(|tag| tag.name == name)
    }

    pub(crate) fn has_tag(&self) -> bool {
        !self.tags.is_empty()
    }

    /// Returns the name of the first tag that `other` lacks or has changed.
    pub(crate) fn first_replaced_tag(&self, other: &Self) -> Option<&str> {
        self.tags.iter().find(|tag| !other.tags.contains(tag)).map(|tag| tag.name.as_str())
    }

    /// Returns whether `other` lacks the member `name`, and it is of no kind that structs often skip.
    pub(crate) fn loses_required(&self, name: &str, other: &Self) -> bool {
        !other.members.contains_key(name) && self.members.get(name).is_some_and(|it| !it.is_optional && !it.is_array())
    }

    /// Returns the members that `other` lacks, except for optional ones.
    pub(crate) fn members_missing_in(&self, other: &Self) -> Vec<&Self> {
        let missing = self.members.iter().filter(|(name, _)| !other.members.contains_key(*name));
        missing.map(|(_, member)| member).filter(|member| !member.is_optional).collect()
    }

    fn variant(name: &'static str, content: Self) -> Self {
        Self { opening: Opening::Named(name), members: [(name.to_owned(), content)].into(), ..Self::default() }
    }
}

/// Serde passes names as `str`, which no member of a stored struct can be.
fn is_name(rust_type: &str) -> bool {
    rust_type.trim_start_matches('&') == "str" || rust_type.ends_with("::AdjacentlyTaggedEnumVariant")
}

struct StructureSerializer;

macro_rules! leaves {
    ($($method:ident($($type:ty),*))*) => {$(
        fn $method(self, $(_: $type),*) -> Result<Structure> {
            Ok(Structure::default())
        }
    )*};
}

/// The error spares the visit of the elements. [`Structure::of`] catches it.
macro_rules! arrays {
    ($($kind:ident $method:ident($($type:ty),*))*) => {$(
        type $kind = Impossible<Structure, Error>;

        fn $method(self, $(_: $type),*) -> Result<Self::$kind> {
            Err(Error::custom("an array"))
        }
    )*};
}

impl Serializer for StructureSerializer {
    type Ok = Structure;
    type Error = Error;
    type SerializeMap = OpenObject;
    type SerializeStruct = OpenObject;
    type SerializeStructVariant = OpenObject;

    leaves! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_none() serialize_unit() serialize_unit_struct(&'static str)
        serialize_unit_variant(&'static str, u32, &'static str)
    }

    arrays! {
        SerializeSeq serialize_seq(Option<usize>)
        SerializeTuple serialize_tuple(usize)
        SerializeTupleStruct serialize_tuple_struct(&'static str, usize)
        SerializeTupleVariant serialize_tuple_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Structure> {
        Ok(Structure { is_optional: true, ..Structure::of(value) })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<Structure> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Structure> {
        Ok(Structure::variant(variant, Structure::of(value)))
    }

    fn serialize_map(self, len: Option<usize>) -> Result<OpenObject> {
        Ok(OpenObject::new(if len.is_none() { Opening::Flattened } else { Opening::Other }))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<OpenObject> {
        Ok(OpenObject::new(Opening::Named(name)))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<OpenObject> {
        Ok(OpenObject { variant: Some(variant), ..OpenObject::new(Opening::Named(name)) })
    }
}

#[derive(Default)]
struct OpenObject {
    structure: Structure,
    /// The variant whose content it is.
    variant: Option<&'static str>,
    /// The name of the next member.
    key: String,
    is_key_of_map: bool,
}

impl OpenObject {
    fn new(opening: Opening) -> Self {
        Self { structure: Structure { opening, ..Structure::default() }, ..Self::default() }
    }

    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if is_name(type_name::<T>()) {
            self.structure.tags.push(Tag { name: self.key.clone(), json: serde_json::to_string(value)? });
        }
        self.insert(Structure::of(value));
        Ok(())
    }

    fn insert(&mut self, mut member: Structure) {
        member.is_optional |= self.is_key_of_map;
        self.structure.members.insert(std::mem::take(&mut self.key), member);
    }

    fn finish(self) -> Structure {
        match self.variant {
            Some(name) => Structure::variant(name, self.structure),
            None => self.structure,
        }
    }
}

macro_rules! structs {
    ($($kind:ident)*) => {$(
        impl ser::$kind for OpenObject {
            type Ok = Structure;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
                self.structure.declared.push(name);
                name.clone_into(&mut self.key);
                self.add(value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<()> {
                self.structure.declared.push(name);
                Ok(())
            }

            fn end(self) -> Result<Structure> {
                Ok(self.finish())
            }
        }
    )*};
}

structs!(SerializeStruct SerializeStructVariant);

impl ser::SerializeMap for OpenObject {
    type Ok = Structure;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.is_key_of_map = !is_name(type_name::<T>());
        self.key = match serde_json::to_value(key)? {
            Value::String(name) => name,
            other => other.to_string(),
        };
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.add(value)
    }

    fn end(self) -> Result<Structure> {
        Ok(self.finish())
    }
}
