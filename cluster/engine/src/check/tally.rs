//! Counts findings in bounded memory.

use std::collections::BTreeMap;

use super::indexes::StoredDefinitions;
use super::{Finding, FindingKind, ReadCounts};

/// Maximum number of examples per finding.
const EXAMPLES_MAX: usize = 3;
/// Maximum number of distinct findings. Subjects can contain the keys of maps, so further ones share one subject.
const FINDINGS_MAX: usize = 1_000;
/// The subject of the findings beyond [`FINDINGS_MAX`].
const OTHERS: &str = "*";
/// Longest message, subject or example, in characters.
const TEXT_CHARS_MAX: usize = 600;

/// The part of a type that a finding is about.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) service: &'a str,
    pub(super) subject: &'a str,
}

/// An affected item.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    /// See [`Finding::unit`].
    pub(super) unit: &'static str,
    pub(super) name: &'a str,
}

impl Finding {
    /// Creates a finding that counts nothing.
    pub(super) fn new(kind: FindingKind, place: Place<'_>, message: &str, remedy: &str) -> Self {
        let service = place.service.to_owned();
        let subject = shortened(place.subject);
        let separator = if subject.is_empty() { "" } else { "." };
        Self {
            id: format!("{}:{service}{separator}{subject}", kind.as_str()),
            kind,
            service,
            subject,
            count: 0,
            unit: "",
            examples: Vec::new(),
            message: shortened(message),
            remedy: remedy.to_owned(),
        }
    }

    /// Adds the items of `other`. The lowest examples are kept, so the result does not depend on the order of
    /// partitions.
    fn absorb(&mut self, other: Self) {
        if other.examples.first() < self.examples.first() {
            self.message = other.message;
            self.remedy = other.remedy;
        }
        self.count += other.count;
        self.examples.extend(other.examples);
        self.examples.sort();
        self.examples.dedup();
        self.examples.truncate(EXAMPLES_MAX);
    }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FindingKey {
    service: String,
    kind: FindingKind,
    subject: String,
    unit: &'static str,
}

#[derive(Default)]
pub(super) struct Tally {
    findings: BTreeMap<FindingKey, Finding>,
    pub(super) read: ReadCounts,
    pub(super) indexes: StoredDefinitions,
}

impl Tally {
    /// Counts `item` for the finding of this kind at `place`.
    pub(super) fn add(&mut self, kind: FindingKind, place: Place<'_>, item: Item<'_>, message: &str, remedy: &str) {
        let finding = Finding::new(kind, place, message, remedy);
        self.insert(Finding { count: 1, unit: item.unit, examples: vec![shortened(item.name)], ..finding });
    }

    fn insert(&mut self, mut finding: Finding) {
        let service = finding.service.clone();
        let subject = finding.subject.clone();
        let mut key = FindingKey { service, kind: finding.kind, subject, unit: finding.unit };
        if self.findings.len() >= FINDINGS_MAX && !self.findings.contains_key(&key) {
            finding.id = format!("{}:{}.{OTHERS}", finding.kind.as_str(), finding.service);
            OTHERS.clone_into(&mut finding.subject);
            OTHERS.clone_into(&mut key.subject);
        }
        match self.findings.get_mut(&key) {
            Some(known) => known.absorb(finding),
            None => drop(self.findings.insert(key, finding)),
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.read.add(other.read);
        self.indexes.extend(other.indexes);
        other.findings.into_values().for_each(|finding| self.insert(finding));
    }

    /// Returns the findings, ordered by type.
    pub(super) fn into_findings(self) -> impl Iterator<Item = Finding> {
        self.findings.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinct_subjects_beyond_the_limit_share_one_finding() {
        let mut tally = Tally::default();
        for number in 0..FINDINGS_MAX + 50 {
            let name = number.to_string();
            let place = Place { service: "Cart", subject: &name };
            tally.add(FindingKind::Lost, place, Item { unit: "object", name: &name }, "", "");
        }
        let findings: Vec<_> = tally.into_findings().collect();
        assert_eq!(findings.len(), FINDINGS_MAX + 1);
        assert_eq!((findings[0].id.as_str(), findings[0].count), ("lost:Cart.*", 50));
        assert_eq!(findings[0].examples, ["1000", "1001", "1002"]);
    }
}
