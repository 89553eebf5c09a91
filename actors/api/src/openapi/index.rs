//! The OpenAPI description of a service's public indexes.
//!
//! The TypeScript client derives the types of a query's conditions from the tuple `values` of a hit.

use abide_model::index::{IndexDefinition, IndexField, ValueKind};
use abide_model::limits::{INDEX_HITS_DEFAULT, INDEX_HITS_MAX};
use serde_json::{Value, json};

use super::content;
use super::service::{EVENT_STREAM, distinguish_operations, query};

/// Adds the routes of `indexes` to the document of [`super::service()`].
#[must_use]
pub fn with_indexes(mut document: Value, indexes: &[IndexDefinition]) -> Value {
    for index in indexes {
        let path = format!("/restate/index/{}/{}", index.service, index.name);
        document["paths"][format!("{path}/count")] = json!({ "get": count(index) });
        document["paths"][path] = json!({ "get": find(index) });
    }
    distinguish_operations(&mut document);
    document
}

fn find(index: &IndexDefinition) -> Value {
    let order = json!({ "type": "string", "enum": ["asc", "desc"], "default": "asc" });
    let limit = json!({ "type": "integer", "minimum": 1, "maximum": INDEX_HITS_MAX, "default": INDEX_HITS_DEFAULT });
    let mut parameters = conditions(index);
    parameters.push(json!({ "name": "order", "in": "query", "schema": order }));
    parameters.push(json!({ "name": "limit", "in": "query", "schema": limit }));
    parameters.push(query("after", "The `next` of the previous page"));
    parameters.push(query("until", "A `next` at which the page ends"));

    let values: Vec<_> = index.fields.iter().map(value_schema).collect();
    let hit = json!({
        "type": "object",
        "required": ["key", "values"],
        "properties": {
            "key": { "type": "string" },
            "values": { "type": "array", "prefixItems": values, "minItems": values.len(), "maxItems": values.len() },
            "partial": { "type": "boolean", "description": "Whether the index holds only a part of some value" },
        },
    });
    let page = json!({
        "type": "object",
        "required": ["hits", "next"],
        "properties": {
            "hits": { "type": "array", "items": hit },
            "next": { "type": ["string", "null"] },
            "unmigrated": { "type": "boolean" },
        },
    });
    json!({
        "operationId": format!("{}.find", index.name),
        "summary": format!("Finds objects by {}", field_names(index)),
        "parameters": parameters,
        "responses": responses("A page of hits", page),
    })
}

fn count(index: &IndexDefinition) -> Value {
    let count = json!({
        "type": "object",
        "required": ["count", "exact"],
        "properties": {
            "count": { "type": "integer", "minimum": 0 },
            "exact": { "type": "boolean" },
            "unmigrated": { "type": "boolean" },
        },
    });
    json!({
        "operationId": format!("{}.count", index.name),
        "summary": format!("Counts objects by {}", field_names(index)),
        "parameters": conditions(index),
        "responses": responses("The count, which is a lower bound unless it is `exact`", count),
    })
}

fn field_names(index: &IndexDefinition) -> String {
    let names: Vec<_> = index.fields.iter().map(|field| format!("`{}`", field.name)).collect();
    names.join(", ")
}

fn conditions(index: &IndexDefinition) -> Vec<Value> {
    let mut equal = query("eq", "The JSON values of the leading fields, in their order");
    equal["schema"] = json!({ "type": "array", "items": { "type": "string" }, "maxItems": index.fields.len() });
    let mut fields = query("fields", "The fields that the client expects. An index with other fields answers 409");
    fields["schema"] = json!({ "type": "string", "enum": [index.field_names()] });
    vec![
        equal,
        query("gt", "The exclusive lower bound of the next field, as JSON"),
        query("gte", "The inclusive lower bound of the next field, as JSON"),
        query("lt", "The exclusive upper bound of the next field, as JSON"),
        query("lte", "The inclusive upper bound of the next field, as JSON"),
        query("scope", "The scope of the keys"),
        fields,
    ]
}

fn responses(about: &str, schema: Value) -> Value {
    let mut answer = content(schema);
    answer[EVENT_STREAM] = json!({ "schema": { "type": "string" } });
    json!({
        "200": { "description": about, "content": answer },
        "default": { "description": "The query was refused, or the index is not ready" },
    })
}

fn value_schema(field: &IndexField) -> Value {
    let mut schema = match field.kind() {
        ValueKind::Any => json!({ "type": ["boolean", "number", "string"] }),
        ValueKind::Bool => json!({ "type": "boolean" }),
        ValueKind::Number | ValueKind::Millis => json!({ "type": "number" }),
        ValueKind::Text | ValueKind::Time => json!({ "type": "string" }),
        ValueKind::Enum => {
            // A hit has the stored spelling, which may be an alias.
            let spellings = field.variants.iter().flat_map(|variant| &variant.spellings);
            let variants: Vec<Value> = spellings.filter_map(|json| serde_json::from_str(json).ok()).collect();
            json!({ "enum": variants })
        }
    };
    if !field.is_required {
        schema = json!({ "anyOf": [schema, { "type": "null" }] });
    }
    schema["title"] = field.name.as_str().into();
    schema
}

#[cfg(test)]
mod tests {
    use abide_model::index::IndexVariant;

    use super::*;

    #[test]
    fn index_in_a_document_has_typed_values_and_a_count_without_paging() {
        let open = IndexVariant { spellings: vec![r#""Open""#.into(), r#""New""#.into()] };
        let status = IndexField {
            default: r#""Open""#.into(),
            variants: vec![open],
            is_required: true,
            ..IndexField::new("status", ValueKind::Enum)
        };
        let fields = vec![status, IndexField::new("due", ValueKind::Number)];
        let index = IndexDefinition {
            service: "Order".into(),
            name: "by_status".into(),
            fields,
            is_counted: false,
            is_unique: false,
        };
        let paths = &with_indexes(json!({ "paths": {} }), &[index])["paths"];

        let answer = &paths["/restate/index/Order/by_status"]["get"]["responses"]["200"]["content"];
        let hit = &answer["application/json"]["schema"]["properties"]["hits"]["items"];
        let expected = json!([
            { "title": "status", "enum": ["Open", "New"] },
            { "title": "due", "anyOf": [{ "type": "number" }, { "type": "null" }] },
        ]);
        assert_eq!(hit["properties"]["values"]["prefixItems"], expected);
        let parameters = paths["/restate/index/Order/by_status/count"]["get"]["parameters"].as_array().unwrap();
        let names: Vec<_> = parameters.iter().map(|parameter| parameter["name"].as_str().unwrap()).collect();
        assert_eq!(names, ["eq", "gt", "gte", "lt", "lte", "scope", "fields"]);
    }
}
