//! Decides whether a changed JSON object still stands for the value that owned its unknown members.
//!
//! The manual promises nothing for a changed variant of an enum. The first row that fits applies:
//!
//! | the unknown member is in | a write |
//! |---|---|
//! | a changed struct in the variant of the object's `Default` | keeps it |
//! | a changed variant of an untagged or internally tagged enum, and not in a nested struct | keeps it |
//! | any other changed variant | drops it, unless the `Default` has a like struct at the same JSON path |
//!
//! `Draft(Page)` and `Live(Page)` with `tag` and `content` are such an exception.

use std::ops::Deref;

use crate::json::Structure;
use crate::json::members::Members;
use crate::panics;
use crate::shape::Shape;

/// The facts about the type of a changed field or entry. Each runs user code, so it is computed on its first use.
#[derive(Clone, Copy)]
pub(super) struct TypeFacts<'a> {
    pub(super) shape: &'a dyn Deref<Target = Shape>,
    pub(super) loaded: &'a dyn Deref<Target = Structure>,
    pub(super) changed: &'a dyn Deref<Target = Structure>,
    /// The JSON of the field in a new object.
    pub(super) default: &'a dyn Deref<Target = Option<String>>,
    /// Returns whether the type accepts any string in place of a part of the loaded JSON, which is then no tag.
    pub(super) is_free_text: &'a dyn Fn(&str) -> bool,
}

/// The place of a JSON object in a field or entry.
#[derive(Clone, Copy)]
pub(super) struct Owner<'a> {
    pub(super) facts: TypeFacts<'a>,
    pub(super) path: &'a [&'a str],
    /// Whether every object has a value at this place.
    pub(super) is_fixed: bool,
}

