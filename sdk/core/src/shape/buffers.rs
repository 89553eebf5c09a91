//! Finds the places at which serde buffers a value: untagged and internally tagged enums, and `flatten`.
//!
//! Only the names of serde's visitors show them. If a new version changes those names, tests fail.

use std::cell::RefCell;

use super::Shape;

thread_local! {
    static FOUND: RefCell<Option<BufferedParts>> = const { RefCell::new(None) };
}

/// The buffered parts of one type.
#[derive(Default)]
pub(crate) struct BufferedParts {
    /// The names of the types that are untagged enums, or wrap one in an `Option`, a `Box` or a newtype.
    pub(crate) untagged_types: Vec<&'static str>,
    /// Whether there is any buffer. A probe cannot see into it, so it may hide further untagged enums.
    pub(crate) has_buffer: bool,
}

impl BufferedParts {
    /// `trace` probes the type. The entries of a collection do not count, because each is checked alone.
    pub(crate) fn find(trace: fn() -> Shape) -> Self {
        let outer = FOUND.replace(Some(Self::default()));
        let is_collection = matches!(trace(), Shape::DurableMap(..) | Shape::DurableLog(_));
        FOUND.replace(outer).filter(|_| !is_collection).unwrap_or_default()
    }
}

/// Reports that `visitor` asks for any JSON in a value of the type `place`.
pub(super) fn saw_any(visitor: &str, place: &'static str) {
    let is_serde = visitor.starts_with("serde");
    if is_serde && visitor.contains("ContentVisitor") {
        note((!visitor.contains("TaggedContentVisitor")).then_some(place));
    }
}

/// Reports that `visitor` asks for a map. A derived one does so only for `flatten`.
pub(super) fn saw_map(visitor: &str) {
    if visitor.contains("::deserialize::__Visitor") {
        note(None);
    }
}

fn note(untagged_type: Option<&'static str>) {
    FOUND.with_borrow_mut(|found| {
        let Some(found) = found else { return };
        found.has_buffer = true;
        if let Some(name) = untagged_type.filter(|name| !found.untagged_types.contains(name)) {
            found.untagged_types.push(name);
        }
    });
}
