//! Finds the members of a value that its type ignores, for types without `Serialize`.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;

use super::compare::DEPTH_MAX;
use super::dropped::FOREIGN_VALUES;
use super::losses::{Loss, LossKind, TESTED_BYTES_MAX};
use super::members::{Members, parse_elements};
use crate::shape::{Shape, shape_of};

/// A value that only a type which skips it can pass: the string is not UTF-8, and the number is out of range.
const PROBE: &[u8] = b"[\"\xFF\",1e999]";

/// Returns the members of `value` that `T` skips or may skip. A `null` is not listed.
pub(crate) fn ignored_members<T: DeserializeOwned>(value: &[u8]) -> BTreeSet<Loss> {
    search(value, |json| serde_json::from_slice::<T>(json).is_ok(), shape_of::<T>)
}

fn search(value: &[u8], decodes: fn(&[u8]) -> bool, shape: fn() -> Shape) -> BTreeSet<Loss> {
    let mut search = MemberSearch { value, decodes, shape, tested: BTreeSet::new(), found: BTreeSet::new() };
    match str::from_utf8(value) {
        Ok(text) => search.visit(text, "", 0),
        // serde does not check the encoding of a member that it skips.
        Err(_) => search.give_up(),
    }
    search.found
}

struct MemberSearch<'a> {
    value: &'a [u8],
    decodes: fn(&[u8]) -> bool,
    shape: fn() -> Shape,
    /// The paths of the members that the type reads.
    tested: BTreeSet<String>,
    found: BTreeSet<Loss>,
}

impl MemberSearch<'_> {
    /// `part` must be a slice of the value.
    fn visit(&mut self, part: &str, path: &str, depth: usize) {
        if depth > DEPTH_MAX {
            return self.give_up();
        }
        for element in parse_elements(part).unwrap_or_default() {
            self.visit(element, &format!("{path}[]"), depth + 1);
        }
        for (name, member) in Members::parse(part).unwrap_or_default().ordered {
            let path = format!("{path}.{name}");
            if member == "null" || self.found.iter().any(|loss| loss.path == path) {
                continue;
            }
            if (self.tested.len() + self.found.len()) * self.value.len() > TESTED_BYTES_MAX {
                return self.give_up();
            }
            if !self.tested.contains(&path)
                && let Some(kind) = self.loss_of(member)
            {
                self.found.insert(Loss { path, kind });
            } else {
                self.tested.insert(path.clone());
                self.visit(member, &path, depth + 1);
            }
        }
    }

    fn give_up(&mut self) {
        self.found.insert(Loss { path: String::new(), kind: LossKind::Unchecked });
    }

    fn loss_of(&self, member: &str) -> Option<LossKind> {
        let start = member.as_ptr().addr() - self.value.as_ptr().addr();
        let accepts =
            |json: &[u8]| (self.decodes)(&[&self.value[..start], json, &self.value[start + member.len()..]].concat());
        if !FOREIGN_VALUES.iter().all(|foreign| accepts(foreign.as_bytes())) {
            return None;
        }
        if accepts(PROBE) {
            return Some(LossKind::Unread);
        }
        // Where serde buffers, an ignored member looks like one that holds any JSON.
        (self.shape)().has_opaque_part().then_some(LossKind::Unchecked)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::IgnoredAny;

    use super::*;

    #[test]
    fn search_that_cannot_reach_a_member_reports_the_value_as_unchecked() {
        let nested = |depth| format!(r#"{}{{"note":1}}{}"#, "[".repeat(depth), "]".repeat(depth)).into_bytes();
        let kinds = |json: &[u8]| Vec::from_iter(ignored_members::<IgnoredAny>(json).into_iter().map(|loss| loss.kind));
        assert_eq!(kinds(&nested(DEPTH_MAX)), [LossKind::Unread]);
        assert_eq!(kinds(&nested(DEPTH_MAX + 1)), [LossKind::Unchecked]);
        assert_eq!(kinds(b"{\"note\":\"Z\xfcrich\"}"), [LossKind::Unchecked]);
    }
}
