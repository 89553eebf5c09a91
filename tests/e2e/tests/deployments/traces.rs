//! Exports traces to a receiver that decodes them with the official `opentelemetry-proto` package.

mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use abide_model::id::{InvocationId, PartitionId, PartitionKey};
use e2e::cluster::Plan;
use e2e::{Http, Program, wait};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Service, free_port, hypercorn_args, installed, register, start};
use crate::app;

const TRACE: &str = "0123456789abcdef0123456789abcdef";
/// The id of the client's span.
const CLIENT: &str = "00000000000000c1";
const PARTITIONS: u32 = 6;

#[derive(Debug, Deserialize)]
struct Span {
    trace: String,
    id: String,
    parent: String,
    name: String,
    start: u64,
    end: u64,
    error: Option<String>,
    attributes: BTreeMap<String, String>,
}

fn python(arguments: &[&str]) -> Option<Command> {
    let mut command = Command::new(installed("python", ".venv/bin/python")?.1);
    command.args(arguments).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("services"));
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    Some(command)
}

async fn collector() -> Option<Service> {
    let imports = python(&["-c", "import opentelemetry.proto"])?.status().unwrap();
    assert!(imports.success(), "opentelemetry-proto is missing: run ops/ci/sdks.sh");
    let port = free_port();
    let collector = start(python(&["collector.py", &port.to_string()])?, port);
    wait::until("the collector listens", || Http::new(collector.uri.clone()).get("/").answer()).await;
    Some(collector)
}

/// Waits until the collector has a span called `name`, and returns all spans.
async fn received(collector: &Service, name: &str) -> Vec<Span> {
    wait::within(wait::PATIENCE, Duration::from_millis(50), name, || async {
        let spans: Vec<Span> = Http::new(collector.uri.clone()).get("/").ok().await;
        if named(&spans, name).is_empty() { Err(spans) } else { Ok(spans) }
    })
    .await
}

fn named<'a>(spans: &'a [Span], name: &str) -> Vec<&'a Span> {
    spans.iter().filter(|span| span.name == name).collect()
}

