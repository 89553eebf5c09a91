//! A call to a private handler is refused as private. All other requests treat the handler as nonexistent.

use abide_engine::activity::Activity;
use abide_engine::request::InvokeRequest;
use abide_model::command::{Outcome, Target};
use abide_sdk::Registry;
use abide_sdk::prelude::*;

use super::client::{Reply, post, request};
use super::*;
use crate::ingress::directory::HandlerDirectory;
use crate::ingress::path::ResultTarget;

/// Request lines and bodies in which `$` stands for a handler. The four lists cover every route that names a handler or
/// an invocation.
const BY_HANDLER: [(&str, &str); 17] = [
    ("POST /Counter/k/$", "1"),
    ("GET /Counter/k/$", ""),
    ("PUT /Counter/k/$", ""),
    ("POST /Counter/k/$/send", "1"),
    ("POST /Greeter/$", "not json"),
    ("POST /Greeter/$/send?delay=soon", "1"),
    ("POST /restate/call/Counter/k/$", "1"),
    ("POST /restate/send/Counter/k/$", "1"),
    ("POST /restate/call/Greeter/$", "1"),
    ("GET /restate/invocation/Counter/k/$/i/attach", ""),
    ("GET /restate/invocation/Counter/k/$/i/output", ""),
    ("GET /restate/invocation/Greeter/$/i/attach", ""),
    ("GET /restate/invocation/Greeter/$/i/output", ""),
    ("POST /restate/attach", IDEMPOTENT),
    ("POST /restate/output", IDEMPOTENT),
    ("POST /restate/lookup", IDEMPOTENT),
    (
        "POST /restate/lookup",
        r#"{"target":"idempotentInvocation","service":"Greeter","handler":"$","idempotencyKey":"i"}"#,
    ),
];
const IDEMPOTENT: &str =
    r#"{"target":"idempotentInvocation","service":"Counter","key":"k","handler":"$","idempotencyKey":"i"}"#;

/// As [`BY_HANDLER`], with a service.
const BY_SERVICE: [(&str, &str); 7] = [
    ("POST /$/k/hidden", "1"),
    ("POST /$/hidden", "1"),
    ("POST /restate/send/$/k/hidden", "1"),
    ("GET /restate/invocation/$/k/hidden/i/attach", ""),
    ("GET /restate/invocation/$/hidden/i/output", ""),
    ("GET /restate/workflow/$/k/attach", ""),
    (
        "POST /restate/lookup",
        r#"{"target":"idempotentInvocation","service":"$","handler":"hidden","idempotencyKey":"i"}"#,
    ),
];

/// As [`BY_HANDLER`], with a workflow.
const BY_WORKFLOW: [(&str, &str); 7] = [
    ("POST /$/k/run", "1"),
    ("POST /$/k/run/send", "1"),
    ("GET /restate/workflow/$/k/attach", ""),
    ("GET /restate/workflow/$/k/output", ""),
    ("POST /restate/attach", WORKFLOW),
    ("POST /restate/output", WORKFLOW),
    ("POST /restate/lookup", WORKFLOW),
];
const WORKFLOW: &str = r#"{"target":"workflow","workflowName":"$","workflowKey":"k"}"#;

/// As [`BY_HANDLER`], with the id of an invocation.
const BY_ID: [(&str, &str); 7] = [
    ("GET /restate/invocation/$/attach", ""),
    ("GET /restate/invocation/$/output", ""),
    ("GET /restate/attach/$", ""),
    ("GET /restate/output/$", ""),
    ("POST /restate/attach", INVOCATION),
    ("POST /restate/output", INVOCATION),
    ("POST /restate/invocation/$/signal/go", "1"),
];
const INVOCATION: &str = r#"{"target":"invocation","invocationId":"$"}"#;

/// Sends the request for `name`. Returns the reply, and its text with `$` in place of the name.
async fn ask(ingress: &TestIngress, (line, body): (&str, &str), name: &str) -> (Reply, String) {
    let headers = [("content-type", "application/json")];
    let reply = request(ingress.addr, &line.replace('$', name), &headers, &body.replace('$', name)).await;
    let text = reply.text().replace(name, "$").replace(&name.to_ascii_lowercase(), "$");
    (reply, text)
}

