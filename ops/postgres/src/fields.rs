//! The fields of a Rust type, and their types in Postgres.
//!
//! The members of a flattened field get their types from their default values.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use abide_engine::sink::FieldConversion;
use abide_model::table::Fields;
use abide_sdk::host::outline::Shape;
use abide_sdk::host::{Executable, collection_fields, default_fields};
use serde_json::Value;

use crate::error::ProjectionMistake;
use crate::json::JsonbEncoder;
use crate::quote::without_nul;
use crate::times;

/// The types of `jiff`, `chrono` and `time` that are stored as text.
const TIME_TYPES: [&str; 8] =
    ["Timestamp", "Zoned", "ZonedDateTime", "DateTime", "NaiveDateTime", "OffsetDateTime", "Date", "NaiveDate"];

/// The types that a program has chosen, by names such as `seen` and `visits.value`.
pub(crate) type ChosenTypes = BTreeMap<String, PostgresType>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PostgresType {
    Boolean,
    Bigint,
    Numeric,
    Double,
    Text,
    Jsonb,
    Timestamp,
    Date,
}

impl PostgresType {
    const ALL: [Self; 8] = [
        Self::Boolean,
        Self::Bigint,
        Self::Numeric,
        Self::Double,
        Self::Text,
        Self::Jsonb,
        Self::Timestamp,
        Self::Date,
    ];

    /// Returns the spelling of `format_type`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Bigint => "bigint",
            Self::Numeric => "numeric",
            Self::Double => "double precision",
            Self::Text => "text",
            Self::Jsonb => "jsonb",
            Self::Timestamp => "timestamp with time zone",
            Self::Date => "date",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Converts the `jsonb` expression `json`. A value of another type becomes NULL, so it cannot fail a whole query.
    pub(crate) fn convert(self, json: &str) -> String {
        let condition = match self {
            Self::Timestamp => return times::timestamp(json),
            Self::Date => return times::date(json),
            Self::Jsonb => return format!("NULLIF({json}, 'null')"),
            Self::Text => return format!("({json}) #>> '{{}}'"),
            Self::Boolean => r#"@.type() == "boolean""#.to_owned(),
            Self::Numeric => r#"@.type() == "number""#.to_owned(),
            Self::Double => format!("@.abs() <= {:e}", f64::MAX),
            Self::Bigint => format!("@ == @.floor() && @ >= {} && @ <= {}", i64::MIN, i64::MAX),
        };
        format!("jsonb_path_query_first({json}, 'strict $ ? ({condition})')::{}", self.name())
    }

    fn of_shape(shape: &Shape) -> Self {
        match shape {
            Shape::Option(inner) => Self::of_shape(inner),
            Shape::Bool => Self::Boolean,
            Shape::Signed(..=64) | Shape::Unsigned(..64) => Self::Bigint,
            Shape::Signed(_) | Shape::Unsigned(_) => Self::Numeric,
            Shape::Float(_) => Self::Double,
            Shape::Text(_) | Shape::Enum(_) => Self::Text,
            _ => Self::Jsonb,
        }
    }

