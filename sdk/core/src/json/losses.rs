//! Compares a stored value with its encoding by today's type, for the check before a deploy.

use std::collections::BTreeSet;

use super::difference::is_blank;
use super::dropped::{RecodedValue, Recoder};
use super::members::{Members, paired_elements, replace_parts};
use super::{Difference, is_same};

/// Most bytes that the tests of one value decode.
pub(super) const TESTED_BYTES_MAX: usize = 256 << 20;

/// A part of a stored value that today's type does not write back as it was.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loss {
    /// For example `.lines[].note`. It is empty for the whole value.
    pub path: String,
    /// The consequence.
    pub kind: LossKind,
}

/// The fate of a stored part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossKind {
    /// The type ignores the member, and keeps it through every write.
    Hidden,
    /// The type ignores the member, and drops it with a change of the value around it.
    Unread,
    /// The type reads the member, but does not write it.
    Unwritten,
    /// The type reads the same value whatever is stored, as `#[serde(other)]` does.
    Replaced,
    /// The type writes another value back.
    Changed,
    /// The type reads the member through an alias. Nothing is lost.
    Renamed,
    /// The comparison cannot decide, or has reached its limit.
    Unchecked,
}

/// Returns the losses of `stored`, which must decode.
pub(crate) fn recode_losses(stored: &[u8], recode: Recoder<'_>) -> BTreeSet<Loss> {
    let stored = String::from_utf8_lossy(stored);
    match recode(&stored) {
        Some(loaded) => losses(RecodedValue { stored: &stored, loaded: &loaded, recode }),
        None => BTreeSet::from([Loss { path: String::new(), kind: LossKind::Unchecked }]),
    }
}

pub(crate) fn losses(value: RecodedValue<'_>) -> BTreeSet<Loss> {
    let mut search = LossSearch { value, tested: BTreeSet::new(), tested_bytes: 0, found: BTreeSet::new() };
    search.compare(value.stored.trim(), value.loaded, "");
    search.found
}

struct LossSearch<'a> {
    value: RecodedValue<'a>,
    /// The paths and texts that need no further test.
    tested: BTreeSet<(String, &'a str)>,
    tested_bytes: usize,
    found: BTreeSet<Loss>,
}

impl<'a> LossSearch<'a> {
    fn compare(&mut self, stored: &'a str, loaded: &str, path: &str) {
        if is_same(stored, loaded) {
            return;
        }
        if let (Some(old), Some(new)) = (Members::parse(stored), Members::parse(loaded)) {
            let added = new.ordered.iter().filter(|(name, _)| old.get(name).is_none());
            let added: Vec<_> = added.map(|(_, value)| *value).collect();
            for (name, value) in &old.ordered {
                let path = format!("{path}.{name}");
                match new.get(name) {
                    Some(loaded) => self.compare(value, loaded, &path),
                    None => self.examine_dropped(value, &added, &path),
                }
            }
        } else if let Some(pairs) = paired_elements(stored, loaded) {
            self.compare_elements(&pairs, &format!("{path}[]"));
        } else if !is_same_scalar(stored, loaded) && self.may_test(path, stored) {
            self.examine_changed(stored, loaded, path);
        }
    }

    /// The elements of a set have another order after a load, so each one is compared with the first that resembles it.
    fn compare_elements(&mut self, pairs: &[(&'a str, &str)], path: &str) {
        for (stored, at_same_place) in pairs {
            let resembles = |loaded: &&str| Difference::untyped(stored, loaded).is_none();
            let is_moved = !resembles(at_same_place) && self.spend();
            let partner = pairs.iter().map(|(_, loaded)| *loaded).take_while(|_| is_moved).find(resembles);
            self.compare(stored, partner.unwrap_or(at_same_place), path);
        }
    }

    /// `added` holds the values of the members that only the encoding has.
    fn examine_dropped(&mut self, stored: &'a str, added: &[&str], path: &str) {
        let is_moved = added.iter().any(|value| is_same(stored, value));
        if stored == "null" || is_moved && self.has(path, LossKind::Renamed) || !self.may_test(path, stored) {
            return;
        }
        if self.value.ignores(&[stored]) {
            let is_empty = matches!(stored, "[]" | "{}" | r#""""#);
            if !is_empty {
                self.add(path, LossKind::Unread);
            }
        } else if is_moved {
            self.add(path, LossKind::Renamed);
        } else if let ([renamed], true) = (added, stored.starts_with(['{', '['])) {
            self.add(path, LossKind::Renamed);
            self.compare(stored, renamed, path);
        } else if !is_blank(stored) {
            match self.load_with_other(stored) {
                Some(read) if is_same(&read, self.value.loaded) => self.add(path, LossKind::Unwritten),
                // `skip_serializing_if` omits only this value.
                Some(_) => {}
                None => self.add(path, LossKind::Unchecked),
            }
        }
    }

    fn examine_changed(&mut self, stored: &str, loaded: &str, path: &str) {
        let is_name = |json: &str| json.strip_prefix('"').is_some_and(|text| text.starts_with(char::is_alphabetic));
        let kind = match self.load_with_other(stored) {
            Some(read) if is_same(&read, self.value.loaded) => LossKind::Replaced,
            // The type accepts only certain names, so the stored one is the alias of a variant.
            None if is_name(stored) && is_name(loaded) => LossKind::Renamed,
            _ => LossKind::Changed,
        };
        self.add(path, kind);
    }

    /// Returns the encoding after `part` was replaced with another value of its JSON type.
    fn load_with_other(&self, part: &str) -> Option<String> {
        let other = match part.as_bytes() {
            b"true" => "false".to_owned(),
            b"false" => "true".to_owned(),
            b"1" | b"1.0" => "2".to_owned(),
            [b'"', ..] => format!("\"x{}", &part[1..]),
            [b'[', ..] => "[]".to_owned(),
            [b'{', ..] => "{}".to_owned(),
            _ => "1".to_owned(),
        };
        (self.value.recode)(&replace_parts(self.value.stored, &[part], &other))
    }

    /// Returns `false` if the result is known, or the budget is spent.
    fn may_test(&mut self, path: &str, stored: &'a str) -> bool {
        use LossKind::{Changed, Replaced, Unread, Unwritten};
        let is_lost = [Unread, Unwritten, Replaced, Changed].into_iter().any(|kind| self.has(path, kind));
        !is_lost && self.tested.insert((path.to_owned(), stored)) && self.spend()
    }

    fn spend(&mut self) -> bool {
        self.tested_bytes += self.value.stored.len();
        if self.tested_bytes > TESTED_BYTES_MAX {
            self.add("", LossKind::Unchecked);
        }
        self.tested_bytes <= TESTED_BYTES_MAX
    }

    fn has(&self, path: &str, kind: LossKind) -> bool {
        self.found.contains(&Loss { path: path.to_owned(), kind })
    }

    fn add(&mut self, path: &str, kind: LossKind) {
        self.found.insert(Loss { path: path.to_owned(), kind });
    }
}

/// Returns whether two texts spell one string or one number.
fn is_same_scalar(stored: &str, loaded: &str) -> bool {
    let text = |json| serde_json::from_str::<String>(json).ok();
    let is_same_number = stored.trim_end_matches(".0") == loaded.trim_end_matches(".0");
    is_same_number || text(stored).is_some_and(|stored| Some(stored) == text(loaded))
}
