//! Conceals the causes of failures in responses to the roles below `operate`.
//!
//! Reports quote failures in their own sentences, so every text is searched. Payloads stay as they are.

use std::borrow::Cow;

use abide_api::input::quote;
use abide_model::concealment::{conceal, conceal_in_metadata};
use abide_model::protocol::STACK_METADATA;
use serde_json::{Map, Value};

const PAYLOADS: &[&str] = &["value", "input", "headers"];

pub(super) fn conceal_all(document: &mut Value) {
    match document {
        Value::String(text) => {
            if let Cow::Owned(concealed) = conceal(text) {
                *text = concealed;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(conceal_all),
        Value::Object(fields) => conceal_fields(fields),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn conceal_fields(fields: &mut Map<String, Value>) {
    if fields.contains_key("why") {
        widen_filter(fields);
    }
    for (name, value) in fields {
        match (name.as_str(), value) {
            ("metadata", Value::Object(metadata)) => {
                // A deployment's stack trace repeats its error.
                metadata.remove(STACK_METADATA);
                for value in metadata.values_mut() {
                    if let Value::String(text) = value {
                        *text = conceal_in_metadata(text);
                    }
                }
            }
            (name, _) if PAYLOADS.contains(&name) => {}
            (_, value) => conceal_all(value),
        }
    }
}

/// Removes the last condition of a problem's filter, which quotes a cause without its first words.
fn widen_filter(problem: &mut Map<String, Value>) {
    let Some(Value::String(filter)) = problem.get_mut("filter") else { return };
    let Some(start) = filter.find(" error=") else { return };
    filter.truncate(start);

    let argument = quote(filter).to_string();
    if let Some(Value::String(action)) = problem.get_mut("action")
        && let Some((command, _)) = action.split_once(" --filter ")
    {
        *action = format!("{command} --filter {argument}");
    }
}
