//! Variants that another build has renamed.
//!
//! The earlier version of an index does not know the new name, so its queries would miss the objects that store it. The
//! earlier code cannot load those objects either. Its queries therefore fail while they could miss one.

use prost::Message;

use super::{IndexDefinition, IndexDefinitionRow, IndexField};

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RenamedVariant {
    /// The stored name of the field.
    #[prost(string, tag = "1")]
    pub field: String,
    /// The variant's JSON in this version.
    #[prost(string, tag = "2")]
    pub known: String,
    /// The JSON that the other build stores.
    #[prost(string, tag = "3")]
    pub stored: String,
}

impl IndexDefinition {
    /// Returns the variants that the build of `other` stores under names that this definition lacks.
    #[must_use]
    pub fn renames_by(&self, other: &Self) -> Vec<RenamedVariant> {
        let mut renames = Vec::new();
        for changed in other.fields.iter().filter(|_| other.service == self.service) {
            let Some(own) = self.fields.iter().find(|own| own.name == changed.name) else { continue };
            let variants = changed.variants.iter().filter_map(|variant| variant.spellings.split_first());
            for (stored, aliases) in variants.filter(|(stored, _)| !knows(own, stored)) {
                renames.extend(aliases.iter().filter(|alias| knows(own, alias)).map(|known| RenamedVariant {
                    field: own.name.clone(),
                    known: known.clone(),
                    stored: stored.clone(),
                }));
            }
        }
        renames
    }
}

impl IndexDefinitionRow {
    /// Records the renames of `other`, because its objects can outlast it. Returns whether the row has changed.
    pub fn record_renames(&mut self, other: &IndexDefinition) -> bool {
        let mut added = self.definition.renames_by(other);
        added.retain(|rename| !self.renames.contains(rename));
        self.renames.extend_from_slice(&added);
        !added.is_empty()
    }
}

fn knows(field: &IndexField, json: &str) -> bool {
    field.variants.iter().flat_map(|variant| &variant.spellings).any(|spelling| spelling == json)
}
