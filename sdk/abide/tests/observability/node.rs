//! The page `/metrics` of a node, and its lines along the life of a request.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use abide::prelude::*;
use abide::testing::World;
use abide::{Config, Running, Server};
use axum::body::Body;
use axum::extract::Request;
use metrics_exporter_prometheus::PrometheusBuilder;
use tower::ServiceExt as _;
use tracing_subscriber::prelude::*;

use crate::{Log, program, value};

/// Stands in every place that a line must not show.
const SECRET: &str = "hunter2";
/// Set for the process in which a test installs its recorder without Abide.
const CHILD_VARIABLE: &str = "OWN_RECORDER";

#[object]
struct Till {
    sales: u32,
}

#[handlers]
impl Till {
    fn sell(&mut self, _cx: &mut Turn, _item: String) -> u32 {
        metrics::counter!("till_sales_total").increment(1);
        self.sales += 1;
        self.sales
    }

    async fn refund(&mut self, cx: &mut Flow, item: String) -> Result<(), Terminal> {
        static HAS_FAILED: AtomicBool = AtomicBool::new(false);
        let pay = || async { if HAS_FAILED.swap(true, Ordering::Relaxed) { Ok(()) } else { Err(SECRET.into()) } };
        cx.run("pay", pay).await?;
        cx.sleep(Duration::from_secs(3_600)).await?;
        Err(Terminal::new(422, item))
    }
}

async fn start(data: &Path) -> Running {
    let mut config = Config { data: data.to_owned(), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
    Server::builder().bind::<Till>().config(config).start().await.unwrap()
}

fn scrape(node: &Running) -> String {
    let mut stream = TcpStream::connect(node.admin_url().trim_start_matches("http://")).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

/// Returns the lines about the request `id`, without that id and the names of the handler.
fn stages(id: &str, handler: &str) -> Vec<String> {
    let names = format!(" service=\"Till\" handler=\"{handler}\"");
    let mut stages = Vec::new();
    for line in program().log.lines_with(id) {
        let Some((_, text)) = line.split_once("abide::request: ") else { continue };
        assert!(!text.contains(SECRET), "{line}");
        assert!(text.contains(&names) || text.starts_with("answered"), "{line}");
        stages.push(text.replace(&format!(" invocation={id}"), "").replace(&names, ""));
    }
    stages
}

#[tokio::test]
async fn call_at_the_ingress_is_logged_and_reaches_both_recorders() {
    let program = program();
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path()).await;

    let request = Request::post(format!("/Till/{SECRET}/sell")).header("host", "localhost");
    let request = request.header("content-type", "application/json").header("idempotency-key", SECRET);
    let response = node.service().oneshot(request.body(Body::from(format!("{SECRET:?}"))).unwrap()).await.unwrap();
    let id = response.headers()["x-restate-id"].to_str().unwrap();
    assert_eq!(
        stages(id, "sell"),
        ["received a call", "attempt started", "accepted", "completed code=200", "answered status=200"]
    );

    for page in [scrape(&node), program.metrics.render()] {
        assert_eq!(value(&page, "till_sales_total"), 1.0);
        assert!(page.contains("abide_build_info{"), "{page}");
    }
    assert!(Server::install_recorder(metrics::NoopRecorder).is_err());
    node.stop().await;
}

#[test]
fn sent_flow_is_logged_from_its_arrival_to_its_dead_letter() {
    program();
    let id = World::builder().bind::<Till>().run(async |world| {
        let sent = world.client().object::<Till>(SECRET).refund(SECRET.to_owned()).send().await.unwrap();
        world.advance(Duration::from_secs(7_200)).await;
        sent.id
    });
    let expected = [
        "received a send",
        "accepted",
        "attempt started attempt=1",
        "attempt failed attempt=1 code=500",
        "attempt started attempt=2",
        "suspended attempt=2",
        "attempt started attempt=3",
        "stored as a dead letter code=422",
        "completed code=422",
    ];
    assert_eq!(stages(&id.to_string(), "refund"), expected);
}

#[tokio::test]
async fn recorder_that_displaces_that_of_the_node_is_reported_in_the_log_and_on_the_page() {
    if std::env::var_os(CHILD_VARIABLE).is_none() {
        let test = "node::recorder_that_displaces_that_of_the_node_is_reported_in_the_log_and_on_the_page";
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", test]).env(CHILD_VARIABLE, "1").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return;
    }

    let log = Log::default();
    log.subscriber("warn").init();
    let own = PrometheusBuilder::new().install_recorder().unwrap();
    assert!(Server::install_recorder(metrics::NoopRecorder).is_err());
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path()).await;

    assert_eq!(log.lines_with("Server::install_recorder").len(), 1);
    assert!(scrape(&node).contains("\n# this program has installed its own `metrics` recorder"));
    assert!(own.render().contains("abide_build_info{"));
    node.stop().await;
}