/// Invokes each private handler, bypassing the ingress. The last invocation waits for the signal `go`.
async fn invoke_private(ingress: &TestIngress) -> Vec<InvocationId> {
    let mut ids = Vec::new();
    for (service, key, handler) in [
        ("Counter", Some("k"), "hidden"),
        ("Greeter", None, "hidden"),
        ("Vaults", Some("k"), "hidden"),
        ("Payroll", Some("k"), "run"),
    ] {
        let request = InvokeRequest {
            service: service.into(),
            key: key.map(Into::into),
            handler: handler.into(),
            idempotency_key: (handler != "run").then(|| "i".into()),
            ..InvokeRequest::default()
        };
        ids.push(ingress.node.engine.send(request).await.unwrap().invocation);
    }
    ids
}

#[tokio::test]
async fn private_handlers_refuse_calls_and_are_otherwise_unknown() {
    let ingress = TestIngress::open(settings());
    invoke_private(&ingress).await;
    // The names have equal lengths, so that `content-length` matches.
    for (requests, private, nothing) in [
        (&BY_HANDLER[..], "hidden", "absent"),
        (&BY_SERVICE[..], "Vaults", "Nobody"),
        (&BY_WORKFLOW[..], "Payroll", "Nothing"),
    ] {
        for request in requests {
            let (reply, found) = ask(&ingress, *request, private).await;
            let path = request.0.split_once(' ').unwrap().1;
            if !path.starts_with("/restate/")
                || path.starts_with("/restate/call/")
                || path.starts_with("/restate/send/")
            {
                assert_eq!(reply.status, 400, "{request:?}: {found}");
                assert!(found.contains("is not public") || found.contains("expected /"), "{request:?}: {found}");
                continue;
            }
            assert_eq!(reply.status, 404, "{request:?}: {found}");
            assert_eq!(found, ask(&ingress, *request, nothing).await.1, "{request:?}");
        }
    }
    assert_eq!(post(ingress.addr, "/Counter/k/add", "0").await.body, "1");
}

/// Ids are not secret: callers receive them, and the ids of idempotent requests and workflows are derived from names.
#[tokio::test]
async fn invocations_of_private_handlers_are_unknown() {
    let ingress = TestIngress::open(settings());
    let ids = invoke_private(&ingress).await;
    for id in &ids {
        for request in BY_ID {
            let (reply, found) = ask(&ingress, request, &id.to_string()).await;
            assert_eq!(reply.status, 404, "{request:?}: {found}");
            assert_eq!(found, ask(&ingress, request, &UNKNOWN_ID.to_string()).await.1, "{request:?}");
        }
    }
    // The client's signal was not delivered, so the workflow returns this one.
    let engine = &ingress.node.engine;
    let run = ids[3];
    engine.signal(run, "go".into(), SignalResult::Value(Value { content: "2".into() })).await.unwrap();
    assert_eq!(engine.attach(run).await.unwrap().outcome, Outcome::success("2".into()));
}

#[workflow]
struct Signup {}

#[handlers]
impl Signup {
    #[handler(private)]
    async fn run(&mut self, _cx: &mut Flow) {}

    fn name(&self, _cx: &Read) {}
}

/// A workflow whose run is private can have public handlers beside it.
#[tokio::test]
async fn private_run_has_no_readable_result() {
    let registry = Registry::builder().bind::<Signup>().build();
    let directory = HandlerDirectory::new(&Vec::from_iter(registry.services()), &Activity::default());
    let of = ResultTarget::Workflow { name: "Signup".into(), key: "k".into() };
    assert!(matches!(target::resolve(&of, &directory), Err(IngressError::NotAWorkflow(_))));
    for (service, handler, visible) in
        [("Signup", "name", true), ("Signup", "run", false), ("OnAnotherNode", "name", false)]
    {
        let target = Target { service: service.into(), handler: handler.into(), ..Target::default() };
        assert_eq!(directory.handler(&target).is_some(), visible, "{service}/{handler}");
    }
}
