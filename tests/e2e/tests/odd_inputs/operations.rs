//! The operations of the SDK, as the application `shelves` names them, with the operands that each one uses.

use serde_json::json;

use super::template::RequestTemplate;

type Operations = &'static [(&'static str, &'static str)];

const ON_STATE: Operations = &[
    ("index", "text"),
    ("unique", "text"),
    ("field", "name value"),
    ("get", "text"),
    ("insert", "text value"),
    ("remove", "text"),
    ("range", "name text"),
    ("range_backward", "name text"),
    ("log", "text number"),
    ("fail", "text number"),
];

const MESSAGES: Operations =
    &[("send", "name text number"), ("send_at", "name text number"), ("transaction", "name text number")];

const OF_HANDLERS: Operations = &[
    ("set_timer", "name text number"),
    ("set_timer_at", "number"),
    ("cancel_timer", "name text"),
    ("erase_key", "text"),
    ("erase_prefix", "text"),
];

const WITH_RESULTS: Operations = &[
    ("call", "name text"),
    ("call_raw", "name text value"),
    ("signal", "name value"),
    ("workflow", "text"),
    ("find", "text number"),
    ("find_range", "name text"),
    ("find_after", "text"),
    ("find_until", "text"),
    ("count", "name text"),
];

const OF_FLOWS: Operations = &[
    ("keys", "text"),
    ("run", "name text"),
    ("run_blocking", "name text"),
    ("run_streaming", "name text"),
    ("step_failure", "text number"),
    ("retry_in", "text number"),
    ("retry", "number"),
    ("step_limit", "name text number"),
    ("acquire", "name text number"),
    ("rate", "text number"),
    ("rate_period", "number"),
    ("release", "name text number"),
    ("changed", "name"),
    ("sleep", "number"),
    ("sleep_until", "number"),
    ("timeout", "name number"),
    ("awakeable", "text value"),
];

const ON_PROMISES: Operations =
    &[("resolve", "name value"), ("reject", "name text number"), ("peek", "name"), ("await", "name")];

const OF_CLIENTS: Operations =
    &[("read", "name text"), ("watch", "name text"), ("batch", "name text"), ("acting_as", "name text")];

pub(super) fn templates() -> Vec<RequestTemplate> {
    let callers: [(&str, &[Operations]); 4] = [
        ("POST /Shelf/$fresh/in_flow", &[OF_FLOWS, WITH_RESULTS, MESSAGES, OF_HANDLERS, ON_STATE]),
        ("POST /Shelf/a/in_turn", &[MESSAGES, OF_HANDLERS, ON_STATE]),
        ("POST /Delivery/$fresh/run", &[ON_PROMISES]),
        ("POST /client", &[OF_CLIENTS, WITH_RESULTS, MESSAGES]),
    ];
    let mut templates = Vec::new();
    for (request, groups) in callers {
        for (operation, operands) in groups.concat() {
            let mut body = json!({ "operation": operation });
            for operand in operands.split(' ') {
                body[operand] = if operand == "number" { "<#number>".into() } else { format!("<{operand}>").into() };
            }
            templates.push(RequestTemplate::ingress(request).body(body));
        }
    }
    templates
}
