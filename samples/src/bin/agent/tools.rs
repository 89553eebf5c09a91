//! The tools. They only pretend to reach other systems.

use abide::prelude::*;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::model::ToolCall;

/// Calls in one reply of the model.
pub(crate) const CALLS_MAX: usize = 8;
pub(crate) const DECLINED: &str = "The user did not approve this call.";
pub(crate) const WEATHER: &str = "weather";
pub(crate) const SEND_EMAIL: &str = "send_email";
pub(crate) const LATENCY: Duration = Duration::from_millis(600);
const STEP_NAME_BYTES_MAX: usize = 64;

#[derive(Deserialize)]
struct Place {
    city: String,
}

#[derive(Deserialize)]
struct Email {
    to: String,
    text: String,
}

/// Describes the tools to the model.
pub(crate) fn definitions() -> Value {
    let define = |name: &str, description: &str, fields: &[&str]| {
        let properties: Value = fields.iter().map(|field| (*field, json!({ "type": "string" }))).collect();
        let parameters = json!({ "type": "object", "properties": properties, "required": fields });
        json!({ "type": "function", "function": { "name": name, "description": description, "parameters": parameters } })
    };
    json!([
        define(WEATHER, "Returns the weather in a city.", &["city"]),
        define(SEND_EMAIL, "Sends an email.", &["to", "text"]),
    ])
}

pub(crate) fn needs_approval(call: &ToolCall) -> bool {
    call.name == SEND_EMAIL
}

/// Names the step in the web UI. The model can invent a name of any length.
pub(crate) fn step_name(call: &ToolCall) -> &str {
    &call.name[..call.name.floor_char_boundary(STEP_NAME_BYTES_MAX)]
}

/// Runs a tool. Each attempt of one call gets the same `idempotency_key`.
pub(crate) async fn run(call: &ToolCall, idempotency_key: &str) -> Result<String, StepError> {
    tokio::time::sleep(LATENCY).await;
    match call.name.as_str() {
        WEATHER => {
            let Place { city } = arguments(call)?;
            let degrees = city.bytes().map(usize::from).sum::<usize>() % 30;
            Ok(format!("It is {degrees} °C in {city}."))
        }
        SEND_EMAIL => {
            let Email { to, text } = arguments(call)?;
            tracing::info!(idempotency_key, bytes = text.len(), "pretending to send an email");
            Ok(format!("The email to {to} was sent."))
        }
        other => Err(StepError::terminal(404, format!("there is no tool `{other}`"))),
    }
}

/// Fails for good, because only the model can correct its arguments.
fn arguments<T: DeserializeOwned>(call: &ToolCall) -> Result<T, StepError> {
    serde_json::from_str(&call.arguments).map_err(|error| StepError::terminal(400, format!("bad arguments: {error}")))
}
