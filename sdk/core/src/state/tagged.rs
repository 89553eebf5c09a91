//! Sizes the buffer in which serde collects the members of an internally tagged enum.
//!
//! JSON has no lengths, so the buffer would grow at the fifth member. That costs about a tenth of the decoding.

use std::any::type_name;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// A member takes 64 bytes, until its variant is decoded.
const RESERVED_MEMBERS: usize = 12;

/// Other visitors get no hint, because they may take it for the exact length.
#[inline]
pub(super) fn deserialize_any<'de, D: Deserializer<'de>, V: Visitor<'de>>(
    json: D,
    visitor: V,
) -> Result<V::Value, D::Error> {
    let is_tagged = type_name::<V>().starts_with("serde::private::de::content::TaggedContentVisitor<");
    if is_tagged { json.deserialize_any(SizeHinted(visitor)) } else { json.deserialize_any(visitor) }
}

struct SizeHinted<T>(T);

impl<'de, V: Visitor<'de>> Visitor<'de> for SizeHinted<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(SizeHinted(members))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for SizeHinted<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(RESERVED_MEMBERS)
    }
}
