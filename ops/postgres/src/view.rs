//! The queries of the views. The tables hold only JSON, so new code never rewrites them.

use abide_engine::sink::SinkColumns;
use abide_sdk::host::MOVES;

use crate::error::ProjectionMistake;
use crate::fields::{FieldContent, FieldLookup, PostgresType, ProjectedField};
use crate::quote::{SqlName, literal};

const KEY_COLUMN: &str = "key";

#[derive(Clone)]
struct ViewColumn {
    name: SqlName,
    kind: PostgresType,
    expression: String,
    /// The form of an earlier release. An existing column of its type keeps it.
    guessed: Option<Box<Self>>,
}

impl ViewColumn {
    fn key() -> Self {
        Self { name: SqlName::new(KEY_COLUMN), kind: PostgresType::Text, expression: "o.key".to_owned(), guessed: None }
    }

    fn from_json(name: &str, kind: PostgresType, json: &str) -> Self {
        Self { name: SqlName::new(name), kind, expression: kind.convert(json), guessed: None }
    }

    fn or_guessed(self, kind: Option<PostgresType>, json: &str) -> Self {
        Self { guessed: kind.map(|kind| Box::new(Self::from_json(self.name.unquoted(), kind, json))), ..self }
    }

    fn in_place_of(&self, old: &ExistingColumn) -> Self {
        self.guessed.as_deref().filter(|guessed| Some(guessed.kind) == old.kind).unwrap_or(self).clone()
    }
}

/// A column of a view that exists in the database.
pub(crate) struct ExistingColumn {
    pub(crate) name: SqlName,
    pub(crate) kind: Option<PostgresType>,
}

#[derive(Clone)]
pub(crate) struct TypedView {
    pub(crate) name: SqlName,
    columns: Vec<ViewColumn>,
    from: String,
    /// Whether a column that this code lacks is a field of another build.
    has_field_columns: bool,
    /// Whether only other builds have this view. Its columns then keep their types, and it gains none.
    is_foreign: bool,
}

pub(crate) struct ViewQuery {
    pub(crate) text: String,
    pub(crate) columns: Vec<String>,
    /// Whether the existing columns keep their places and types, as `CREATE OR REPLACE VIEW` demands.
    pub(crate) only_appends: bool,
}

impl TypedView {
    pub(crate) fn under_other_name(&self, name: SqlName) -> Self {
        Self { name, is_foreign: true, ..self.clone() }
    }

    pub(crate) fn column_types(&self) -> SinkColumns {
        let name = |column: &ViewColumn| format!("{}.{}", self.name.unquoted(), column.name.unquoted());
        self.columns.iter().map(|column| (name(column), column.kind.name().to_owned())).collect()
    }

    /// Keeps the columns of other builds, so that reports survive a deploy and a rollback.
    pub(crate) fn query(&self, existing: &[ExistingColumn], fields: &[FieldLookup]) -> ViewQuery {
        let mut columns = Vec::new();
        let mut only_appends = true;
        for old in existing {
            let own = self.columns.iter().find(|column| column.name == old.name).map(|column| column.in_place_of(old));
            let own = own.filter(|column| !self.is_foreign || Some(column.kind) == old.kind);
            let column = own.or_else(|| self.column_of_other_build(old, fields));
            only_appends &= column.as_ref().is_some_and(|column| Some(column.kind) == old.kind);
            columns.extend(column);
        }
        if !self.is_foreign {
            let added = self.columns.iter().filter(|new| existing.iter().all(|old| old.name != new.name));
            columns.extend(added.cloned());
        }
        let list: Vec<_> = columns.iter().map(|column| format!("{} AS {}", column.expression, column.name)).collect();
        let columns = columns.iter().map(|column| column.name.unquoted().to_owned()).collect();
        ViewQuery { columns, text: format!("SELECT {} FROM {}", list.join(", "), self.from), only_appends }
    }

    fn column_of_other_build(&self, old: &ExistingColumn, fields: &[FieldLookup]) -> Option<ViewColumn> {
        let kind = old.kind.filter(|_| self.has_field_columns)?;
        let field = fields.iter().find(|field| SqlName::new(&avoid(&field.name, &[KEY_COLUMN])) == old.name)?;
        Some(ViewColumn::from_json(old.name.unquoted(), kind, &field_json(field, "o.state")))
    }
}

/// The tables, as the views read them.
pub(crate) struct ViewSources {
    /// Has the alias `o`. Its column `others` holds the fields that this code does not know.
    objects: String,
    entries: String,
}

impl ViewSources {
    pub(crate) fn new(objects: &str, entries: String, fields: &[ProjectedField]) -> Self {
        let known = fields.iter().map(|field| literal(&field.lookup.name)).collect::<Vec<_>>().join(", ");
        let end = object_view_end(objects);
        let objects = format!("(SELECT id, key, state, state - ARRAY[{known}]::text[] AS others {end}");
        Self { objects, entries }
    }

