//! Walks JSON schemas, and respells them in the subset of draft 2020-12 that generators of clients read.

use serde_json::{Map, Value, json};

/// Keywords with one schema, for which generators also accept a boolean.
const WITH_SWITCH: [&str; 2] = ["additionalProperties", "unevaluatedProperties"];
/// Keywords with one schema or a list of schemas.
const WITH_SCHEMAS: [&str; 13] = [
    "allOf",
    "anyOf",
    "contains",
    "contentSchema",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
];
/// Keywords with a schema for each name.
const WITH_NAMES: [&str; 4] = ["dependencies", "dependentSchemas", "patternProperties", "properties"];

/// The position of a schema in its parent.
#[derive(Clone, Copy)]
pub(super) enum SchemaSlot<'a> {
    Keyword(&'a str),
    Property(&'a str),
}

/// Visits the direct subschemas. It skips data, such as a default with a field `$ref`.
pub(super) fn for_each_child(schema: &mut Value, mut visit: impl FnMut(SchemaSlot<'_>, &mut Value)) {
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        let keyword = keyword.as_str();
        if WITH_NAMES.contains(&keyword) {
            for (name, child) in value.as_object_mut().into_iter().flatten() {
                visit(SchemaSlot::Property(name), child);
            }
        } else if WITH_SCHEMAS.contains(&keyword) || (WITH_SWITCH.contains(&keyword) && value.is_object()) {
            let children = match value {
                Value::Array(children) => children.as_mut_slice(),
                child => std::slice::from_mut(child),
            };
            for child in children {
                visit(SchemaSlot::Keyword(keyword), child);
            }
        }
    }
}

/// Respells a schema and its subschemas. They allow the same values as before.
pub(super) fn respell(schema: &mut Value) {
    match schema {
        Value::Bool(true) => *schema = json!({}),
        Value::Bool(false) => *schema = json!({ "not": {} }),
        Value::Object(fields) => {
            respell_array(fields);
            merge_constants(fields, "string", Value::is_string);
            merge_constants(fields, "integer", Value::is_i64);
            // openapi-python-client drops a type whose field has an object as its default.
            fields.retain(|keyword, value| keyword != "default" || !value.is_object());
        }
        _ => {}
    }
    for_each_child(schema, |_, child| respell(child));
}

fn respell_array(fields: &mut Map<String, Value>) {
    // Draft 7 has other keywords for tuples.
    let rest = fields.remove("additionalItems");
    if let Some(tuple) = fields.get("items").filter(|items| items.is_array()).cloned() {
        fields.remove("items");
        fields.insert("prefixItems".into(), tuple);
        fields.extend(rest.map(|rest| ("items".into(), rest)));
    }
    let length = fields.get("prefixItems").and_then(Value::as_array).map_or(0, Vec::len);
    if fields.get("items") == Some(&Value::Bool(false)) {
        fields.remove("items");
        fields.entry("maxItems").or_insert(length.into());
    }
    if length == 0 && fields.get("type").is_some_and(|types| includes(types, "array")) {
        fields.entry("items").or_insert(json!({}));
    }
}

/// Merges the constants of one type in a union into an `enum`, because a generated Python client fails for all but the
/// first. schemars writes such a union for an enum with documented variants.
fn merge_constants(fields: &mut Map<String, Value>, kind: &str, has_kind: fn(&Value) -> bool) {
    let keyword = if fields.contains_key("oneOf") { "oneOf" } else { "anyOf" };
    let mut lines: Vec<_> =
        fields.get("description").and_then(Value::as_str).map(|it| format!("{it}\n")).into_iter().collect();
    let Some(Value::Array(variants)) = fields.get_mut(keyword) else { return };
    let mut values = Vec::new();
    variants.retain(|variant| {
        let own = variant.get("const").map(std::slice::from_ref).or(variant["enum"].as_array().map(Vec::as_slice));
        let Some(own @ [first, ..]) = own.filter(|own| own.iter().all(has_kind)) else { return true };
        values.extend_from_slice(own);
        lines.extend(variant["description"].as_str().map(|about| format!("- `{first}`: {about}")));
        false
    });
    if values.is_empty() {
        return;
    }
    if variants.is_empty() {
        fields.remove(keyword);
        fields.insert("type".into(), kind.into());
        fields.insert("enum".into(), values.into());
    } else {
        variants.insert(0, json!({ "type": kind, "enum": values }));
    }
    if !lines.is_empty() {
        fields.insert("description".into(), lines.join("\n").trim_end().into());
    }
}

/// Returns whether the value of the keyword `type` includes `name`.
pub(super) fn includes(types: &Value, name: &str) -> bool {
    types == name || types.as_array().is_some_and(|types| types.iter().any(|listed| listed == name))
}
