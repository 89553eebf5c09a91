//! OpenAPI 3.1 descriptions of the admin API and of services.

mod components;
mod dialect;
mod extract;
mod index;
mod names;
mod service;

use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

pub use self::index::with_indexes;
pub use self::service::{ReadKind, service};
use crate::{ROUTES, Refused, Route};

const COMPONENTS: &str = "/components/schemas";

/// Describes the admin API.
#[must_use]
pub fn admin(version: &str) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = COMPONENTS.into();
        settings.meta_schema = None;
    });
    let mut schemas = settings.into_generator();
    let refused = content(schemas.subschema_for::<Refused>().to_value());
    let mut paths = Map::new();
    for route in ROUTES {
        let mut responses = json!({ "default": { "description": "Error", "content": refused } });
        for (status, about) in route.statuses {
            let response = &mut responses[status.to_string()];
            response["description"] = (*about).into();
            if let Some(answer) = route.answer {
                response["content"] = content(answer(&mut schemas).to_value());
            }
        }
        if let Some((status, about)) = route.empty_status {
            responses[status.to_string()] = json!({ "description": about });
        }
        let mut operation = json!({
            "operationId": name(route),
            "summary": route.about,
            "parameters": parameters(route),
            "responses": responses,
        });
        // The empty requirement applies to clusters without `auth.required`.
        operation["security"] = route.role.map_or(json!([]), |role| json!([{ "token": [role] }, {}]));
        if let Some(body) = route.body {
            operation["requestBody"] = json!({ "content": content(body(&mut schemas).to_value()) });
        }
        paths.entry(route.path).or_insert_with(|| json!({}))[route.method] = operation;
    }
    let about = "Errors have a message and a stable code. Every path also exists under /v2 to /v5.";
    let mut schemas = schemas.take_definitions(true);
    schemas.values_mut().for_each(dialect::respell);
    let mut document = document("Abide admin API", about, version, paths, schemas);
    let about = "A token or JWT, needed while `auth.required` is set. Each operation names its lowest role. The status is 401 \
                 without a valid token, and 403 with a lower role.";
    document["components"]["securitySchemes"] =
        json!({ "token": { "type": "http", "scheme": "bearer", "description": about } });
    document
}

/// Returns the operation id, such as `get_invocations_id`.
fn name(route: &Route) -> String {
    let words = route.path.split(['/', '-']).filter(|word| !word.is_empty());
    words.fold(route.method.to_owned(), |name, word| name + "_" + word.trim_matches(['{', '}']))
}

fn parameters(route: &Route) -> Vec<Value> {
    let segments = route.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let parameter = |name: &str, place: &str| json!({ "name": name, "in": place, "required": place == "path", "schema": { "type": "string" } });
    let path = segments.map(|name| {
        let mut parameter = parameter(name, "path");
        if name == "order" && !route.orders.is_empty() {
            parameter["schema"]["enum"] = route.orders.iter().map(|order| order.word()).collect();
        }
        parameter
    });
    let query = route.query.iter().map(|(name, about)| {
        let mut parameter = parameter(name, "query");
        parameter["description"] = (*about).into();
        if *name == "eq" {
            parameter["schema"] = json!({ "type": "array", "items": { "type": "string" } });
        }
        parameter
    });
    path.chain(query).collect()
}

fn document(title: &str, about: &str, version: &str, paths: Map<String, Value>, schemas: Map<String, Value>) -> Value {
    json!({
        "openapi": "3.1.0",
        "info": { "title": title, "description": about, "version": version },
        "paths": paths,
        "components": { "schemas": schemas },
    })
}

fn content(mut schema: Value) -> Value {
    dialect::respell(&mut schema);
    json!({ "application/json": { "schema": schema } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Handler, Service, ServiceKind};

    /// Asserts that all references resolve, and that no schema has a spelling that generators refuse.
    pub(super) fn check(document: &Value, part: &Value) {
        match part {
            Value::String(to) if to.starts_with("#/") => {
                assert!(document.pointer(&to[1..]).is_some(), "{to} does not resolve");
            }
            Value::Object(fields) => {
                if let Some(to) = fields.get("$ref") {
                    assert!(to.as_str().unwrap().starts_with("#/components/schemas/"), "{to}");
                }
                let mut variants = ["anyOf", "oneOf"].iter().filter_map(|union| part[union].as_array()).flatten();
                assert!(!variants.any(|variant| variant["const"].is_string()), "{part}");
                // A Kafka cluster has a field with the name of this keyword.
                let keyword = part["properties"].as_object().filter(|_| !part["properties"]["type"].is_string());
                let properties = keyword.into_iter().flat_map(Map::values);
                assert!(
                    properties.chain(fields.get("items")).chain(fields.get("schema")).all(Value::is_object),
                    "{part}"
                );
                assert!(
                    part["type"] != "array" || part["items"].is_object() || part["prefixItems"].is_array(),
                    "{part}"
                );
                fields.values().for_each(|part| check(document, part));
            }
            Value::Array(parts) => parts.iter().for_each(|part| check(document, part)),
            _ => {}
        }
    }

    #[test]
    fn checked_in_description_is_current() {
        let document = admin(env!("CARGO_PKG_VERSION"));
        check(&document, &document);
        let text = serde_json::to_string_pretty(&document).unwrap() + "\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ops/openapi.json");
        if std::env::var_os("BLESS").is_some() {
            std::fs::write(path, &text).unwrap();
        }
        let known = std::fs::read_to_string(path).unwrap_or_default();
        assert!(known == text, "ops/openapi.json is out of date: run this test with BLESS=1");
    }

    #[test]
    fn operations_list_their_success_statuses() {
        let document = admin("1");
        for (method, path, statuses) in [
            ("post", "/deployments", &["200", "201"][..]),
            ("delete", "/deployments/{id}", &["202"]),
            ("patch", "/invocations/{id}/{order}", &["200", "202"]),
            ("patch", "/services/{name}/state/{key}", &["200", "202"]),
            ("post", "/cluster/nodes/{id}/replace", &["200", "202"]),
        ] {
            let listed = document["paths"][path][method]["responses"].as_object().unwrap().keys();
            assert_eq!(listed.filter(|status| *status != "default").collect::<Vec<_>>(), statuses, "{method} {path}");
        }
        assert!(document["paths"]["/deployments"]["post"]["responses"]["201"]["content"].is_object());
    }

    #[test]
    fn operation_ids_are_unique() {
        let names: std::collections::BTreeSet<_> = ROUTES.iter().map(name).collect();
        assert_eq!(names.len(), ROUTES.len());
    }

    #[test]
    fn recursive_schema_references_resolve() {
        let tree = json!({
            "$ref": "#/$defs/Tree",
            "$defs": { "Tree": { "type": "object", "properties": { "left": { "$ref": "#/$defs/Tree" } } } },
        });
        let handler = |name: &str, public| Handler {
            name: name.into(),
            public,
            input_json_schema: Some(tree.clone()),
            ..Handler::default()
        };
        let forest = Service {
            name: "Forest".into(),
            kind: ServiceKind::VirtualObject,
            handlers: vec![handler("plant", true), handler("burn", false)],
            ..Service::default()
        };
        let document = service(&forest, "http://127.0.0.1:8080/", |_| None);
        check(&document, &document);
        let paths: Vec<_> = document["paths"].as_object().unwrap().keys().collect();
        assert_eq!(paths, ["/restate/call/Forest/{key}/plant", "/restate/send/Forest/{key}/plant"]);
        assert_eq!(document["servers"][0]["url"], "http://127.0.0.1:8080");
    }
}
