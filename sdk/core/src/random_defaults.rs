//! Finds the defaults that differ between two decodings of one JSON text, such as `#[serde(default = "Uuid::new_v4")]`.
//!
//! A *patch* holds one value for each of them. It is a JSON object with only these members and the way to them, in which
//! the elements of a list are named by their indices. A whole encoding could not replace the text, because it lacks
//! the members that have `skip_serializing` or belong to another build.

pub(crate) mod clocks;
pub(crate) mod constant;
pub(crate) mod suspects;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use self::clocks::{DefaultsOwner, clock_paths};
use crate::fields::Fields;
use crate::json::members::{Members, member_text, object_text, paired_elements, parse_elements};
use crate::json::{Recode, is_same};
use crate::polling;

/// Fewest digits of a default that may come from a clock. A date has this many.
const TIME_DIGITS_MIN: usize = 8;
/// Largest text that is searched for such defaults, in bytes. The search parses it once per level of nesting.
const TIME_SEARCH_BYTES_MAX: usize = 64 << 10;

/// The error for a random default that no member of the JSON can set, as with `skip_deserializing`.
pub(crate) struct UnsettableDefault;

/// A JSON text, and the encodings of two values that were decoded from it.
pub(crate) struct TwoDecodings<'a> {
    stored: &'a str,
    first: String,
    second: String,
    recode: Recode,
}

impl<'a> TwoDecodings<'a> {
    /// Returns `None` if `stored` does not decode, or clearly lacks no member. Runs user code.
    pub(crate) fn of(stored: &'a [u8], recode: Recode) -> Option<Self> {
        let stored = str::from_utf8(stored).ok().filter(|json| json.contains('{'))?;
        let first = try_recode(stored, recode).filter(|first| first != stored)?;
        let second = try_recode(stored, recode)?;
        Some(Self { stored, first, second, recode })
    }

    /// Returns the paths of the random defaults, such as `.lines[].id`.
    pub(crate) fn random_paths(&self) -> BTreeSet<String> {
        self.without_nonces(self.search(DefaultSearch::default(), &self.second))
    }

    /// Like [`Self::random_paths`], and also finds the defaults from a coarse clock. See [`clock_paths`] for its pause.
    pub(crate) fn random_or_clock_paths(&self) -> BTreeSet<String> {
        let mut paths = self.search(DefaultSearch::default(), &self.second);
        let suspects = &self.search(DefaultSearch::with_suspects(may_contain_time), &self.first) - &paths;
        let owner = DefaultsOwner::Entry(self.recode as usize);
        paths.extend(clock_paths(owner, suspects, || self.differences_after_recoding(self.stored)));
        self.without_nonces(paths)
    }

    fn search(&self, mut search: DefaultSearch, other: &str) -> BTreeSet<String> {
        search.visit(Some(self.stored), &self.first, other, "");
        search.paths
    }

    fn differences_after_recoding(&self, json: &str) -> BTreeSet<String> {
        let recoded = try_recode(json, self.recode);
        recoded.map(|recoded| self.search(DefaultSearch::default(), &recoded)).unwrap_or_default()
    }

    /// A member that differs even after it was stored has a nonce in its encoding.
    fn without_nonces(&self, paths: BTreeSet<String>) -> BTreeSet<String> {
        if paths.is_empty() { paths } else { &paths - &self.differences_after_recoding(&self.first) }
    }

    /// Returns the patch with which the text always decodes as the first value, or `None` if it needs none.
    pub(crate) fn patch(&self) -> Result<Option<String>, UnsettableDefault> {
        let find = |mut search: DefaultSearch| search.visit(Some(self.stored), &self.first, &self.second, "");
        let is_faithful = |patch: &String| {
            try_recode(&apply_patch(self.stored, patch), self.recode).is_some_and(|read| is_same(read, &self.first))
        };
        // A supposed time may be a stored member under its alias, which the patch would duplicate.
        if self.stored.len() <= TIME_SEARCH_BYTES_MAX {
            let patch = find(DefaultSearch::with_suspects(may_be_time));
            if patch.as_ref().is_none_or(is_faithful) {
                return Ok(patch);
            }
        }
        let patch = find(DefaultSearch::default());
        if patch.as_ref().is_none_or(is_faithful) { Ok(patch) } else { Err(UnsettableDefault) }
    }
}

