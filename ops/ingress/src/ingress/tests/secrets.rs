//! A request stores its credentials only for a handler that may read them.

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

#[tokio::test]
async fn flow_that_reads_no_header_stores_no_secret() {
    let ingress = start().await;
    let engine = &ingress.node.engine;
    for (handler, expected) in [
        ("waits", &["x-color"][..]),
        ("reads", &["cookie", "authorization", "x-api-key", "x-color"]),
        ("asks", &["cookie", "x-api-key", "x-color"]),
    ] {
        let sent = request(ingress.addr, &format!("POST /Kiosk/k/{handler}/send"), &HEADERS, "").await.json();
        let id: InvocationId = sent["invocationId"].as_str().unwrap().parse().unwrap();

        let mut flow = engine.inspection().recording(id).await.unwrap().unwrap();
        let input = RawMessage { code: Code::INPUT, payload: flow.journal.remove(0).payload.0.into() };
        let stored = input.decode::<Input>().unwrap().headers;
        let is_stored = |name: &&str| stored.iter().any(|header| header.key == *name);
        let names: Vec<_> = HEADERS[1..].iter().map(|(name, _)| *name).filter(is_stored).collect();
        assert_eq!(names, expected, "{handler}");
    }
}

#[tokio::test]
async fn part_that_reads_no_header_takes_no_cookie_from_another_part() {
    let ingress = start().await;
    let part = |key: &str, handler: &str| json!({ "service": "Kiosk", "key": key, "handler": handler });
    let parts = json!([part("a", "has_cookie"), part("b", "idle")]).to_string();
    let reply = request(ingress.addr, "POST /abide.transaction/run", &HEADERS, &parts).await;
    assert_eq!(reply.json(), json!([true, null]));
}
