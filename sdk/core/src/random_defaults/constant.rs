//! Decides once per type and thread that no default is random, so that its values need only one decoding.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::TwoDecodings;
use crate::json::{Recode, recode};
use crate::polling;
use crate::proof::TypeProof;
use crate::shape::{Shape, derived_shape};

thread_local! {
    /// The result for each type, by the address of the function that decides it.
    static DECIDED: RefCell<BTreeMap<usize, bool>> = const { RefCell::new(BTreeMap::new()) };
}

/// Returns `false` in any doubt. Runs user code.
pub(crate) fn has_constant_defaults<T: Serialize + DeserializeOwned>() -> bool {
    cached(|| {
        type_name::<T>() == type_name::<serde_json::Value>()
            || TypeProof::of::<T>().is_plain && samples_need_no_patch(derived_shape::<T>(), recode::<T>)
    })
}

fn cached(decide: fn() -> bool) -> bool {
    let key = decide as usize;
    DECIDED.with_borrow(|decided| decided.get(&key).copied()).unwrap_or_else(|| {
        let is_constant = polling::outside(decide);
        DECIDED.with_borrow_mut(|decided| decided.insert(key, is_constant));
        is_constant
    })
}

fn samples_need_no_patch(mut shape: Shape, recode: Recode) -> bool {
    let needs_no_patch = |sample: &String| {
        TwoDecodings::of(sample.as_bytes(), recode).is_none_or(|decodings| matches!(decodings.patch(), Ok(None)))
    };
    while remove_optional_members(&mut shape) {
        if !TypeProof::default().samples(&shape).iter().all(needs_no_patch) {
            return false;
        }
    }
    true
}

/// Removes only the innermost ones, because a missing struct would hide its defaults. Returns whether it found any.
fn remove_optional_members(shape: &mut Shape) -> bool {
    let parts = match shape {
        Shape::Option(inner) | Shape::List(inner) | Shape::Map(_, inner) => vec![&mut **inner],
        Shape::Tuple(elements) => elements.iter_mut().collect(),
        Shape::Struct { members, .. } | Shape::Enum(members) => members.iter_mut().map(|it| &mut it.shape).collect(),
        _ => Vec::new(),
    };
    let mut has_removed = false;
    for part in parts {
        has_removed |= remove_optional_members(part);
    }
    if !has_removed && let Shape::Struct { members, .. } = shape {
        has_removed = members.iter().any(|member| !member.is_required);
        members.retain(|member| member.is_required);
    }
    has_removed
}