    pub(crate) fn object_view(&self, name: SqlName, fields: &[ProjectedField]) -> Result<TypedView, ProjectionMistake> {
        let mut columns = vec![ViewColumn::key()];
        for field in fields {
            let FieldContent::Plain(kind) = field.content else { continue };
            let json = field_json(&field.lookup, "o.others");
            let column = ViewColumn::from_json(&avoid(&field.lookup.name, &[KEY_COLUMN]), kind, &json);
            if columns.iter().any(|earlier| earlier.name == column.name) {
                return Err(ProjectionMistake::ColumnCollision(column.name.unquoted().to_owned()));
            }
            let guessed = if let Some(FieldContent::Plain(kind)) = field.guessed { Some(kind) } else { None };
            columns.push(column.or_guessed(guessed, &json));
        }
        Ok(TypedView { name, columns, from: self.objects.clone(), has_field_columns: true, is_foreign: false })
    }

    /// Returns `None` unless `field` is a map or log. The view includes the entries that a former `Vec` or `BTreeMap`
    /// still holds in the field itself.
    pub(crate) fn entry_view(&self, name: SqlName, field: &ProjectedField) -> Option<TypedView> {
        let json = field_json(&field.lookup, "o.others");
        let (key, value, inline) = match field.content {
            FieldContent::Plain(_) => return None,
            FieldContent::Map { key, value } => {
                (ViewColumn::from_json("entry_key", key, "o.entry_key"), value, inline_map(&json, key))
            }
            FieldContent::Log { value } => {
                (ViewColumn::from_json("entry_index", PostgresType::Bigint, "o.entry_key"), value, inline_log(&json))
            }
        };
        let Self { objects, entries } = self;
        let from = format!(
            "(SELECT o.key, e.entry_key, e.value FROM {objects} \
             JOIN {entries} e ON e.id = o.id AND e.collection = {json} ->> '$collection' \
             UNION ALL SELECT o.key, i.* FROM {objects}, LATERAL ({inline}) i) o"
        );
        let is_map = matches!(field.content, FieldContent::Map { .. });
        let key = key.or_guessed(field.guessed.filter(|_| is_map).map(|_| PostgresType::Text), "o.entry_key");
        let value = ViewColumn::from_json("value", value, "o.value");
        let columns =
            vec![ViewColumn::key(), key, value.or_guessed(field.guessed.map(|_| PostgresType::Jsonb), "o.value")];
        Some(TypedView { name, columns, from, has_field_columns: false, is_foreign: false })
    }
}

/// Returns the text that ends the query of every view of the objects in `table`, and no other query.
pub(crate) fn object_view_end(table: &str) -> String {
    format!("FROM {table}) o")
}

/// Appends `:1` to a reserved name, as the node's own SQL tables do.
pub(crate) fn avoid(name: &str, reserved: &[&str]) -> String {
    if reserved.contains(&name) { format!("{name}:1") } else { name.to_owned() }
}

/// Finds a field as a handler does: under its name, an alias, or the name that a later build gave it in `moved`.
fn field_json(field: &FieldLookup, moved: &str) -> String {
    let default = field.default.as_deref().map(|json| format!("{}::jsonb", literal(json)));
    let stored = |name: &str| match default.as_ref().filter(|_| !field.aliases.is_empty()) {
        // A build that knew only one of the names may have written the default under it.
        Some(default) => format!("NULLIF(o.state -> {}, {default})", literal(name)),
        None => format!("o.state -> {}", literal(name)),
    };
    let mut places = vec![stored(&field.name)];
    places.extend(field.aliases.iter().map(String::as_str).map(stored));
    places.push(format!("{moved} -> {}", moved_name(&field.name)));
    places.extend(default);
    format!("COALESCE({})", places.join(", "))
}

fn moved_name(name: &str) -> String {
    format!("(o.state -> {} ->> {})", literal(MOVES), literal(name))
}

/// Selects the keys and values of a plain map, or of the rest beside a collection's id.
fn inline_map(json: &str, key: PostgresType) -> String {
    let key = match key {
        PostgresType::Text | PostgresType::Jsonb => "to_jsonb(m.key)",
        PostgresType::Timestamp | PostgresType::Date => {
            "CASE WHEN m.key ~ '^(0|-?[1-9][0-9]*)$' THEN m.key::jsonb ELSE to_jsonb(m.key) END"
        }
        // A plain map writes numbers and booleans as strings.
        _ => "CASE WHEN m.key ~ '^(true|false|0|-?[1-9][0-9]*)$' THEN m.key::jsonb END",
    };
    format!(
        "SELECT {key}, m.value FROM jsonb_each(CASE WHEN {json} ? '$collection' THEN {json} -> 'rest' \
         WHEN jsonb_typeof({json}) = 'object' THEN {json} END) m"
    )
}

/// Selects the indices and values of a plain list, or of a rest, which maps the first index of each run to its list.
fn inline_log(json: &str) -> String {
    format!(
        "SELECT to_jsonb(run.key::numeric + l.place - 1), l.value \
         FROM jsonb_each(CASE WHEN jsonb_typeof({json}) = 'array' THEN jsonb_build_object('0', {json}) \
         ELSE {json} -> 'rest' END) run, jsonb_array_elements(run.value) WITH ORDINALITY l (value, place)"
    )
}
