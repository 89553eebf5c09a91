//! Suggests an index for a mistaken name. Outside callers get no suggestion, because it could reveal a private index.

use abide_model::error;
use abide_model::index::IndexDefinition;
use strsim::osa_distance;

use super::{Indexes, refused};
use crate::request::EngineError;

/// Maximum edits between a mistaken name of a service and the suggested one.
const EDITS_MAX: usize = 2;
/// Characters of a name that are compared. The limit bounds the work for a long request.
const COMPARED_CHARS: usize = 64;

impl Indexes {
    /// Returns the error for an index that is neither declared nor among `stored`.
    pub(super) fn unknown<'a>(
        &'a self,
        service: &str,
        index: &str,
        stored: impl Iterator<Item = &'a IndexDefinition>,
    ) -> EngineError {
        let all = stored.chain(self.0.declared.iter().map(|declared| &declared.definition));
        let similar = all.filter(|known| known.name == index || edits(&known.service, service) <= EDITS_MAX);
        let nearest = similar.min_by_key(|known| (edits(&known.service, service), edits(&known.name, index)));
        let advice = nearest.map(|known| format!("; did you mean `{}` of `{}`?", known.name, known.service));
        refused(404, error::NOT_FOUND, format!("`{service}` has no index `{index}`{}", advice.unwrap_or_default()))
    }
}

fn edits(known: &str, given: &str) -> usize {
    let compared = |name: &str| name.chars().take(COMPARED_CHARS).flat_map(char::to_lowercase).collect::<String>();
    osa_distance(&compared(known), &compared(given))
}