/// Returns `None` after a panic, because a program that only decodes a type needs no working `Serialize`.
pub(crate) fn try_recode(json: &str, recode: Recode) -> Option<String> {
    polling::outside(|| catch_unwind(AssertUnwindSafe(|| recode(json))).ok()?)
}

/// Returns the paths of the random defaults in an object, of which two loads encode as `first` and `second`.
pub(crate) fn random_field_paths(stored: &Fields, first: &Fields, second: &Fields) -> BTreeSet<String> {
    search_fields(DefaultSearch::default(), stored, first, second)
}

/// Returns the paths of the defaults that may come from a clock, in an object whose load encodes as `loaded`.
pub(crate) fn suspected_field_paths(stored: &Fields, loaded: &Fields) -> BTreeSet<String> {
    search_fields(DefaultSearch::with_suspects(may_contain_time), stored, loaded, loaded)
}

fn search_fields(mut search: DefaultSearch, stored: &Fields, first: &Fields, second: &Fields) -> BTreeSet<String> {
    fn text<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
        str::from_utf8(fields.get(name)?).ok()
    }
    for name in first.keys() {
        if let (Some(first), Some(second)) = (text(first, name), text(second, name)) {
            search.visit(text(stored, name), first, second, name);
        }
    }
    search.paths
}

#[derive(Default)]
struct DefaultSearch {
    /// Selects the defaults to include although both decodings agree, as they do with a coarse clock.
    is_suspect: Option<fn(&str) -> bool>,
    paths: BTreeSet<String>,
}

impl DefaultSearch {
    fn with_suspects(is_suspect: fn(&str) -> bool) -> Self {
        Self { is_suspect: Some(is_suspect), paths: BTreeSet::new() }
    }

    /// Returns the patch of one part. Only missing parts and `null` count, because the encodings of a stored part also
    /// differ if they contain a nonce.
    fn visit(&mut self, stored: Option<&str>, first: &str, second: &str, path: &str) -> Option<String> {
        if stored == Some(first) || self.is_suspect.is_none() && is_same(first, second) {
            return None;
        }
        let Some(stored) = stored.filter(|stored| *stored != "null") else {
            if is_same(first, second) && !self.is_suspect.is_some_and(|is_suspect| is_suspect(first)) {
                return None;
            }
            self.paths.insert(path.to_owned());
            return Some(first.to_owned());
        };
        let mut patches = Vec::new();
        if let Some(stored) = Members::parse(stored) {
            let second = Members::parse(second)?;
            for (name, first) in Members::parse(first)?.ordered {
                let second = second.get(&name).unwrap_or("null");
                let patch = self.visit(stored.get(&name), first, second, &format!("{path}.{name}"));
                patches.extend(patch.map(|patch| member_text(&name, &patch)));
            }
        } else {
            let path = format!("{path}[]");
            let elements = paired_elements(stored, first)?.into_iter().zip(parse_elements(second)?);
            for (index, ((stored, first), second)) in elements.enumerate() {
                let patch = self.visit(Some(stored), first, second, &path);
                patches.extend(patch.map(|patch| member_text(&index.to_string(), &patch)));
            }
        }
        (!patches.is_empty()).then(|| object_text(&patches))
    }
}

/// Accepts only numbers and the forms of ISO 8601, so that a default such as an API key stays out of the journal.
fn may_be_time(json: &str) -> bool {
    json.bytes().all(|byte| byte.is_ascii_digit() || b"\"+-.:TZ ".contains(&byte)) && may_contain_time(json)
}

fn may_contain_time(json: &str) -> bool {
    json.bytes().filter(u8::is_ascii_digit).count() >= TIME_DIGITS_MIN
}

pub(crate) fn apply_patch(stored: &str, patch: &str) -> String {
    let Some(patches) = Members::parse(patch) else { return patch.to_owned() };
    let patched = |name: &str, part: &str| match patches.get(name) {
        Some(patch) => apply_patch(part, patch),
        None => part.to_owned(),
    };
    if let Some(members) = Members::parse(stored) {
        let kept = members.ordered.iter().map(|(name, part)| member_text(name, &patched(name, part)));
        let missing = patches.ordered.iter().filter(|(name, _)| members.get(name).is_none());
        let added = missing.map(|(name, part)| member_text(name, part));
        return object_text(&Vec::from_iter(kept.chain(added)));
    }
    let Some(elements) = parse_elements(stored) else { return patch.to_owned() };
    let elements = elements.iter().enumerate().map(|(index, part)| patched(&index.to_string(), part));
    format!("[{}]", Vec::from_iter(elements).join(","))
}
