//! Compares this build with the OpenAPI document of the previous release, which `tests/released/README.md` describes.

mod compare;
mod schema;

use std::path::Path;
use std::sync::LazyLock;

use abide_api::Route;
use axum::http::header::CONTENT_TYPE;

use super::*;
use compare::{Comparison, Reader};
use schema::Schema;

/// The fields and variants that this release removes on purpose, each with its schema. The changelog has their upgrade
/// steps.
const REMOVED: &[(&str, &str)] = &[
    ("Invocation", "failures"),
    ("Invocation", "scheduled_at"),
    ("InvocationDetails", "failures"),
    ("InvocationDetails", "scheduled_at"),
    ("IndexStatus", "waiting"),
    ("ProblemKind", "changed-value"),
];

/// The document of the previous release, without [`REMOVED`].
static PREVIOUS: LazyLock<Value> = LazyLock::new(|| {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
    let commit = std::fs::read_to_string(folder.join("previous/commit.txt")).unwrap();
    let file = folder.join(format!("openapi/{}.json", commit.trim()));
    let text = std::fs::read(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let mut document: Value = serde_json::from_slice(&text).unwrap();
    for (schema, member) in REMOVED {
        let existed = remove(&mut document["components"]["schemas"][schema], member);
        assert!(existed, "the previous release has no `{member}` in {schema}: delete it from `REMOVED`");
    }
    document
});

/// Removes a field or a variant from `schema`, and returns whether it was there.
fn remove(schema: &mut Value, member: &str) -> bool {
    if let Some(variants) = schema.get_mut("enum").and_then(Value::as_array_mut) {
        let place = variants.iter().position(|variant| variant == member);
        return place.map(|place| variants.remove(place)).is_some();
    }
    schema["properties"].as_object_mut().is_some_and(|fields| fields.remove(member).is_some())
}

/// Returns the schema of the JSON body of a request or a response.
fn body<'a>(document: &'a Value, message: &'a Value) -> Schema<'a> {
    Schema::new(document, &message["content"]["application/json"]["schema"])
}

/// Asserts that programs written for the previous release can read `response`, and returns it.
pub(super) async fn check_response(route: &Route, response: Response) -> Response {
    if response.headers().get(CONTENT_TYPE).is_none_or(|media| media != "application/json") {
        return response;
    }
    let (head, content) = response.into_parts();
    let bytes = content.collect().await.unwrap().to_bytes();
    let value: Value = serde_json::from_slice(&bytes).unwrap();
    let operation = &PREVIOUS["paths"][route.path][route.method];
    let faults = body(&PREVIOUS, &operation["responses"][head.status.as_str()]).faults(&value, "");
    assert!(faults.is_empty(), "{} {} breaks programs for the previous release: {faults:#?}", route.method, route.path);
    Response::from_parts(head, bytes.into())
}

/// Returns the promises of the document `old` that `new` breaks.
fn broken_promises(old: &Value, new: &Value) -> Vec<String> {
    let mut comparison = Comparison::default();
    for (path, methods) in old["paths"].as_object().unwrap() {
        for (method, before) in methods.as_object().unwrap() {
            let place = format!("{method} {path}");
            let after = &new["paths"][path][method];
            if after.is_null() {
                comparison.faults.push(format!("{place} is gone"));
                continue;
            }
            let kept = after["parameters"].as_array().map_or(&[][..], Vec::as_slice);
            for parameter in before["parameters"].as_array().into_iter().flatten() {
                if kept.iter().all(|kept| kept["name"] != parameter["name"]) {
                    comparison.faults.push(format!("{place}: the parameter {} is gone", parameter["name"]));
                }
            }
            comparison.compare(
                body(old, &before["requestBody"]),
                body(new, &after["requestBody"]),
                Reader::Node,
                &place,
            );
            for (status, response) in before["responses"].as_object().unwrap() {
                let current = &after["responses"][status];
                if current.is_null() {
                    comparison.faults.push(format!("{place}: the status {status} is gone"));
                }
                comparison.compare(body(old, response), body(new, current), Reader::Client, &place);
            }
        }
    }
    comparison.faults
}

/// This covers the routes and fields that no other test of this crate reaches.
#[tokio::test]
async fn document_keeps_the_promises_of_the_previous_release() {
    let broken = broken_promises(&PREVIOUS, &TestApi::default().get("/openapi").await);
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn field_that_is_gone_or_became_optional_is_reported() {
    let mut changed = PREVIOUS.clone();
    let invocation = &mut changed["components"]["schemas"]["Invocation"];
    assert!(remove(invocation, "trace_id"));
    invocation["required"].as_array_mut().unwrap().retain(|name| name != "journal_retention");
    let broken = broken_promises(&PREVIOUS, &changed);
    for fault in [".trace_id is gone", ".journal_retention is required by its reader"] {
        assert!(broken.iter().any(|text| text.contains(fault)), "{broken:#?}");
    }
}

#[test]
fn response_with_a_missing_or_mistyped_field_is_reported() {
    let invocation = json!({ "$ref": "#/components/schemas/Invocation" });
    let faults = Schema::new(&PREVIOUS, &invocation).faults(&json!({ "id": 7 }), "");
    for fault in [".journal_retention is absent", ".id has the type integer"] {
        assert!(faults.contains(&fault.to_owned()), "{faults:#?}");
    }
}
