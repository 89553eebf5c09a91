//! Finds the values that would load with another meaning, so that their write is refused.
//!
//! A program may change a value on purpose: its decoder trims a text, its encoder hides a secret, or a member is a cache.
//! No rule here therefore refuses a mere difference. Each names one way in which JSON confuses two values.

mod debug_text;
pub(crate) mod equality;

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::json::dropped::dropped_members;
use crate::json::{ComparedParts, Composition, ErasedValue, Scan, is_same};
use crate::shape::{BufferedParts, Shape, shape_of};
use crate::{panics, polling};

/// The reason for a refusal that cannot name the variants.
pub(crate) fn other_variant_reason() -> String {
    format!("a variant would load as another one, {UNTAGGED_REMEDY}")
}

const UNTAGGED_REMEDY: &str = "because serde takes the first variant of an untagged enum that fits; remove \
    `#[serde(untagged)]`, or give each variant its own JSON";

thread_local! {
    /// By the address of the function that traces the type. Not every type is `'static`, so `TypeId` cannot identify it.
    static BUFFERS: RefCell<BTreeMap<usize, Rc<BufferedParts>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Gives generic code the `Debug` of a type that has one.
pub type AsDebug<T> = Option<fn(&T) -> &dyn Debug>;

/// Probes a type once per thread. `trace` is its [`shape_of`].
pub(crate) fn buffered_parts(trace: fn() -> Shape) -> Rc<BufferedParts> {
    let key = trace as usize;
    BUFFERS.with_borrow(|known| known.get(&key).cloned()).unwrap_or_else(|| {
        // A `Default` may encode the same type again.
        BUFFERS.with_borrow_mut(|known| known.insert(key, Rc::default()));
        // User code may panic on a sample, which must not end the process.
        let parts = panics::can_be_caught().then(|| polling::outside(|| BufferedParts::find(trace)));
        let parts = Rc::new(parts.unwrap_or_default());
        BUFFERS.with_borrow_mut(|known| known.insert(key, Rc::clone(&parts)));
        parts
    })
}

/// A value as it is written, and its copy as it loads.
pub struct ValuePair<'a> {
    values: [&'a dyn ErasedValue; 2],
    /// Only `Debug` names a nested variant of an untagged enum.
    debug: Option<[&'a dyn Debug; 2]>,
    has_same_discriminant: bool,
    rust_type: &'static str,
    trace: fn() -> Shape,
}

/// One side of a comparison.
struct Side {
    json: String,
    composition: Composition,
    parts: ComparedParts,
}

impl<'a> ValuePair<'a> {
    pub(crate) fn new<T: Serialize + DeserializeOwned>([written, read]: [&'a T; 2], as_debug: AsDebug<T>) -> Self {
        let mut debug = None;
        if let Some(as_debug) = as_debug {
            debug = Some([as_debug(written), as_debug(read)]);
        }
        Self {
            values: [written, read],
            debug,
            has_same_discriminant: discriminant(written) == discriminant(read),
            rust_type: type_name::<T>(),
            trace: shape_of::<T>,
        }
    }

    pub(crate) fn has_untagged_enum(&self) -> bool {
        !buffered_parts(self.trace).untagged_types.is_empty()
    }

    /// Returns the cause and the remedy if the copy has another meaning. `is_suspect` says that the values are known to
    /// differ in some way; otherwise only untagged enums are examined.
    pub(crate) fn change(&self, is_suspect: bool) -> Option<String> {
        self.other_variant().or_else(|| {
            let compare = || {
                let [written, read] = self.sides()?;
                if is_same(&written.json, &read.json) { written.confusion(&read) } else { written.filled_member(&read) }
            };
            is_suspect.then(|| guarded(&compare))?
        })
    }

    /// Like [`ValuePair::change`], for untagged enums alone.
    pub(crate) fn other_variant(&self) -> Option<String> {
        let buffered = buffered_parts(self.trace);
        let untagged_types = &buffered.untagged_types;
        let compare = || {
            if let Some([written, read]) = self.debug.and_then(debug_text::renamed_variant) {
                return Some(format!("`{written}` would load as `{read}`, {UNTAGGED_REMEDY}"));
            }
            let is_other = !self.has_same_discriminant && untagged_types.contains(&self.rust_type)
                || !untagged_types.is_empty() && self.has_other_content(untagged_types);
            is_other.then(other_variant_reason)
        };
        buffered.has_buffer.then(|| guarded(&compare))?
    }

    fn sides(&self) -> Option<[Side; 2]> {
        let [written, read] = self.values.map(|value| {
            let scan = Scan::for_comparison(value, &[]);
            Some(Side { json: value.json().ok()?, composition: scan.composition, parts: *scan.compared? })
        });
        Some([written?, read?])
    }

    fn has_other_content(&self, untagged_types: &[&'static str]) -> bool {
        let [written, read] =
            self.values.map(|value| Scan::for_comparison(value, untagged_types).compared.unwrap_or_default());
        // A decoder may remove elements on purpose, which changes the count.
        written.untagged_count == read.untagged_count && written.untagged_digest != read.untagged_digest
    }
}

/// User code may panic on the copy, which lacks its `skip` members, and the write must stand.
fn guarded(compare: &dyn Fn() -> Option<String>) -> Option<String> {
    panics::can_be_caught().then(|| catch_unwind(AssertUnwindSafe(|| polling::outside(compare))).ok()?)?
}

impl Side {
    /// Describes two values that have the same JSON.
    fn confusion(&self, read: &Self) -> Option<String> {
        if read.parts.null_somes < self.parts.null_somes {
            let reason = "a `Some` around a `null` would load as `None`, because of the function that decodes it; use \
                an enum with a variant for each case";
            return Some(reason.to_owned());
        }
        let name = self.composition.replaced_variant(&read.composition)?;
        Some(format!("a variant of `{name}` would load as another one with the same JSON; give each its own name"))
    }

    /// Describes an omitted member that loads with a value which is not omitted.
    fn filled_member(&self, read: &Self) -> Option<String> {
        let count = |side: &Self, name: &str| side.parts.omitted.iter().filter(|omitted| **omitted == name).count();
        let mut names = self.parts.omitted.clone();
        names.sort_unstable();
        names.dedup();
        let member = names.into_iter().find(|name| count(read, name) < count(self, name));
        let place = match member.filter(|_| !dropped_members(&read.json, &self.json).is_empty()) {
            Some(name) => format!("`{name}`"),
            None => format!("an element of `{}`", self.composition.extended_tuple(&read.composition)?),
        };
        Some(format!(
            "{place} would load with another value, because `skip_serializing_if` omits it and its default differs; \
             remove that attribute"
        ))
    }
}