/// Checks that spans are unique, have their parents and hold no secret. Counts the pairs `parent > child` by name.
fn edges(spans: &[Span]) -> BTreeMap<String, usize> {
    let by_id: BTreeMap<_, _> = spans.iter().map(|span| ((&span.trace, &span.id), span)).collect();
    assert_eq!(by_id.len(), spans.len(), "{spans:#?}");
    let mut edges = BTreeMap::new();
    for span in spans {
        assert!(span.start <= span.end && !format!("{span:?}").contains("secret"), "{span:?}");
        let parent = match span.parent.as_str() {
            "" => "root",
            CLIENT => "client",
            _ => &by_id.get(&(&span.trace, &span.parent)).unwrap_or_else(|| panic!("no parent: {span:?}")).name,
        };
        *edges.entry(format!("{parent} > {}", span.name)).or_default() += 1;
    }
    edges
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_through_three_nodes_python_and_a_failover_has_every_parent() {
    let Some(collector) = collector().await else { return };
    let port = free_port();
    let mut command = python(&["-m", "hypercorn"]).unwrap();
    command.args(hypercorn_args("traced:app", port)).env("COLLECTOR", &collector.uri);
    let service = start(command, port);
    let mut cluster = Plan::new(app("life"))
        .env("ABIDE_PARTITIONS", PARTITIONS.to_string())
        .env("ABIDE_TRACING__ENDPOINT", &collector.uri)
        .env("ABIDE_TRACING__HEADERS", "x-key=secret key")
        .env("ABIDE_TRACING__SAMPLE_RATIO", "0")
        .env("OTEL_BSP_SCHEDULE_DELAY", "20")
        .start(3)
        .await;
    register(&cluster.node(0).admin, &service).await;
    // Pinned leaders put spans on every node, and do not move while the trace runs.
    for partition in 0..PARTITIONS {
        let place = partition as usize % 3;
        let node = cluster.id(&cluster.status().await, place).unwrap();
        cluster
            .node(0)
            .admin
            .request(hyper::Method::PUT, &format!("/cluster/partitions/p{partition}/pin"))
            .header("content-type", "application/json")
            .body(json!({ "node": node }).to_string())
            .ok::<Value>()
            .await;
    }
    for partition in 0..PARTITIONS {
        wait::until("the pinned node leads", || async {
            let leader = cluster.leader_of(&format!("p{partition}")).await;
            if leader == partition as usize % 3 { Ok(()) } else { Err(leader) }
        })
        .await;
    }
    let key_in = |partition| {
        (0..1000).map(|n| format!("k{n}")).find(|key| PartitionId::of(PartitionKey::of(key), PARTITIONS).0 == partition)
    };
    let workflow = InvocationId::workflow("Approval", "tour");
    let victim = PartitionId::of(workflow.partition_key, PARTITIONS).0 as usize % 3;
    let survivor = (victim + 1) % 3;
    let request = cluster.node(0).ingress.json("/Tour/go/send", [0, 1, 2].map(key_in)).header("cookie", "secret");
    let sent =
        request.header("traceparent", format!("00-{TRACE}-{CLIENT}-01")).header("tracestate", "a=1").expect().await;
    assert_eq!(sent.status, 202, "{}", sent.text());

    // A killed node loses its queue, so wait for the export of all spans that have ended.
    received(&collector, "step begin").await;
    wait::until("the caller is suspended", || async {
        let tour: Value = cluster.node(0).admin.get(&format!("/invocations/{}", sent.invocation())).ok().await;
        assert_eq!(tour["trace_id"], TRACE);
        let spans = received(&collector, "POST /Tour/go/send").await;
        let is_exported = tour["attempt"] == named(&spans, "attempt Tour/go").len()
            && named(&spans, "invocation Ring/pass").len() == 4;
        if is_exported { Ok(()) } else { Err(tour) }
    })
    .await;
    cluster.kill(victim);
    let ingress = cluster.node(survivor).ingress.clone();
    ingress.json("/Approval/tour/decide", "secret").key("once").expect().await;
    assert_eq!(ingress.get(&format!("/restate/invocation/{}/attach", sent.invocation())).ok::<String>().await, "a=1");
    for name in ["invocation Approval/run", "invocation Job/finish"] {
        received(&collector, name).await;
    }

    let spans = received(&collector, "invocation Tour/go").await;
    assert!(spans.iter().all(|span| span.trace == TRACE));
    assert_eq!(spans.iter().filter_map(|span| span.attributes.get("abide.node")).collect::<BTreeSet<_>>().len(), 3);
    let mut edges = edges(&spans);
    for (target, least) in [("Tour/go", 2), ("Ring/pass", 4), ("Approval/run", 2), ("Job/finish", 1)] {
        assert!(edges.remove(&format!("invocation {target} > attempt {target}")) >= Some(least), "{target}");
    }
    let expected = json!({
        "client > POST /Tour/go/send": 1,
        "POST /Tour/go/send > invocation Tour/go": 1,
        "attempt Tour/go > python": 1,
        "attempt Tour/go > step export": 1,
        "invocation Tour/go > sleep": 1,
        "invocation Tour/go > call Ring/pass": 1,
        "call Ring/pass > invocation Ring/pass": 4,
        "invocation Ring/pass > call Ring/pass": 3,
        "invocation Tour/go > call Approval/run": 1,
        "call Approval/run > invocation Approval/run": 1,
        "attempt Approval/run > step begin": 1,
        "attempt Approval/run > step end": 1,
        "invocation Tour/go > call Job/finish": 1,
        "call Job/finish > invocation Job/finish": 1,
    });
    assert_eq!(json!(edges), expected);
    let [begin, end] = ["step begin", "step end"].map(|name| named(&spans, name)[0]);
    assert_ne!(begin.attributes["abide.node"], end.attributes["abide.node"]);
}

#[tokio::test]
async fn node_with_standard_variables_exports_all_spans_when_it_stops() {
    let Some(collector) = collector().await else { return };
    let program = Program::new(app("life"))
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.uri)
        .env("OTEL_EXPORTER_OTLP_HEADERS", "x-key=secret%20key")
        .env("OTEL_SERVICE_NAME", "shop")
        .env("OTEL_RESOURCE_ATTRIBUTES", "team=a%20b")
        .env("OTEL_BSP_SCHEDULE_DELAY", "3600000");
    let node = program.start();
    let noted = node.ingress.json("/Diary/note", "secret").header("traceparent", "broken").expect().await;
    node.ingress.post("/Diary/remind").expect().await;
    assert_eq!(node.ingress.json("/Diary/ponder", "secret").expect().await.status, 500);
    for read in ["linear", "stale"] {
        node.ingress.post("/Poison/a/get").header("x-abide-read", read).ok::<u64>().await;
        node.ingress.json("/Poison/a/add", 1).key("secret").ok::<u64>().await;
    }
    wait::until("the delayed send has run", || async {
        let unsampled =
            node.ingress.post("/Job/reminded/done").header("traceparent", format!("00-{TRACE}-{CLIENT}-00"));
        (unsampled.ok::<u64>().await == 1).then_some(()).ok_or("not yet")
    })
    .await;
    node.stop();

    let spans = received(&collector, "invocation Job/finish").await;
    let edges = edges(&spans);
    for (edge, count) in [
        ("root > POST /Diary/note", 1),
        ("invocation Diary/remind > invocation Job/finish", 1),
        ("POST /Poison/{key}/get > invocation Poison/get", 2),
        ("invocation Poison/get > attempt Poison/get", 2),
        ("POST /Poison/{key}/add > invocation Poison/add", 2),
    ] {
        assert_eq!(edges.get(edge), Some(&count), "{edge}: {edges:#?}");
    }
    assert!(spans.iter().all(|span| span.trace != TRACE));
    let [request, note, ponder, step] =
        ["POST /Diary/note", "invocation Diary/note", "invocation Diary/ponder", "step think"]
            .map(|name| named(&spans, name)[0]);
    assert_eq!(noted.header("traceresponse"), format!("00-{}-{}-01", request.trace, request.id));
    assert_eq!(noted.json::<String>(), format!("00-{}-{}-01", note.trace, note.id));
    assert_eq!(request.attributes["abide.invocation.id"], noted.header("x-restate-id"));
    assert_eq!([&note.attributes["service.name"], &note.attributes["team"]], ["shop", "a b"]);
    assert!(note.attributes["service.version"].starts_with(env!("CARGO_PKG_VERSION")));
    assert_eq!((ponder.error.as_deref(), &step.error), (Some("failed with code 500"), &None));
    assert_eq!(named(&spans, "invocation Poison/add")[1].attributes["abide.outcome"], "duplicate");
}

