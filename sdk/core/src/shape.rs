//! The structure of the JSON that a type accepts. Nodes publish it, so its serialized form must stay readable.

mod buffers;
mod origin;
mod probe;
mod trace;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) use self::buffers::BufferedParts;
pub(crate) use self::origin::derived_name;
pub(crate) use self::probe::sample_text;
pub(crate) use self::trace::{derived_shape, saw_log, saw_map, shape_of};

/// The JSON that a type accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// Any JSON.
    Any,
    /// `null`, or a variant without content.
    Unit,
    /// A boolean.
    Bool,
    /// An integer of this many bits, with a sign.
    Signed(u8),
    /// An integer of this many bits, without a sign.
    Unsigned(u8),
    /// A float of this many bits.
    Float(u8),
    /// A string, which the named type parses.
    Text(String),
    /// `null` or a value.
    Option(Box<Shape>),
    /// An array of any length.
    List(Box<Shape>),
    /// An array with one element per shape.
    Tuple(Vec<Shape>),
    /// An object with any keys: the shapes of its keys and values.
    Map(Box<Shape>, Box<Shape>),
    /// An object with named members.
    Struct {
        /// The members, in the order of their declaration.
        members: Vec<Member>,
        /// Whether unknown members are an error.
        is_strict: bool,
    },
    /// One of these variants.
    Enum(Vec<Member>),
    /// A [`Map`](crate::Map): the shapes of its keys and values.
    DurableMap(Box<Shape>, Box<Shape>),
    /// A [`Log`](crate::Log): the shape of its entries.
    DurableLog(Box<Shape>),
    /// The struct or enum that encloses this place, this many structs and enums further out.
    Recursive(usize),
    /// A type that hides its structure, such as an untagged enum or a struct with `flatten`.
    Opaque,
}

impl Shape {
    pub(crate) fn has_opaque_part(&self) -> bool {
        self.has_part(|part| *part == Self::Opaque)
    }

    pub(crate) fn has_part(&self, matches: fn(&Self) -> bool) -> bool {
        match self {
            _ if matches(self) => true,
            Self::Option(inner) | Self::List(inner) | Self::Map(_, inner) => inner.has_part(matches),
            Self::Tuple(elements) => elements.iter().any(|element| element.has_part(matches)),
            Self::Struct { members, .. } | Self::Enum(members) => members.iter().any(|it| it.shape.has_part(matches)),
            _ => false,
        }
    }

    /// Returns the shape of the value under `name` in a JSON object.
    pub(crate) fn member(&self, name: &str) -> &Self {
        match self {
            Self::Option(inner) => inner.member(name),
            Self::Map(_, value) => value,
            Self::Struct { members, .. } | Self::Enum(members) => {
                let member = members.iter().find(|member| member.names.iter().any(|known| known == name));
                member.map_or(&Self::Opaque, |member| &member.shape)
            }
            _ => &Self::Opaque,
        }
    }
}

/// A member of a struct, or a variant of an enum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The names that are accepted, including aliases. Never empty.
    pub names: Vec<String>,
    /// The name that is written, if it can be told from the aliases.
    pub written: Option<String>,
    /// Whether a struct without this member is an error.
    pub is_required: bool,
    /// The value of the member, or the content of the variant.
    pub shape: Shape,
}

/// A type that is stored as JSON.
#[derive(Clone, Copy, Debug)]
pub struct ValueType(probe::Reader);

impl ValueType {
    pub(crate) fn of<T: DeserializeOwned>() -> Self {
        Self(probe::read::<T>)
    }

    /// Returns the JSON that the type accepts.
    #[must_use]
    pub fn shape(&self) -> Shape {
        trace::shape(self.0)
    }

    /// Returns the JSON that one member accepts, even in a struct with `flatten`.
    #[must_use]
    pub fn member_shape(self, name: &'static str) -> Shape {
        trace::member_shape(self.0, name)
    }

    /// Returns the JSON that the type or one `member` accepts, without the risk of ending the process. In a build with
    /// `panic = "abort"`, each type with a handwritten `Deserialize` is opaque.
    #[must_use]
    pub fn recoverable_shape(self, member: Option<&'static str>) -> Shape {
        trace::recoverable_shape(self.0, member)
    }
}
