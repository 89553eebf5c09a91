//! Finds the [`Shape`] of a value from the requests that its type makes while it decodes real JSON.
//!
//! A trace invents its input, on which a decoder may panic, so a build that aborts observes instead. Other builds
//! compile the notes away. The shape describes only the JSON objects of this one value.

use std::cell::RefCell;

use bytes::Bytes;

use crate::json::members::Members;
use crate::panics;
use crate::shape::{Member, Shape};

thread_local! {
    /// The values that are being decoded, outermost first. It is empty unless [`observe`] runs.
    static OPEN: RefCell<Vec<ObservedValue>> = const { RefCell::new(Vec::new()) };
}

/// The kind of JSON object for which a type has asked.
#[derive(Clone, Copy, Default)]
pub(super) enum Request {
    #[default]
    Other,
    Struct,
    Enum,
    Map,
}

#[derive(Default)]
pub(super) struct ObservedValue {
    request: Request,
    is_optional: bool,
    /// Its members, in the order of the JSON.
    parts: Vec<ObservedValue>,
    /// `None` unless the value is a field of an object.
    field: Option<DecodedField>,
}

struct DecodedField {
    name: String,
    json: Bytes,
}

impl ObservedValue {
    pub(super) fn shape_of_field(&self, name: &str) -> Shape {
        // A load may decode the defaults first.
        let shape = self.parts.iter().rev().find_map(|part| {
            let field = part.field.as_ref().filter(|field| field.name == name)?;
            Some(part.shape(str::from_utf8(&field.json).ok()?))
        });
        shape.unwrap_or(Shape::Opaque)
    }

    /// `json` is the text that the type has decoded.
    pub(super) fn shape(&self, json: &str) -> Shape {
        let parts = || self.parts.iter().zip(Members::parse(json).unwrap_or_default().ordered);
        let member = |(part, (name, json)): (&Self, (String, &str))| Member {
            names: vec![name],
            written: None,
            is_required: false,
            shape: part.shape(json),
        };
        let shape = match self.request {
            _ if !json.trim_start().starts_with('{') => Shape::Any,
            Request::Other => Shape::Opaque,
            Request::Struct => Shape::Struct { members: parts().map(member).collect(), is_strict: false },
            Request::Enum => Shape::Enum(parts().map(member).collect()),
            // Each value shows only its own variant, so each key needs a shape. Like a variant, it can be absent.
            Request::Map => Shape::Option(Box::new(Shape::Enum(parts().map(member).collect()))),
        };
        if self.is_optional { Shape::Option(Box::new(shape)) } else { shape }
    }
}

/// Returns the requests that `decode` makes through [`NullAsNan`](super::nan::NullAsNan).
pub(super) fn observe(decode: impl FnOnce()) -> ObservedValue {
    let outer = OPEN.replace(vec![ObservedValue::default()]);
    decode();
    OPEN.replace(outer).pop().unwrap_or_default()
}

#[inline]
fn with_open(change: impl FnOnce(&mut Vec<ObservedValue>)) {
    if !panics::can_be_caught() {
        OPEN.with_borrow_mut(|open| (!open.is_empty()).then(|| change(open)));
    }
}

#[inline]
fn with_current(change: impl FnOnce(&mut ObservedValue)) {
    with_open(|open| _ = open.last_mut().map(change));
}

#[inline]
pub(super) fn note(request: Request) {
    with_current(|value| value.request = request);
}

#[inline]
pub(super) fn note_option() {
    with_current(|value| value.is_optional = true);
}

#[inline]
pub(super) fn note_field(name: &str, json: &Bytes) {
    with_current(|value| value.field = Some(DecodedField { name: name.to_owned(), json: json.clone() }));
}

/// A struct with `flatten` asks for a map too, but through a derived visitor.
#[inline]
pub(super) fn note_map(visitor: &str) {
    let is_derived = || visitor.contains("::deserialize::__Visitor");
    with_current(|value| value.request = if is_derived() { Request::Other } else { Request::Map });
}

/// An adjacently tagged enum asks for a struct, and differs only in the seed of its tag.
#[inline]
pub(super) fn note_seed(seed: &str) {
    with_current(|value| {
        if seed.contains("::AdjacentlyTaggedEnumVariantSeed") {
            value.request = Request::Other;
        }
    });
}

/// Directs the notes to the next part of the current value, until it is dropped.
pub(super) struct OpenPart(());

impl OpenPart {
    #[inline]
    pub(super) fn new() -> Self {
        with_open(|open| open.push(ObservedValue::default()));
        Self(())
    }
}

impl Drop for OpenPart {
    #[inline]
    fn drop(&mut self) {
        with_open(|open| {
            if let Some(part) = open.pop()
                && let Some(whole) = open.last_mut()
            {
                whole.parts.push(part);
            }
        });
    }
}
