//! A request for every form of every ingress route. This file has no imports, so that other test programs can include
//! it.
//!
//! | placeholder | value |
//! |---|---|
//! | `$object` | the service and key of an object, such as `Ticket/1` |
//! | `$turn`, `$read`, `$stream` | handlers of that object without an argument |
//! | `$part` | a part of a transaction on another object, which the owner may call |
//! | `$finished` | the id of a call of `$turn` with the idempotency key `first` |
//! | `$running` | the id of a flow of the object that waits for the signal `go` |
//! | `$awakeable` | an awakeable of that flow |
//! | `$workflow` | the service and key of a finished workflow |
//! | `$index`, `$owner` | the service and name of an index, and the first value that only the object has there |
//! | `$service`, `$key`, `$workflow_name`, `$workflow_key` | the parts of `$object` and `$workflow` |

pub(crate) struct RouteRequest {
    /// The method and the path.
    pub(crate) line: &'static str,
    /// One more header line, or an empty string.
    pub(crate) header: &'static str,
    /// JSON, or an empty string.
    pub(crate) body: &'static str,
    /// Whether the route returns an object's data or changes its work.
    pub(crate) is_protected: bool,
}

impl RouteRequest {
    pub(crate) fn mentions(&self, text: &str) -> bool {
        self.line.contains(text) || self.body.contains(text)
    }
}

const fn protected(line: &'static str, header: &'static str, body: &'static str) -> RouteRequest {
    RouteRequest { line, header, body, is_protected: true }
}

const fn unprotected(line: &'static str, body: &'static str) -> RouteRequest {
    RouteRequest { line, header: "", body, is_protected: false }
}

const BY_ID: &str = r#"{"target":"invocation","invocationId":"$finished"}"#;
const BY_KEY: &str =
    r#"{"target":"idempotentInvocation","service":"$service","key":"$key","handler":"$turn","idempotencyKey":"first"}"#;
const PARTS: &str = r#"[$part,{"service":"$service","key":"$key","handler":"$turn"}]"#;
const ITEMS: &str = r#"[{"service":"$service","key":"$key","handler":"$turn","idempotencyKey":"first"}]"#;
const VALUE: &str = r#"{"join":"/$object/$read","secret":"0123456789abcdef","sequence":1,"value":1}"#;
const BY_WORKFLOW: &str = r#"{"target":"workflow","workflowName":"$workflow_name","workflowKey":"$workflow_key"}"#;

/// The signal comes last, because it ends the flow.
pub(crate) const ROUTE_REQUESTS: &[RouteRequest] = &[
    protected("POST /$object/$turn", "", ""),
    protected("POST /$object/$turn", "idempotency-key: first", ""),
    protected("POST /$object/$turn/send", "", ""),
    protected("POST /$object/$turn/send?delay=1h", "", ""),
    protected("POST /restate/call/$object/$turn", "", ""),
    protected("POST /restate/send/$object/$turn", "idempotency-key: first", ""),
    protected("POST /abide.transaction/run", "", PARTS),
    protected("POST /abide.transaction/run/send", "", PARTS),
    protected("POST /restate/batch/call", "", ITEMS),
    protected("POST /$workflow/run/send", "", ""),
    protected("GET /$object/$read", "", ""),
    protected("GET /$object/$read", "x-abide-read: stale", ""),
    protected("GET /$object/$read", "accept: text/event-stream", ""),
    protected("GET /$object/$stream?offset=-1", "", ""),
    protected("GET /$object/$stream?offset=-1&live=long-poll", "", ""),
    protected("GET /$object/$stream?offset=-1&live=sse", "", ""),
    protected("POST /restate/live", "", r#"{"subscriptions":[{"id":"1","watch":"/$object/$read"}]}"#),
    protected("POST /restate/live", "", r#"{"subscriptions":[{"id":"1","stream":"/$object/$stream"}]}"#),
    protected("GET /restate/index/$index?eq=$owner", "", ""),
    protected("GET /restate/index/$index?eq=$owner", "x-abide-read: stale", ""),
    protected("GET /restate/index/$index?eq=$owner", "accept: text/event-stream", ""),
    protected("GET /restate/index/$index/count?eq=$owner", "", ""),
    protected("POST /restate/live", "", r#"{"subscriptions":[{"id":"1","watch":"/restate/index/$index?eq=$owner"}]}"#),
    protected("GET /restate/invocation/$finished/attach", "", ""),
    protected("GET /restate/invocation/$finished/output", "", ""),
    protected("GET /restate/attach/$finished", "", ""),
    protected("GET /restate/output/$finished", "", ""),
    protected("GET /restate/invocation/$object/$turn/first/attach", "", ""),
    protected("GET /restate/invocation/$object/$turn/first/output", "", ""),
    protected("GET /restate/workflow/$workflow/attach", "", ""),
    protected("GET /restate/workflow/$workflow/output", "", ""),
    protected("POST /restate/attach", "", BY_ID),
    protected("POST /restate/attach", "", BY_KEY),
    protected("POST /restate/attach", "", BY_WORKFLOW),
    protected("POST /restate/output", "", BY_ID),
    protected("POST /restate/output", "", BY_KEY),
    protected("POST /restate/output", "", BY_WORKFLOW),
    unprotected("POST /restate/lookup", BY_KEY),
    unprotected("GET /restate/retention/$service/$turn", ""),
    unprotected("POST /restate/live/set", VALUE),
    unprotected("POST /restate/live/token", ""),
    unprotected("GET /restate/health", ""),
    unprotected("GET /restate/ready", ""),
    protected("POST /restate/awakeables/$awakeable/resolve", "", "1"),
    protected("POST /restate/a/$awakeable/reject", "", "1"),
    protected("POST /restate/invocation/$running/signal/go", "", "1"),
];
