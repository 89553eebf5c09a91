//! A call to a private handler is refused as private. All other requests treat the handler as nonexistent.

use super::client::{Reply, request};
use super::*;

/// The service with private handlers only.
pub(super) fn all(mut service: ServiceDescriptor) -> ServiceDescriptor {
    for handler in &mut service.handlers {
        handler.public = false;
    }
    service
}

/// Request lines and bodies in which `$` stands for a handler. The four lists cover every route that names a handler or an invocation.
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

#[tokio::test]
async fn private_handlers_refuse_calls_and_are_otherwise_unknown() {
    let ingress = TestIngress::open(settings());
    // There are results to be had.
    let id = InvocationId::idempotent;
    for id in [
        id("Counter", Some("k"), "hidden", "i"),
        id("Greeter", None, "hidden", "i"),
        id("Vaults", Some("k"), "hidden", "i"),
        InvocationId::workflow("Payroll", "k"),
    ] {
        ingress.engine.asked(|asked| asked.results.insert(id, Some(completed(id, Outcome::success("7".into())))));
    }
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
    assert!(ingress.engine.asked(|asked| asked.requests.is_empty()));
}

/// Ids are not secret: callers receive them, and the ids of idempotent requests and workflows are derived from names.
#[tokio::test]
async fn invocations_of_private_handlers_are_unknown() {
    let ingress = TestIngress::open(settings());
    let absent = InvocationId { unique: 8, ..some_id() };
    for (n, (service, handler)) in
        (100..).zip([("Counter", "hidden"), ("Vaults", "hidden"), ("Payroll", "run"), ("OfAnotherNode", "add")])
    {
        let private = InvocationId { unique: n, ..some_id() };
        ingress.engine.asked(|asked| {
            asked.results.insert(private, Some(completed(private, Outcome::success("7".into()))));
            asked.targets.insert(private, target(service, handler));
        });
        for request in BY_ID {
            let (reply, found) = ask(&ingress, request, &private.to_string()).await;
            assert_eq!(reply.status, 404, "{service}/{handler}: {request:?}: {found}");
            assert_eq!(found, ask(&ingress, request, &absent.to_string()).await.1, "{service}/{handler}: {request:?}");
        }
        let heard = ingress.engine.asked(|asked| asked.signals.iter().any(|(id, ..)| *id == private));
        assert!(!heard, "{service}/{handler}");
    }
}

/// A workflow whose run is private can have public handlers beside it.
#[tokio::test]
async fn private_run_has_no_readable_result() {
    let mut workflow = service("Payroll", Kind::Workflow, &["run", "echo"]);
    workflow.handlers[0].public = false;
    let directory = HandlerDirectory::new([&workflow].into_iter(), &Activity::default());
    let of = path::ResultTarget::Workflow { name: "Payroll".into(), key: "k".into() };
    assert!(matches!(target::resolve(&of, &directory), Err(IngressError::NotAWorkflow(_))));
    assert!(directory.handler(&super::target("Payroll", "echo")).is_some());
    assert!(directory.handler(&super::target("Payroll", "run")).is_none());
}
