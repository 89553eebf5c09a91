//! Builds a form from a handler's input schema and converts the submitted form to JSON.
//!
//! Each property of an object gets its own field. Nested objects and lists are entered as JSON. A handler without a schema gets one JSON
//! field.

use maud::{Markup, html};
use serde_json::Value;
use serde_json::value::RawValue;

/// Name of the whole argument in a form; its fields are `value.NAME`.
const WHOLE: &str = "value";

struct InputField<'a> {
    /// Its name in the form.
    name: String,
    label: &'a str,
    about: Option<&'a str>,
    kind: InputKind<'a>,
    optional: bool,
}

/// The input control for a value.
#[derive(Clone, Debug, PartialEq)]
enum InputKind<'a> {
    Text,
    Number,
    Boolean,
    Choice(Vec<&'a str>),
    Json,
}

impl<'a> InputField<'a> {
    fn new(name: String, label: &'a str, schema: &'a Value, required: bool) -> Self {
        let (kind, nullable) = InputKind::of(schema);
        let about = schema["description"].as_str();
        Self { name, label, about, kind, optional: nullable || !required }
    }

    /// Converts the entered text to JSON. Returns `None` for an empty optional field.
    fn read(&self, text: &str) -> Result<Option<String>, String> {
        let label = self.label;
        let quoted = || Value::from(text).to_string();
        let trimmed = text.trim();
        if self.optional && trimmed.is_empty() {
            return Ok(None);
        }
        let json = match self.kind {
            InputKind::Text | InputKind::Choice(_) => quoted(),
            InputKind::Number if serde_json::from_str::<Value>(trimmed).is_ok_and(|value| value.is_number()) => {
                trimmed.to_owned()
            }
            InputKind::Number => return Err(format!("`{text}` is not a number, which {label} requires")),
            InputKind::Boolean | InputKind::Json => trimmed.to_owned(),
        };
        Ok(Some(json))
    }
}

impl<'a> InputKind<'a> {
    /// Returns the input control for a schema, and whether the value may be null.
    fn of(schema: &'a Value) -> (Self, bool) {
        let is_null = |schema: &Value| schema["type"] == "null";
        let texts = |all: &'a [Value], of: fn(&'a Value) -> &'a Value| {
            all.iter().map(|one| of(one).as_str()).collect::<Option<Vec<_>>>()
        };
        if let Some(all) = schema["enum"].as_array().and_then(|all| texts(all, |one| one)) {
            return (Self::Choice(all), false);
        }
        for several in ["anyOf", "oneOf"] {
            let Some(all) = schema[several].as_array() else { continue };
            if let Some(words) = texts(all, |one| &one["const"]) {
                return (Self::Choice(words), false);
            }
            return match all.iter().filter(|one| !is_null(one)).collect::<Vec<_>>().as_slice() {
                [one] if all.len() == 2 => (Self::of(one).0, true),
                _ => (Self::Json, all.iter().any(is_null)),
            };
        }
        let (ty, nullable) = match &schema["type"] {
            Value::Array(types) => {
                let others: Vec<_> = types.iter().filter(|ty| *ty != "null").collect();
                (others.first().filter(|_| others.len() == 1).and_then(|ty| ty.as_str()), others.len() < types.len())
            }
            ty => (ty.as_str(), false),
        };
        let kind = match ty {
            Some("string") => Self::Text,
            Some("integer" | "number") => Self::Number,
            Some("boolean") => Self::Boolean,
            _ => Self::Json,
        };
        (kind, nullable)
    }
}

/// Returns one field per property of an object, or a single field for any other argument.
fn fields(schema: &Value) -> Vec<InputField<'_>> {
    let Some(properties) = schema["properties"].as_object().filter(|all| !all.is_empty()) else {
        return vec![InputField::new(WHOLE.to_owned(), "Argument", schema, true)];
    };
    let required = |name: &str| schema["required"].as_array().is_some_and(|all| all.iter().any(|one| one == name));
    let field = |(name, of): (&'_ String, _)| (format!("{WHOLE}.{name}"), of, required(name));
    properties
        .iter()
        .map(|(name, of)| {
            let (full, of, required) = field((name, of));
            InputField::new(full, name, of, required)
        })
        .collect()
}

