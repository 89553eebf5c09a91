//! The tables and views of one projection.

use std::collections::BTreeSet;

use abide_engine::sink::SinkColumns;
use abide_sdk::host::Executable;

use crate::error::ProjectionMistake;
use crate::fields::{ChosenTypes, FieldLookup, ProjectedField, fields_of};
use crate::quote::SqlName;
use crate::view::{TypedView, ViewSources, avoid};

/// The ends of the tables' names.
pub(crate) const OBJECTS_SUFFIX: &str = "state";
pub(crate) const ENTRIES_SUFFIX: &str = "state_entries";

pub(crate) struct ProjectionLayout {
    /// The stored name, which survives a rename of the type.
    pub(crate) service: String,
    /// Identifies the tables in `projections` and `positions`.
    pub(crate) name: String,
    pub(crate) schema: SqlName,
    pub(crate) objects: SqlName,
    pub(crate) entries: SqlName,
    /// The first one shows the objects. A deployment has none, because its fields are unknown.
    pub(crate) views: Vec<TypedView>,
    pub(crate) fields: Vec<FieldLookup>,
}

impl ProjectionLayout {
    pub(crate) fn new(
        schema: &str,
        service: &str,
        chosen_name: Option<&str>,
        code: Option<&dyn Executable>,
        types: &ChosenTypes,
    ) -> Result<Self, ProjectionMistake> {
        let name = chosen_name.map_or_else(|| snake_case(service), str::to_owned);
        let mut layout = Self::without_views(SqlName::new(schema), service, name);
        let Some(code) = code else { return Ok(layout) };
        let fields = fields_of(code, types)?;
        for field in fields.iter().filter(|field| field.is_textual_time) {
            let advice = "a time compares as text in Postgres; add `Postgres::timestamptz` or `Postgres::date`";
            tracing::warn!(service, field = field.lookup.name, "{advice}");
        }
        layout.add_views(chosen_name, code, &fields)?;
        layout.fields = fields.into_iter().map(|field| field.lookup).collect();
        Ok(layout)
    }

    pub(crate) fn without_views(schema: SqlName, service: &str, name: String) -> Self {
        Self {
            service: service.to_owned(),
            schema,
            objects: SqlName::new(&format!("{name}_{OBJECTS_SUFFIX}")),
            entries: SqlName::new(&format!("{name}_{ENTRIES_SUFFIX}")),
            name,
            views: Vec::new(),
            fields: Vec::new(),
        }
    }

    fn add_views(
        &mut self,
        chosen_name: Option<&str>,
        code: &dyn Executable,
        fields: &[ProjectedField],
    ) -> Result<(), ProjectionMistake> {
        let mut prefixes = BTreeSet::from([self.name.clone()]);
        if chosen_name.is_none() {
            prefixes.extend(code.descriptor().names().map(snake_case));
        }
        let sources = ViewSources::new(&self.qualify(&self.objects), self.qualify(&self.entries), fields);
        for prefix in prefixes {
            self.views.push(sources.object_view(SqlName::new(&prefix), fields)?);
            for field in fields {
                let suffix = avoid(&field.lookup.name, &[OBJECTS_SUFFIX, ENTRIES_SUFFIX]);
                self.views.extend(sources.entry_view(SqlName::new(&format!("{prefix}_{suffix}")), field));
            }
        }
        Ok(())
    }

    /// Returns the columns of `code`, and those of earlier builds that its aliases keep current.
    pub(crate) fn filled_columns(
        chosen_name: Option<&str>,
        code: &dyn Executable,
        types: &ChosenTypes,
    ) -> Result<SinkColumns, ProjectionMistake> {
        let mut layout = Self::new("", &code.descriptor().name, chosen_name, None, types)?;
        let fields = fields_of(code, types)?;
        let renamed: Vec<_> = fields.iter().flat_map(ProjectedField::under_aliases).collect();
        layout.add_views(chosen_name, code, &renamed)?;
        layout.add_views(chosen_name, code, &fields)?;
        Ok(layout.columns())
    }

    pub(crate) fn columns(&self) -> SinkColumns {
        self.views.iter().flat_map(TypedView::column_types).collect()
    }

    pub(crate) fn relations(&self) -> impl Iterator<Item = &SqlName> {
        [&self.objects, &self.entries].into_iter().chain(self.views.iter().map(|view| &view.name))
    }

    pub(crate) fn qualify(&self, relation: &SqlName) -> String {
        format!("{}.{relation}", self.schema)
    }
}

/// Converts `HTTPSession` to `http_session`, so that queries need no quotes.
fn snake_case(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut converted = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let previous = letters[..at].last().filter(|previous| previous.is_alphanumeric());
        let precedes_lowercase = letters.get(at + 1).is_some_and(|next| next.is_lowercase());
        if letter.is_uppercase() && previous.is_some_and(|previous| !previous.is_uppercase() || precedes_lowercase) {
            converted.push('_');
        }
        converted.extend(letter.to_lowercase());
    }
    converted
}