impl Owner<'_> {
    /// Returns whether the change may have selected another variant, to which not even equal members belong.
    pub(super) fn may_be_replaced(&self, loaded: &Members<'_>, changed: &Members<'_>) -> bool {
        // Serde writes a tag first, unless the enum is flattened.
        loaded.ordered.first().is_some_and(|(name, value)| {
            is_changed_text(name, value, changed)
                && !self.is_struct_or(|| self.is_flattened() || self.structures_fulfil(Structure::is_same_struct))
                && may_have_tag(self.shape())
                && !self.is_free_text(name, loaded, changed)
        })
    }

    pub(super) fn keeps_unknown_members(&self, loaded: &Members<'_>, changed: &Members<'_>) -> bool {
        let may_be_changed_tag = |(name, value): &(String, &str)| {
            is_changed_text(name, value, changed) && !self.is_free_text(name, loaded, changed)
        };
        // Handwritten code may show its structure in neither direction.
        let looks_alike = || {
            *self.shape() == Shape::Opaque
                && loaded.names().eq(changed.names())
                && !loaded.ordered.iter().any(may_be_changed_tag)
        };
        let has_other_status =
            loaded.ordered.first().is_some_and(|(name, value)| is_changed_text(name, value, changed));
        let is_same_struct = || {
            self.structures_fulfil(Structure::is_same_struct)
                && !self.is_optional(self.path)
                && !self.may_have_lost_part(has_other_status)
        };
        self.is_fixed && (self.is_struct_or(is_same_struct) || looks_alike())
    }

    /// Returns whether this is a fixed struct with `flatten`. Its own members outlast the variant of a flattened enum.
    pub(super) fn outlasts_variants(&self) -> bool {
        self.is_fixed && self.is_struct_or(|| self.is_flattened() && !self.is_optional(self.path))
    }

    /// Counts the stored members before the replaced variant of a flattened enum. Serde writes its tag first, so they
    /// cannot belong to it.
    pub(super) fn members_before_variant(&self, stored: &Members<'_>, loaded: &Members<'_>) -> usize {
        let Some(tag) = self.outlasts_variants().then(|| self.replaced_tag()).flatten() else { return 0 };
        let before_tag = |name: &&str| *name != tag;
        let known = || stored.names().take_while(before_tag).filter(|name| loaded.get(name).is_some());
        // An editor may have sorted the members.
        let is_in_order = known().eq(loaded.names().take_while(before_tag).filter(|name| stored.get(name).is_some()));
        let has_ended = |name| self.structures_fulfil(|loaded, changed| loaded.loses_required(name, changed));
        if !is_in_order || known().next().is_none() || known().any(has_ended) {
            return 0;
        }
        stored.names().position(|name| name == tag).unwrap_or(0)
    }

    /// Returns whether the member at `path` is fixed, given that this owner has not been replaced.
    pub(super) fn has_fixed_member(&self, path: &[&str], loaded: &str) -> bool {
        let is_declared = |name: &str| self.facts.loaded.at(path).is_some_and(|member| member.declares(name));
        // The variants of an enum can share a path.
        let is_like = |default: Members<'_>| {
            self.structures_fulfil(|owner, _| !owner.has_tag())
                || Members::parse(loaded)
                    .is_some_and(|loaded| default.names().all(|name| loaded.get(name).is_some() || is_declared(name)))
        };
        self.is_struct_or(|| !self.is_optional(path) && self.default_at(path).is_some_and(is_like))
    }

    /// The shape is cheaper than `test`.
    fn is_struct_or(&self, test: impl Fn() -> bool) -> bool {
        is_struct(self.shape()) || test()
    }

    fn shape(&self) -> &Shape {
        self.path.iter().fold(&**self.facts.shape, |shape, name| shape.member(name))
    }

    fn default_at(&self, path: &[&str]) -> Option<Members<'_>> {
        let field = Members::parse(self.facts.default.as_deref()?)?;
        path.iter().try_fold(field, |members, name| Members::parse(members.get(name)?))
    }

    fn structures_fulfil(&self, test: impl Fn(&Structure, &Structure) -> bool) -> bool {
        let both = self.facts.loaded.at(self.path).zip(self.facts.changed.at(self.path));
        both.is_some_and(|(loaded, changed)| test(loaded, changed))
    }

    fn replaced_tag(&self) -> Option<&str> {
        self.facts.loaded.at(self.path)?.first_replaced_tag(self.facts.changed.at(self.path)?)
    }

    fn is_flattened(&self) -> bool {
        self.structures_fulfil(|loaded, changed| loaded.is_flattened() && changed.is_flattened())
    }

    /// Returns whether a flattened `Option` or untagged variant may be gone. Its members then vanish, as skipped ones
    /// do, so this needs a second sign.
    fn may_have_lost_part(&self, has_other_status: bool) -> bool {
        self.structures_fulfil(|loaded, changed| {
            let is_in_both = |name: &str| loaded.at(&[name]).and(changed.at(&[name])).is_some();
            let resembles_default = || self.default_at(self.path).is_some_and(|it| it.names().all(is_in_both));
            let lost = loaded.members_missing_in(changed);
            // Structs often skip an empty list.
            let ends_with_status = has_other_status && lost.iter().any(|member| !member.is_array());
            let is_swapped = !lost.is_empty() && !changed.members_missing_in(loaded).is_empty();
            loaded.is_flattened() && (ends_with_status || is_swapped && !resembles_default())
        })
    }

    fn is_optional(&self, path: &[&str]) -> bool {
        self.facts.loaded.at(path).is_some_and(|value| value.is_optional)
    }

    /// Each probe decodes the field, so the values of a map get none. A build that aborts probes only the members that
    /// look like derived tags, because a guess there would lose data.
    fn is_free_text(&self, name: &str, loaded: &Members<'_>, changed: &Members<'_>) -> bool {
        if !self.is_fixed {
            return false;
        }
        if panics::can_be_caught() || self.structures_fulfil(|loaded, _| loaded.is_tag(name)) {
            return loaded.get(name).is_some_and(self.facts.is_free_text);
        }
        loaded.names().eq(changed.names()) && !self.structures_fulfil(Structure::has_retyped_member)
    }
}

fn is_changed_text(name: &str, value: &str, changed: &Members<'_>) -> bool {
    value.starts_with('"') && changed.get(name) != Some(value)
}

/// Returns whether every value of `shape` is the same struct.
pub(super) fn is_struct(shape: &Shape) -> bool {
    let Shape::Struct { members, .. } = shape else { return false };
    // An adjacently tagged enum presents itself as such a struct.
    !matches!(&members[..], [tag, content] if matches!(tag.shape, Shape::Enum(_)) && content.shape == Shape::Opaque)
}

/// Returns whether a string in a value of `shape` may select a variant.
fn may_have_tag(shape: &Shape) -> bool {
    match shape {
        Shape::Option(inner) => may_have_tag(inner),
        Shape::Map(..) | Shape::Enum(_) => false,
        _ => !is_struct(shape),
    }
}

#[cfg(test)]
mod tests;
