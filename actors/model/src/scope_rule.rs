//! Concurrency rules for the flows of deployments, by scope and limit key. Since level 14.
//!
//! An invocation with the scope `s` and the limit key `a/b` has three paths: `s/a/b`, `s/a` and `s`. Each path that a
//! rule matches is a tenant of the cluster-wide limit [`LIMIT_NAME`].

use prost::Message;

use crate::limits::LIMIT_PERMITS_MAX;
use crate::permit::LimitSpec;
use crate::protocol::Header;
use crate::protocol::scope::Scope;

/// The name of the limit that counts the attempts.
pub const LIMIT_NAME: &str = "scope-rule";
/// The header that names the limit key of a request, and of a stored invocation.
pub const KEY_HEADER: &str = "x-restate-limit-key";
pub const RULES_MAX: usize = 4_096;
pub const DESCRIPTION_BYTES_MAX: usize = 256;
/// The segments of the longest path: the scope, and two levels of a limit key.
const SEGMENTS_MAX: usize = 3;
const WILDCARD: &str = "*";

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a limit key has one or two parts, separated by `/`, of 1 to 36 ASCII letters, digits, `_`, `.` or `-`")]
pub struct InvalidLimitKey;

/// Returns the header for a limit key, or `None` for an empty one.
pub fn key_header(key: &str) -> Result<Option<Header>, InvalidLimitKey> {
    if key.is_empty() {
        return Ok(None);
    }
    let is_valid = key.split('/').count() < SEGMENTS_MAX && key.split('/').all(|part| Scope::new(part).is_ok());
    let header = Header { key: KEY_HEADER.to_owned(), value: key.to_owned() };
    if is_valid { Ok(Some(header)) } else { Err(InvalidLimitKey) }
}

#[must_use]
pub fn is_pattern(text: &str) -> bool {
    let is_segment = |part: &str| part == WILDCARD || Scope::new(part).is_ok();
    text.split('/').count() <= SEGMENTS_MAX && text.split('/').all(is_segment)
}

/// Returns the limit of `path`. Without a `concurrency`, it has as many permits as a limit can have.
#[must_use]
pub fn limit(path: &str, concurrency: Option<u32>) -> LimitSpec {
    let max = concurrency.unwrap_or(LIMIT_PERMITS_MAX).min(LIMIT_PERMITS_MAX);
    LimitSpec { name: LIMIT_NAME.to_owned(), tenant: path.to_owned(), max, per_ms: 0 }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScopeRule {
    #[prost(string, tag = "1")]
    pub pattern: String,
    /// `None` exempts the matching paths from less specific rules.
    #[prost(uint32, optional, tag = "2")]
    pub concurrency: Option<u32>,
    #[prost(string, optional, tag = "3")]
    pub description: Option<String>,
    #[prost(bool, tag = "4")]
    pub disabled: bool,
    /// Starts at 1, and counts the changes of `concurrency` and `disabled`.
    #[prost(uint32, tag = "5")]
    pub version: u32,
    /// Log time of the last change.
    #[prost(uint64, tag = "6")]
    pub modified_at: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScopeRulesRow {
    /// Sorted by pattern.
    #[prost(message, repeated, tag = "1")]
    pub rules: Vec<ScopeRule>,
}

impl ScopeRulesRow {
    /// Returns the position of a rule, or the position at which it would be inserted.
    pub fn position(&self, pattern: &str) -> Result<usize, usize> {
        self.rules.binary_search_by(|rule| rule.pattern.as_str().cmp(pattern))
    }

    #[must_use]
    pub fn get(&self, pattern: &str) -> Option<&ScopeRule> {
        self.position(pattern).ok().map(|position| &self.rules[position])
    }

    /// Returns the concurrency of the most specific enabled rule for `path`. A name beats a wildcard, from the left.
    #[must_use]
    pub fn concurrency(&self, path: &str) -> Option<u32> {
        let segments: Vec<_> = path.splitn(SEGMENTS_MAX, '/').collect();
        let pattern = |wildcards: u32| {
            let is_wildcard = |place: usize| (wildcards >> (segments.len() - 1 - place)) & 1 == 1;
            let parts =
                segments.iter().enumerate().map(|(place, name)| if is_wildcard(place) { WILDCARD } else { name });
            parts.collect::<Vec<_>>().join("/")
        };
        let mut matching = (0..1_u32 << segments.len()).filter_map(|wildcards| self.get(&pattern(wildcards)));
        matching.find(|rule| !rule.disabled)?.concurrency
    }
}

/// Changes rules, either all of them or none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScopeRuleCommand {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<ScopeRuleChange>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScopeRuleChange {
    /// The machine sets its version and time.
    #[prost(message, required, tag = "1")]
    pub rule: ScopeRule,
    #[prost(bool, tag = "2")]
    pub removes: bool,
    /// The version that the rule must have, or 0 if it must not exist.
    #[prost(uint32, optional, tag = "3")]
    pub expected: Option<u32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrency_with_several_matches_follows_the_leftmost_name() {
        let mut rules: Vec<_> = [("*", 1), ("s", 2), ("*/a", 3), ("s/*", 4), ("*/a/b", 5), ("t/*/*", 6), ("off", 7)]
            .map(|(pattern, max)| ScopeRule {
                pattern: pattern.into(),
                concurrency: Some(max),
                disabled: pattern == "off",
                ..ScopeRule::default()
            })
            .into();
        rules.push(ScopeRule { pattern: "free".into(), ..ScopeRule::default() });
        rules.sort_by(|a, b| a.pattern.cmp(&b.pattern));
        let row = ScopeRulesRow { rules };
        let found = ["x", "s", "s/a", "x/a", "x/y", "t/a/b", "s/a/b", "off", "free"].map(|path| row.concurrency(path));
        assert_eq!(found, [Some(1), Some(2), Some(4), Some(3), None, Some(6), Some(5), Some(1), None]);
    }

    #[test]
    fn keys_and_patterns_with_bad_segments_are_refused() {
        assert!(["a", "a/b"].iter().all(|key| key_header(key).unwrap().is_some()));
        assert!(["a/b/c", "a/", "*", "a b"].iter().all(|key| key_header(key).is_err()));
        assert!(["*", "a/*/c"].iter().all(|pattern| is_pattern(pattern)));
        assert!(!["", "a*", "a//b", "a/b/c/d"].iter().any(|pattern| is_pattern(pattern)));
    }
}
