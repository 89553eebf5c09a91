//! The spans of turns that run in a deployment.

use super::*;

#[tokio::test]
async fn direct_queued_and_shared_turns_have_an_attempt_below_their_invocation() {
    let Some(collector) = collector().await else { return };
    let Some(service) = crate::deployments::rust(free_port()) else { return };
    let program = Program::new(app("bank"))
        .env("ABIDE_TRACING__ENDPOINT", &collector.uri)
        .env("ABIDE_TRACING__HEADERS", "x-key=secret key")
        .env("ABIDE_TRACING__SAMPLE_RATIO", "0");
    let node = program.start();
    register(&node.admin, &service).await;
    let parent = format!("00-{TRACE}-{CLIENT}-01");
    let add = |path| node.ingress.json(path, 1).header("traceparent", &parent);
    add("/Points/a/add").ok::<u64>().await;
    e2e::look::becomes(&node, &add("/Points/a/add/send").expect().await.invocation(), "completed").await;
    assert_eq!(node.ingress.post("/Points/a/total").header("traceparent", &parent).ok::<u64>().await, 2);
    node.stop();

    let spans = received(&collector, "POST /Points/{key}/total").await;
    assert!(spans.iter().all(|span| span.trace == TRACE));
    let edges = edges(&spans);
    for (route, handler) in [("add", "add"), ("add/send", "add"), ("total", "total")] {
        let edge = format!("POST /Points/{{key}}/{route} > invocation Points/{handler}");
        assert_eq!(edges.get(&edge), Some(&1), "{edges:#?}");
    }
    for invocation in spans.iter().filter(|span| span.name.starts_with("invocation")) {
        assert!(
            spans.iter().any(|span| span.parent == invocation.id && span.name.starts_with("attempt")),
            "{edges:#?}"
        );
    }
}
