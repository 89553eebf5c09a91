//! Distinguishes values that have the same JSON, such as `None` and `Some(None)`.

use std::any::type_name;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::mem::discriminant;

/// A variant of an enum, or a tuple struct.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct VariantId {
    of: &'static str,
    index: u32,
    /// Only the length shows that `skip_serializing_if` has left out an element of a tuple.
    len: usize,
}

/// The Rust types that make up a value.
#[derive(Default)]
pub(crate) struct Composition {
    /// A sum over the types of all parts, so it ignores their order.
    pub(super) digest: u64,
    /// Whether JSON may not show all of the value, even if its type is plain.
    pub(crate) is_irregular: bool,
    pub(crate) variants: Vec<VariantId>,
}

/// Identifies the variant of `value`, which serde does not report for an untagged enum.
pub(super) fn variant_digest<T>(value: &T) -> u64 {
    // A borrowed `Cow` equals the owned one that is read back.
    if type_name::<T>().starts_with("alloc::") {
        return 0;
    }
    BuildHasherDefault::<DefaultHasher>::default().hash_one(discriminant(value))
}

impl Composition {
    /// Adds the parts of `other` that a proof needs.
    #[inline]
    pub(crate) fn extend(&mut self, other: &Self) {
        self.is_irregular |= other.is_irregular;
        other.variants.iter().for_each(|variant| self.list(*variant));
    }

    /// Returns the name of an enum if `read` lacks one of its variants, and has another one instead.
    pub(crate) fn replaced_variant(&self, read: &Self) -> Option<&'static str> {
        self.exchanged(read).find(|(lost, new)| lost.index != new.index).map(|(lost, _)| lost.of)
    }

    /// Returns the name of a type with a variant or a tuple that has more elements in `read`.
    pub(crate) fn extended_tuple(&self, read: &Self) -> Option<&'static str> {
        let is_extended = |(lost, new): &(VariantId, VariantId)| lost.index == new.index && lost.len < new.len;
        self.exchanged(read).find(is_extended).map(|(lost, _)| lost.of)
    }

    /// Pairs the variants that only this value has with those of the same type that only `read` has.
    fn exchanged(&self, read: &Self) -> impl Iterator<Item = (VariantId, VariantId)> {
        let lost = self.variants.iter().filter(|variant| !read.variants.contains(variant));
        lost.flat_map(move |lost| {
            let added = read.variants.iter().filter(move |new| new.of == lost.of && !self.variants.contains(new));
            added.map(move |new| (*lost, *new))
        })
    }

    #[inline]
    pub(super) fn add(&mut self, part: u64) {
        self.digest = self.digest.wrapping_add(part);
    }

    pub(super) fn add_variant(&mut self, of: &'static str, index: u32, len: usize) {
        let position = u64::from(index) + 1;
        self.add(digest(of).wrapping_mul(position).rotate_left(index));
        self.list(VariantId { of, index, len });
    }

    fn list(&mut self, variant: VariantId) {
        if !self.variants.contains(&variant) {
            self.variants.push(variant);
        }
    }
}

/// Returns the FNV-1a hash of a name. The compiler folds it into a constant.
#[inline]
pub(super) const fn digest(name: &str) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut rest = name.as_bytes();
    while let [byte, later @ ..] = rest {
        hash = (hash ^ *byte as u64).wrapping_mul(0x0100_0000_01b3);
        rest = later;
    }
    hash
}
