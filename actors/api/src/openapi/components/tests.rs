use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::openapi::tests::check;
use crate::openapi::{ReadKind, service};
use crate::{Handler, Service};

/// Describes one handler for each field of `schemas`, which takes and returns that schema.
fn described(schemas: &Value) -> Value {
    let handlers = schemas.as_object().unwrap().iter().map(|(name, schema)| Handler {
        name: name.clone(),
        public: true,
        input_json_schema: Some(schema.clone()),
        output_json_schema: Some(schema.clone()),
        ..Handler::default()
    });
    let shop = Service { name: "Shop".into(), handlers: handlers.collect(), ..Service::default() };
    let document = service(&shop, "", |_| Some(ReadKind::Value));
    check(&document, &document);
    document
}

fn names(document: &Value) -> Vec<&String> {
    let mut names: Vec<_> = document["components"]["schemas"].as_object().unwrap().keys().collect();
    names.retain(|name| !name.starts_with("SendResponse"));
    names.sort();
    names
}

/// Returns the schema that a native handler has.
fn native<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

#[test]
#[allow(dead_code, reason = "only the schemas are used")]
fn rust_type_in_many_handlers_is_one_component() {
    #[derive(JsonSchema)]
    enum Ripeness {
        Green,
        /// A description makes the enum a union of constants.
        Ripe,
    }
    #[derive(JsonSchema)]
    struct Fruit {
        ripeness: Option<Ripeness>,
        extra: Value,
    }
    #[derive(JsonSchema)]
    struct Twig {
        /// The description of a field.
        fruit: Option<Fruit>,
        twigs: Vec<Twig>,
    }
    let schemas = json!({ "a": native::<Twig>(), "b": native::<Vec<Twig>>(), "c": native::<Option<Fruit>>() });
    assert_eq!(names(&described(&schemas)), ["Fruit", "Twig", "TwigFruitRipeness"]);
}

#[test]
fn types_with_another_name_or_a_nested_difference_stay_apart() {
    let outer = |title: &str, kind: &str| json!({ "title": title, "properties": { "inner": { "properties": { "description": { "type": kind } } } } });
    let schemas = json!({ "a": outer("Box", "string"), "b": outer("Box", "integer"), "c": outer("Client", "string") });
    assert_eq!(names(&described(&schemas)), ["Box", "Box2", "BoxInner", "BoxInner2", "ClientModel"]);
}

#[test]
fn references_of_every_dialect_reach_their_type() {
    let cases: Value = serde_json::from_str(include_str!("dialects.json")).unwrap();
    let document = described(&cases);
    let schemas = &document["components"]["schemas"];
    for place in [
        "/Payment/discriminator/mapping/card",
        "/Draft7/properties/first/$ref",
        "/Draft7/properties/second/$ref",
        "/Draft7/properties/pair/prefixItems/0/$ref",
        "/Linked/properties/anchored/$ref",
        "/Linked/properties/escaped/$ref",
    ] {
        assert_eq!(schemas.pointer(place), Some(&json!("#/components/schemas/Card")), "{place}");
    }
    assert_eq!(schemas["Linked"]["properties"]["next"]["$ref"], "#/components/schemas/Linked");
    for unknown in ["anything", "cycle", "missing"] {
        assert_eq!(schemas["Loose"]["properties"][unknown], json!({}), "{unknown}");
    }
}

#[test]
fn derived_operation_id_yields_to_a_handler() {
    let document = described(&json!({ "mark": {}, "mark_read": {}, "mark_send": {} }));
    let id = |path: &str, method: &str| &document["paths"][format!("/restate/{path}")][method]["operationId"];
    assert_eq!(id("call/Shop/mark_read", "post"), "mark_read");
    assert_eq!(id("call/Shop/mark", "get"), "mark.read2");
    assert_eq!(id("send/Shop/mark", "post"), "mark_send2");
}
