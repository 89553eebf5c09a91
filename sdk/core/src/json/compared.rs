//! The details that a scan collects for the comparison of a value with its copy.

use super::composition::digest;

/// The starts of the names of types that read `null` as a value. Another type may write `null` to hide a secret.
const NULLABLE: [&str; 3] = ["core::option::Option<", "()", "serde_json::value::Value"];

#[derive(Default)]
pub(crate) struct ComparedParts {
    /// The names of the types that are untagged enums, or wrap one.
    untagged_types: Vec<&'static str>,
    /// The digest of the scan at the start of such a value, until the scan reaches a part or a neighbour of it.
    start: Option<u64>,
    /// The number of such values.
    pub(crate) untagged_count: usize,
    /// A sum over their outermost types and members. Serde does not report the variant, but its content shows there.
    pub(crate) untagged_digest: u64,
    /// The members that `skip_serializing_if` has omitted.
    pub(crate) omitted: Vec<&'static str>,
    /// The number of `Some`s around a `null` that their type can read.
    pub(crate) null_somes: usize,
}

impl ComparedParts {
    pub(super) fn new(untagged_types: &[&'static str]) -> Self {
        Self { untagged_types: untagged_types.to_vec(), ..Self::default() }
    }

    /// `digest` is that of the scan so far.
    pub(super) fn begin_part(&mut self, rust_type: &str, digest: u64) {
        if let Some(start) = self.start.take() {
            self.untagged_digest = self.untagged_digest.wrapping_add(digest.wrapping_sub(start));
        }
        if self.untagged_types.contains(&rust_type.trim_start_matches('&')) {
            self.start = Some(digest);
            self.untagged_count += 1;
        }
    }

    pub(super) fn is_at_untagged(&self) -> bool {
        self.start.is_some()
    }

    pub(super) fn add_variant_member(&mut self, name: &str) {
        self.untagged_digest = self.untagged_digest.wrapping_add(digest(name));
    }

    pub(super) fn add_null_some(&mut self, content: &str) {
        self.null_somes += usize::from(NULLABLE.iter().any(|name| content.trim_start_matches('&').starts_with(name)));
    }
}