/// Renders the input fields for an argument.
pub(crate) fn render(schema: &Value) -> Markup {
    html! {
        @for field in fields(schema) {
            label {
                (field.label)
                @if field.optional { " " span class="faint" { "optional" } }
                @if let Some(about) = field.about { " " span class="faint" { (about) } }
                @match &field.kind {
                    InputKind::Text => input name=(field.name) autocomplete="off";,
                    InputKind::Number => input name=(field.name) inputmode="decimal" required[!field.optional] autocomplete="off";,
                    InputKind::Boolean => (choice(&field, &["false", "true"])),
                    InputKind::Choice(words) => (choice(&field, words)),
                    InputKind::Json => textarea name=(field.name) rows="3" spellcheck="false" placeholder="JSON" required[!field.optional] {},
                }
            }
        }
    }
}

fn choice(field: &InputField<'_>, words: &[&str]) -> Markup {
    html! {
        select name=(field.name) {
            @if field.optional { option {} }
            @for word in words { option { (word) } }
        }
    }
}

/// Builds the handler's argument from a submitted form.
///
/// # Errors
/// Returns a message for the user if the input does not match the schema.
pub(crate) fn read(schema: &Value, form: impl Fn(&str) -> String) -> Result<Option<Box<RawValue>>, String> {
    let fields = fields(schema);
    let json = match fields.as_slice() {
        [whole] if whole.name == WHOLE => whole.read(&form(WHOLE))?,
        fields => {
            let mut parts = Vec::with_capacity(fields.len());
            for field in fields {
                let value = field.read(&form(&field.name))?;
                parts.extend(value.map(|value| format!("{}:{value}", Value::from(field.label))));
            }
            Some(format!("{{{}}}", parts.join(",")))
        }
    };
    json.map(|json| parse(&json)).transpose()
}

/// Parses user input as JSON.
///
/// # Errors
/// Returns a message for the user if the JSON is invalid.
pub(crate) fn parse(text: &str) -> Result<Box<RawValue>, String> {
    RawValue::from_string(text.to_owned())
        .map_err(|error| format!("`{text}` is not JSON: {error}. Strings need quotes: \"yes\""))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn order() -> Value {
        json!({
            "type": "object",
            "required": ["item", "count", "wrapped", "size"],
            "properties": {
                "item": { "type": "string", "description": "What is ordered" },
                "count": { "type": "integer" },
                "wrapped": { "type": "boolean" },
                "size": { "oneOf": [{ "const": "small" }, { "const": "large" }] },
                "note": { "type": ["string", "null"] },
                "price": { "anyOf": [{ "type": "number" }, { "type": "null" }] },
                "tags": { "type": "array" },
            },
        })
    }

    fn submitted<'a>(pairs: &'a [(&'a str, &'a str)]) -> impl Fn(&str) -> String + 'a {
        |name| pairs.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned()).unwrap_or_default()
    }

    #[test]
    fn form_values_convert_to_their_schema_types() {
        let filled = [
            ("value.item", "5 \"lamps\""),
            ("value.count", " 2"),
            ("value.wrapped", "true"),
            ("value.size", "large"),
            ("value.tags", "[1]"),
        ];
        let value = read(&order(), submitted(&filled)).unwrap().unwrap();
        let expected = json!({ "item": "5 \"lamps\"", "count": 2, "wrapped": true, "size": "large", "tags": [1] });
        assert_eq!(serde_json::from_str::<Value>(value.get()).unwrap(), expected);
        let text = |schema: Value, value| {
            read(&schema, submitted(&[(WHOLE, value)])).map(|json| json.map(|json| json.get().to_owned()))
        };
        assert_eq!(text(json!({ "type": "string" }), "lamp"), Ok(Some("\"lamp\"".into())));
        assert_eq!(text(json!({ "type": ["integer", "null"] }), ""), Ok(None));
        assert_eq!(text(json!({ "$ref": "#/$defs/Tree" }), "{}"), Ok(Some("{}".into())));
        assert!(text(json!({ "type": "integer" }), "two").unwrap_err().contains("`two` is not a number"));
        assert!(text(json!(true), "yes").unwrap_err().contains("is not JSON"));
    }

    #[test]
    fn form_has_one_field_per_property() {
        let form = render(&order()).into_string();
        for part in [
            "name=\"value.item\"",
            "What is ordered",
            "<select name=\"value.size\"><option>small",
            "optional",
            "<textarea",
        ] {
            assert!(form.contains(part), "{part}: {form}");
        }
        assert_eq!(form.matches("<label>").count(), 7);
    }
}