    fn of_value(json: &str) -> Self {
        match serde_json::from_str(json) {
            Ok(Value::Bool(_)) => Self::Boolean,
            Ok(Value::Number(_)) => Self::Numeric,
            Ok(Value::String(_)) => Self::Text,
            _ => Self::Jsonb,
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum FieldContent {
    Plain(PostgresType),
    Map { key: PostgresType, value: PostgresType },
    Log { value: PostgresType },
}

/// Determines the value of a field in a stored state.
pub(crate) struct FieldLookup {
    pub(crate) name: String,
    pub(crate) aliases: Vec<String>,
    /// The JSON that a handler sees if the field is not stored.
    pub(crate) default: Option<String>,
}

pub(crate) struct ProjectedField {
    pub(crate) lookup: FieldLookup,
    pub(crate) content: FieldContent,
    /// The content that earlier releases derived from the default, in a struct with `flatten`. Their columns keep it.
    pub(crate) guessed: Option<FieldContent>,
    /// Whether it is a time whose column compares as text.
    pub(crate) is_textual_time: bool,
}

impl ProjectedField {
    /// Sets the type of `column`, or returns `None` if it belongs to another field.
    fn choose(&mut self, column: &str, chosen: PostgresType) -> Option<()> {
        match (&mut self.content, column.strip_prefix(&self.lookup.name)?) {
            (FieldContent::Plain(kind), "")
            | (FieldContent::Map { key: kind, .. }, ".entry_key")
            | (FieldContent::Map { value: kind, .. } | FieldContent::Log { value: kind }, ".value") => *kind = chosen,
            _ => return None,
        }
        self.guessed = None;
        self.is_textual_time = false;
        Some(())
    }

    /// Returns the field as the builds before its renames declared it.
    pub(crate) fn under_aliases(&self) -> impl Iterator<Item = Self> {
        self.lookup.aliases.iter().map(|alias| Self {
            lookup: FieldLookup { name: alias.clone(), aliases: Vec::new(), default: None },
            ..*self
        })
    }
}

/// Returns the fields in the order of their declaration, followed by flattened ones.
pub(crate) fn fields_of(code: &dyn Executable, chosen: &ChosenTypes) -> Result<Vec<ProjectedField>, ProjectionMistake> {
    let defaults = or_default(|| default_fields(code));
    let collections = or_default(|| collection_fields(code, &Fields::new()));
    let state = code.outline().and_then(|outline| outline.state);
    let members = match state.map(|state| state.shape()) {
        Some(Shape::Struct { members, .. }) => members,
        _ => Vec::new(),
    };
    let declared = or_default(|| code.instantiate(&Fields::new()).map(|instance| instance.layout().fields));
    let describe = |name: &str| {
        let default = defaults.get(name).map(|json| JsonbEncoder::default().value(json).into_owned());
        let member = members.iter().find(|member| member.names.iter().any(|known| known == name));
        let names = declared.iter().find(|field| field.name == name);
        // A struct with `flatten` lists no members, but still reveals the type of each named one.
        let shape = member.map(|member| member.shape.clone()).or_else(|| Some(state?.member_shape(names?.name)));
        let guessed = match collections.iter().find(|collection| collection.name == name) {
            Some(collection) if collection.is_log => FieldContent::Log { value: PostgresType::Jsonb },
            Some(_) => FieldContent::Map { key: PostgresType::Text, value: PostgresType::Jsonb },
            None => FieldContent::Plain(default.as_deref().map_or(PostgresType::Jsonb, PostgresType::of_value)),
        };
        let aliases = names.iter().flat_map(|field| field.aliases).copied().map(without_nul).collect();
        ProjectedField {
            lookup: FieldLookup { name: without_nul(name), aliases, default },
            content: shape.as_ref().map_or(guessed, content_of),
            guessed: member.is_none().then_some(guessed),
            is_textual_time: shape.as_ref().is_some_and(is_time),
        }
    };
    let mut seen = BTreeSet::new();
    let names = declared.iter().map(|field| field.name).chain(defaults.keys().map(String::as_str));
    let mut fields: Vec<_> = names.filter(|name| seen.insert(*name)).map(describe).collect();
    for (column, kind) in chosen {
        let found = fields.iter_mut().find_map(|field| field.choose(column, *kind));
        found.ok_or_else(|| ProjectionMistake::UnknownColumn(column.clone()))?;
    }
    Ok(fields)
}

/// Returns the code that turns stored fields into those that handlers see, if a view cannot do that.
pub(crate) fn conversion_of(code: Arc<dyn Executable>) -> Option<FieldConversion> {
    let layout = or_default(|| code.instantiate(&Fields::new()).map(|instance| Some(instance.layout())))?;
    if !layout.converts() {
        return None;
    }
    Some(Arc::new(move |stored| layout.converted(&*code, stored).ok()))
}

fn is_time(shape: &Shape) -> bool {
    match shape {
        Shape::Option(inner) | Shape::DurableLog(inner) => is_time(inner),
        Shape::DurableMap(key, value) => is_time(key) || is_time(value),
        Shape::Text(name) => TIME_TYPES.contains(&name.as_str()),
        _ => false,
    }
}

fn content_of(shape: &Shape) -> FieldContent {
    let kind = PostgresType::of_shape;
    match shape {
        Shape::Option(inner) => content_of(inner),
        Shape::DurableMap(key, value) => FieldContent::Map { key: kind(key), value: kind(value) },
        Shape::DurableLog(value) => FieldContent::Log { value: kind(value) },
        plain => FieldContent::Plain(kind(plain)),
    }
}

/// Runs user code. Its failure also fails the type's handlers, which report it.
fn or_default<T: Default, E>(work: impl FnOnce() -> Result<T, E>) -> T {
    catch_unwind(AssertUnwindSafe(work)).ok().and_then(Result::ok).unwrap_or_default()
}