#[tokio::test]
async fn silent_collector_loses_spans_but_blocks_no_request() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let program = Program::new(app("life"))
        .env("ABIDE_TRACING__ENDPOINT", format!("http://{}", silent.local_addr().unwrap()))
        .env("ABIDE_TRACING__QUEUE_SPANS_MAX", "4")
        .env("OTEL_EXPORTER_OTLP_TIMEOUT", "3600000");
    let node = program.start();
    for count in 1..=10 {
        assert_eq!(node.ingress.post("/Job/a/finish").ok::<u64>().await, count);
    }
    let dropped = async |reason: &str| {
        let name = format!("abide_spans_dropped_total{{reason=\"{reason}\"}} ");
        let page = node.admin.get("/metrics").expect().await.text();
        page.lines().find_map(|line| line.strip_prefix(&name)?.parse::<u64>().ok()).unwrap()
    };
    // Each request has three spans. The queue and the stuck export hold up to four each.
    assert!((22..=26).contains(&dropped("queue_full").await));
    drop(silent);
    wait::until("the export fails", || async { (dropped("export_failed").await > 0).then_some(()).ok_or("not yet") })
        .await;
    assert!(node.said().contains("cannot export spans"), "{}", node.said());
    node.stop();
}

#[tokio::test]
async fn rejected_spans_count_as_dropped() {
    let Some(collector) = collector().await else { return };
    let program = Program::new(app("life"))
        .env("ABIDE_TRACING__ENDPOINT", &collector.uri)
        .env("ABIDE_TRACING__HEADERS", "x-reject=1")
        .env("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip")
        .env("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1");
    let node = program.start();
    node.ingress.post("/Job/a/finish").ok::<u64>().await;
    // The request has three spans, and the collector rejects one of each batch.
    let page = wait::until("three spans are rejected", || async {
        let page = node.admin.get("/metrics").expect().await.text();
        page.contains("abide_spans_dropped_total{reason=\"rejected\"} 3\n").then_some(page).ok_or("not yet")
    })
    .await;
    assert!(page.contains("abide_spans_exported_total 0\n"), "{page}");
    assert!(node.said().contains("too old"), "{}", node.said());
    node.stop();
}

#[test]
fn invalid_endpoint_stops_the_node_only_as_a_setting() {
    let refused = Program::new(app("life")).env("ABIDE_TRACING__ENDPOINT", "localhost:4318").run();
    assert!(refused.code == Some(1) && refused.stderr.contains("`tracing.endpoint` must be"), "{refused:?}");
    let program = Program::new(app("life")).env("OTEL_EXPORTER_OTLP_ENDPOINT", "localhost:4318");
    assert!(program.start().said().contains("traces are not exported"));
}
