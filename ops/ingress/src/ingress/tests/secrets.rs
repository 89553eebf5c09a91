//! A request stores its credentials only for a handler that may read them.

use abide_engine::cluster::CodeName;
use abide_engine::cluster::wire::NodeStatus;
use abide_model::id::NodeId;
use abide_model::protocol::{Code, Input, RawMessage};
use abide_sdk::Registry;
use abide_sdk::prelude::*;

use super::client::request;
use super::*;

fn cookie(cx: &Flow) -> Option<String> {
    cx.headers().into_iter().find(|header| header.key == "cookie").map(|header| header.value)
}

#[object]
struct Kiosk {}

#[handlers]
impl Kiosk {
    /// The compiler removes it, so the later handlers change their numbers.
    #[cfg(any())]
    fn removed(&self, cx: &Read) -> usize {
        cx.headers().len()
    }

    async fn waits(&self, cx: &mut Flow) -> Result<(), Terminal> {
        self.wait(cx).await
    }

    async fn reads(&self, cx: &mut Flow) -> Result<Option<String>, Terminal> {
        self.wait(cx).await?;
        Ok(cookie(cx))
    }

    #[handler(credentials = ["cookie"])]
    async fn asks(&self, cx: &mut Flow) -> Result<(), Terminal> {
        self.wait(cx).await
    }

    #[abide::helper]
    async fn wait(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.signal("go").await
    }

    fn has_cookie(&mut self, cx: &mut Turn) -> bool {
        cx.headers().iter().any(|header| header.key == "cookie")
    }

    fn idle(&mut self, _cx: &mut Turn) {}
}

const HEADERS: [(&str, &str); 5] = [
    ("content-type", "application/json"),
    ("cookie", "session=cookie"),
    ("authorization", "Basic password"),
    ("x-api-key", "key"),
    ("x-color", "red"),
];

async fn start() -> TestIngress {
    let node = Headless::founded(Registry::builder().bind::<Kiosk>().build()).await;
    TestIngress::serve(node, Arc::default(), &config::Config::default(), settings(), Duration::ZERO)
}

/// Sends a request with [`HEADERS`], and returns the names of those in its journal.
async fn stored_headers(ingress: &TestIngress, handler: &str) -> Vec<&'static str> {
    let sent = request(ingress.addr, &format!("POST /Kiosk/k/{handler}/send"), &HEADERS, "").await.json();
    let id: InvocationId = sent["invocationId"].as_str().unwrap().parse().unwrap();

    let mut flow = ingress.node.engine.inspection().recording(id).await.unwrap().unwrap();
    let input = RawMessage { code: Code::INPUT, payload: flow.journal.remove(0).payload.0.into() };
    let stored = input.decode::<Input>().unwrap().headers;
    let is_stored = |name: &&str| stored.iter().any(|header| header.key == *name);
    HEADERS[1..].iter().map(|(name, _)| *name).filter(is_stored).collect()
}

#[tokio::test]
async fn flow_that_reads_no_header_stores_no_secret() {
    let ingress = start().await;
    for (handler, expected) in [
        ("waits", &["x-color"][..]),
        ("reads", &["cookie", "authorization", "x-api-key", "x-color"]),
        ("asks", &["cookie", "x-api-key", "x-color"]),
    ] {
        assert_eq!(stored_headers(&ingress, handler).await, expected, "{handler}");
    }
}

#[tokio::test]
async fn flow_that_reads_headers_only_in_the_build_of_another_node_keeps_its_cookie() {
    let ingress = start().await;
    let cluster = ingress.node.engine.cluster();
    let reader = |handler| CodeName::HeaderReader { service: "Kiosk", handler }.hash();
    let own_names = loop {
        match cluster.statuses().get(&cluster.node()) {
            Some(own) => break own.status.names.clone(),
            None => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    };
    assert_eq!(["reads", "asks", "waits"].map(|handler| own_names.contains(&reader(handler))), [true, true, false]);

    cluster.record_status(NodeId(9), NodeStatus { names: own_names, ..NodeStatus::default() });
    assert_eq!(stored_headers(&ingress, "waits").await, ["x-color"]);

    // A report expires, so a pause of this process needs another try.
    for _ in 0..10 {
        cluster.record_status(NodeId(9), NodeStatus { names: vec![reader("waits")], ..NodeStatus::default() });
        if stored_headers(&ingress, "waits").await.contains(&"cookie") {
            return;
        }
    }
    panic!("the other build would find no cookie");
}

#[tokio::test]
async fn part_that_reads_no_header_takes_no_cookie_from_another_part() {
    let ingress = start().await;
    let part = |key: &str, handler: &str| json!({ "service": "Kiosk", "key": key, "handler": handler });
    let parts = json!([part("a", "has_cookie"), part("b", "idle")]).to_string();
    let reply = request(ingress.addr, "POST /abide.transaction/run", &HEADERS, &parts).await;
    assert_eq!(reply.json(), json!([true, null]));
}
