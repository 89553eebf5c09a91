//! Turns the attributes of a struct into the definitions of its indexes.

use std::time::Duration;

use abide_model::index::{IndexDefinition, IndexField};

use crate::entity::Entity;
use crate::fields::Fields;
use crate::index::declaration::UnfitIndex;
use crate::index::value::{IndexValue, ValueOrder, to_json};

/// Time between the two loads of [`EmptyStates`]. A default that reads a clock in milliseconds changes within it.
const CLOCK_TICK: Duration = Duration::from_millis(2);

/// Two objects without stored fields. Their values stand for the fields that stored objects lack.
pub struct EmptyStates<T> {
    first: T,
    second: T,
}

impl<T: Entity> EmptyStates<T> {
    /// Blocks briefly, so the generated code calls it once per process.
    pub fn load() -> Result<Self, UnfitIndex> {
        let load = || T::load(&Fields::new()).map_err(|error| UnfitIndex::EmptyState(error.to_string()));
        let first = load()?;
        std::thread::sleep(CLOCK_TICK);
        Ok(Self { first, second: load()? })
    }

    /// Describes the field with the stored name `field`.
    pub fn field<V: IndexValue>(&self, field: &'static str, value: fn(&T) -> &V) -> Result<IndexField, UnfitIndex> {
        let unfit = |reason| UnfitIndex::Value { field, reason };
        let ValueOrder { kind, variants, is_required } = V::__order().map_err(unfit)?;
        let default = to_json(value(&self.first)).map_err(unfit)?;
        // The default is a part of the definition, so each start would otherwise build the index again.
        if to_json(value(&self.second)).map_err(unfit)? != default {
            return Err(UnfitIndex::ChangingDefault(field));
        }
        Ok(IndexField { default, variants, is_required, ..IndexField::new(field, kind) })
    }
}

/// The options of an index that partitions store.
#[derive(Clone, Copy)]
pub struct StoredIndexOptions {
    /// As [`IndexDefinition::is_counted`].
    pub is_counted: bool,
    /// As [`IndexDefinition::is_unique`].
    pub is_unique: bool,
}

/// Returns the checked definition of an index of `T`.
pub fn define_index<T: Entity>(
    index: &'static str,
    fields: Vec<IndexField>,
    StoredIndexOptions { is_counted, is_unique }: StoredIndexOptions,
) -> Result<IndexDefinition, UnfitIndex> {
    let definition =
        IndexDefinition { service: T::NAME.to_owned(), name: index.to_owned(), fields, is_counted, is_unique };
    definition.check().map_err(|reason| UnfitIndex::Definition { index, reason })?;
    Ok(definition)
}
