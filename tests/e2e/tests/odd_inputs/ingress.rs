//! The routes and headers of the ingress.

use serde_json::json;

use super::template::RequestTemplate;

/// Requests whose body is the argument of a handler, or the value of an event.
const WITH_INPUT: &[&str] = &[
    "POST /<service>/<key>/<handler>",
    "POST /Shelf/b/stock/send?delay=<delay>",
    "POST /Shelf/b/stock/send?at=<at>",
    "POST /Shelf/b/stock?<parameter>=<value>",
    "POST /Delivery/<key>/run/send",
    "POST /restate/scope/<scope>/call/<service>/<key>/<handler>",
    "POST /restate/invocation/<invocations.id>/signal/<name>",
    "POST /restate/awakeables/<awakeable>/resolve",
    "POST /restate/awakeables/<awakeable>/reject",
];

const WITHOUT_BODY: &[&str] = &[
    "GET /Shelf/<key>/item?argument=%22<argument>%22",
    "GET /Shelf/<key>/notes?offset=<offset>",
    "HEAD /Shelf/<key>/notes",
    "GET /restate/ready?partial=<partial>",
    "GET /restate/output/<invocations.id>",
    "GET /restate/invocation/<service>/<key>/<handler>/<idempotency_key>/output",
    "GET /restate/workflow/Delivery/<key>/output",
    "GET /restate/workflow/<service>/a/attach",
    "GET /restate/retention/<service>/<handler>",
    "GET /restate/index/<service>/<index>?eq=<eq>&scope=<scope>",
    "GET /restate/index/Shelf/by_label?gt=<gt>&lte=<lte>&limit=<#limit>",
    "GET /restate/index/Shelf/by_label/count?gte=<gte>&lt=<lt>",
    "GET /restate/index/Shelf/by_label?after=<after>",
    "GET /restate/index/Shelf/by_label?until=<until>",
    "GET /restate/index/Shelf/by_label?order=<order>",
    "GET /restate/index/Shelf/by_label?fields=<fields>",
    "POST /restate/live/token?<parameter>",
];

const WATCHES: &[&str] = &[
    "GET /Shelf/<key>/item?argument=%22<argument>%22",
    "GET /Shelf/a/label?access_token=<token>",
    "GET /restate/index/Shelf/by_label?eq=<eq>",
];

const HEADERS: &[(&str, &str)] = &[
    ("accept", "<value>"),
    ("authorization", "Bearer <value>"),
    ("content-encoding", "<value>"),
    ("content-type", "<value>"),
    ("cookie", "<value>"),
    ("idempotency-key", "<value>"),
    ("origin", "<value>"),
    ("traceparent", "<value>"),
    ("tracestate", "<value>"),
    ("x-abide-leads", "<value>"),
    ("x-abide-priority", "<value>"),
    ("x-abide-read", "bounded=<value>"),
    ("x-other", "<value>"),
];

pub(super) fn templates() -> Vec<RequestTemplate> {
    let request = RequestTemplate::ingress;
    let mut templates = Vec::new();
    templates.extend(WITH_INPUT.iter().map(|line| request(line).body(json!("<input>"))));
    templates.extend(WITHOUT_BODY.iter().map(|line| request(line)));
    templates.extend(WATCHES.iter().map(|line| request(line).header("accept", "text/event-stream").endless()));

    let stock = request("POST /Shelf/b/stock").body(json!("a"));
    for (name, value) in HEADERS {
        templates.push(stock.clone().header(name, value));
        templates.push(request("GET /Shelf/a/label").header(name, value));
    }
    templates.push(stock.header("idempotency-key", "a").header("x-abide-retry-age", "<#age>"));
    templates.push(request("GET /Shelf/a/notes?offset=-1").header("if-none-match", "<value>"));
    templates.push(request("GET /Shelf/a/notes?offset=<offset>&live=long-poll&cursor=<cursor>").endless());
    templates.push(request("GET /Shelf/a/notes?offset=-1&live=sse").header("last-event-id", "<value>").endless());

    templates.extend(json_templates());
    templates
}

/// Returns the requests whose targets are in their body.
fn json_templates() -> Vec<RequestTemplate> {
    let request = RequestTemplate::ingress;
    let mut templates = Vec::new();
    let targets = [
        json!({ "target": "invocation", "invocationId": "<invocations.id>" }),
        json!({ "target": "workflow", "workflowName": "Delivery", "workflowKey": "<key>" }),
        json!({ "target": "workflow", "workflowName": "<name>", "workflowKey": "a", "scope": "<scope>" }),
        json!({
            "target": "idempotentInvocation", "service": "<service>", "key": "<key>", "handler": "<handler>",
            "idempotencyKey": "<idempotency_key>",
        }),
    ];
    for target in targets {
        templates.push(request("POST /restate/output").body(target.clone()));
        templates.push(request("POST /restate/lookup").body(target));
    }

    let part = json!({ "service": "<service>", "key": "<key>", "handler": "<handler>", "input": "<input>" });
    let other_part = json!({ "service": "Shelf", "key": "b", "handler": "stock", "input": "a" });
    let mut item = part.clone();
    item["idempotencyKey"] = json!("<idempotency_key>");
    item["retryAgeMs"] = json!("<#age>");
    templates.push(request("POST /restate/scope/<scope>/batch/call").body(json!([item])));
    templates.push(request("POST /restate/batch/send?delay=<delay>").body(json!([other_part])));
    templates.push(request("POST /restate/scope/<scope>/call/abide.transaction/run").body(json!([part, other_part])));

    let subscriptions = [
        json!({ "id": "<id>", "watch": "/<service>/<key>/item", "argument": "<argument>" }),
        json!({ "id": "1", "watch": "/Shelf/a/label", "resume": "<resume>" }),
        json!({ "id": "1", "stream": "/Shelf/<key>/notes" }),
        json!({ "id": "1", "stream": "/Shelf/a/notes", "resume": "<resume>" }),
        json!({ "id": "1", "watch": "/restate/index/Shelf/by_label?eq=<eq>" }),
        json!({ "id": "1", "watch": "/restate/index/Shelf/by_label?after=<after>" }),
        json!({ "id": "1", "join": "/Shelf/<key>/label", "secret": "<secret>", "value": "<value>" }),
    ];
    for subscription in subscriptions {
        templates.push(request("POST /restate/live").body(json!({ "subscriptions": [subscription] })).endless());
    }
    let value =
        json!({ "join": "/<service>/<key>/label", "secret": "0123456789abcdef", "sequence": 1, "value": "<value>" });
    templates.push(request("POST /restate/live/set").body(value));
    templates
}
