//! The fields of a Rust type, and their types in Postgres.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use abide_model::table::Fields;
use abide_sdk::__private::outline::Shape;
use abide_sdk::__private::{collection_fields, default_fields};
use abide_sdk::service::Executable;
use serde_json::Value;

use crate::json::JsonbEncoder;
use crate::quote::without_nul;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PostgresType {
    Boolean,
    Bigint,
    Numeric,
    Double,
    Text,
    Jsonb,
}

impl PostgresType {
    const ALL: [Self; 6] = [Self::Boolean, Self::Bigint, Self::Numeric, Self::Double, Self::Text, Self::Jsonb];

    /// Returns the spelling of `format_type`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Bigint => "bigint",
            Self::Numeric => "numeric",
            Self::Double => "double precision",
            Self::Text => "text",
            Self::Jsonb => "jsonb",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Converts the `jsonb` expression `json`. A value of another type becomes NULL, so it cannot fail a whole query.
    pub(crate) fn convert(self, json: &str) -> String {
        let condition = match self {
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
}

impl ProjectedField {
    /// Returns the field as the builds before its renames declared it.
    pub(crate) fn under_aliases(&self) -> impl Iterator<Item = Self> {
        self.lookup.aliases.iter().map(|alias| Self {
            lookup: FieldLookup { name: alias.clone(), aliases: Vec::new(), default: None },
            content: self.content,
        })
    }
}

/// Returns the fields in the order of their declaration, followed by flattened ones.
pub(crate) fn fields_of(code: &dyn Executable) -> Vec<ProjectedField> {
    let defaults = or_default(|| default_fields(code));
    let collections = or_default(|| collection_fields(code, &Fields::new()));
    let members = match code.outline().and_then(|outline| outline.state).map(|state| state.shape()) {
        Some(Shape::Struct { members, .. }) => members,
        _ => Vec::new(),
    };
    let declared = or_default(|| code.instantiate(&Fields::new()).map(|instance| instance.layout().fields));
    let describe = |name: &str| {
        let default = defaults.get(name).map(|json| JsonbEncoder::default().value(json).into_owned());
        let member = members.iter().find(|member| member.names.iter().any(|known| known == name));
        let content = member.map(|member| content_of(&member.shape)).unwrap_or_else(|| {
            // A struct with `flatten` hides the types of its members.
            match collections.iter().find(|collection| collection.name == name) {
                Some(collection) if collection.is_log => FieldContent::Log { value: PostgresType::Jsonb },
                Some(_) => FieldContent::Map { key: PostgresType::Text, value: PostgresType::Jsonb },
                None => FieldContent::Plain(default.as_deref().map_or(PostgresType::Jsonb, PostgresType::of_value)),
            }
        });
        let aliases = declared.iter().find(|field| field.name == name).map(|field| field.aliases).unwrap_or_default();
        let aliases = aliases.iter().copied().map(without_nul).collect();
        ProjectedField { lookup: FieldLookup { name: without_nul(name), aliases, default }, content }
    };
    let mut seen = BTreeSet::new();
    let names = declared.iter().map(|field| field.name).chain(defaults.keys().map(String::as_str));
    names.filter(|name| seen.insert(*name)).map(describe).collect()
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
