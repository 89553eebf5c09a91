//! The routes and headers that web pages rely on.

mod counters;
mod headers;
mod indexes;
mod members;
mod memory;
mod query_token;
mod sharing;
mod subscriptions;
mod visitors;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use abide_sdk::prelude::*;
use abide_sdk::{Log, Registry};
use http_body_util::BodyExt as _;
use serde_json::Value as Json;
use serde_json::value::{RawValue, to_raw_value};

use super::client::{Reply, request};
use super::*;

const EVENTS: (&str, &str) = ("accept", "text/event-stream");
const JSON: (&str, &str) = ("content-type", "application/json");

#[object(authorize = Self::allows)]
struct Board {
    notes: Log<String>,
    banned: Option<String>,
    #[serde(skip)]
    reads: Arc<AtomicU32>,
}

impl Board {
    fn allows(&self, request: &AccessRequest) -> bool {
        self.banned.is_none() || self.banned.as_deref() != request.caller()
    }
}

#[handlers]
impl Board {
    fn add(&mut self, _cx: &mut Turn, note: String) {
        self.notes.push(note);
    }

    fn trim(&mut self, _cx: &mut Turn, before: u64) {
        self.notes.trim(before);
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.notes.close();
    }

    fn ban(&mut self, _cx: &mut Turn, name: String) {
        self.banned = Some(name);
    }

    fn count(&self, _cx: &Read) -> u64 {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.notes.len()
    }

    fn at(&self, _cx: &Read, index: u64) -> Result<String, Terminal> {
        self.notes.get(index).ok_or_else(|| Terminal::new(404, "not yet"))
    }

    /// Reads its header only once the board has a note.
    fn greeting(&self, cx: &Read) -> String {
        self.reads.fetch_add(1, Ordering::Relaxed);
        match self.notes.len() {
            0 => "empty".to_owned(),
            count => format!("{} {count}", cx.header("Accept-Language").unwrap_or("none")),
        }
    }

    /// Returns 2 MB. A raw value is quick to encode without optimisation.
    fn poster(&self, _cx: &Read) -> Box<RawValue> {
        static POSTER: LazyLock<Box<RawValue>> = LazyLock::new(|| to_raw_value(&"x".repeat(2_000_000)).unwrap());
        self.reads.fetch_add(1, Ordering::Relaxed);
        POSTER.clone()
    }

    fn tenant(&self, cx: &Read) -> String {
        cx.header("x-tenant").expect("the proxy names a tenant").to_owned()
    }

    fn seen(&self, cx: &Read) -> Vec<String> {
        cx.headers().iter().map(|header| format!("{}: {}", header.key, header.value)).collect()
    }

    fn notes(&self, _cx: &Read) -> &Log<String> {
        &self.notes
    }

    #[handler(presence = u32)]
    fn viewers(&self, cx: &Read) -> String {
        cx.caller().unwrap_or("guest").to_owned()
    }

    #[handler(require = "billing")]
    fn billed(&self, _cx: &Read) -> u64 {
        self.notes.len()
    }

    #[handler(private)]
    fn hidden(&self, _cx: &Read) -> u64 {
        self.notes.len()
    }
}

/// An ingress that serves `Board` and `Chore`.
struct Site {
    ingress: TestIngress,
    /// Counts the runs of `count`, `greeting` and `poster`.
    reads: Arc<AtomicU32>,
    /// The token for [`Site::change`]. It is empty without access control.
    admin: String,
}

impl Site {
    async fn open() -> Self {
        Self::start(settings(), &config::Config::default()).await
    }

    async fn restricted() -> Self {
        let mut config = config::Config::default();
        let auth = &mut config.auth;
        auth.required = true;
        auth.jwt.issuer = "https://id.example".into();
        auth.jwt.audience = "abide".into();
        auth.jwt.keys = concat!(env!("CARGO_MANIFEST_DIR"), "/../admin/src/tests/access/issuer.pem").into();
        let mut site = Self::start(settings(), &config).await;
        let data = tempfile::tempdir().unwrap();
        site.ingress.service.0.authenticator.start(data.path()).await.unwrap();
        site.admin = site.ingress.token("root", "admin", json!({})).await;
        site
    }

    async fn start(settings: IngressSettings, config: &config::Config) -> Self {
        let reads = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&reads);
        let registry = Registry::builder().bind_prepared::<Board>(move |board| board.reads = Arc::clone(&counted));
        let node = Headless::founded(registry.bind::<indexes::Chore>().build()).await;
        let ingress = TestIngress::serve(node, Arc::default(), config, settings, Duration::from_secs(60));
        Self { ingress, reads, admin: String::new() }
    }

    /// `target` is a key and a handler.
    async fn change(&self, target: &str, argument: &str) {
        let reply = self.ingress.request_as(&self.admin, &format!("POST /Board/{target}"), argument).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }

    async fn get(&self, path: &str, headers: &[(&str, &str)]) -> Reply {
        request(self.ingress.addr, &format!("GET {path}"), headers, "").await
    }

    async fn watch(&self, path: &str, headers: &[(&str, &str)]) -> EventReader {
        self.events(Request::get(path).header(EVENTS.0, EVENTS.1), headers, String::new()).await
    }

    /// Opens `/restate/live`, and reads its first heartbeat.
    async fn subscribe(&self, headers: &[(&str, &str)], subscriptions: Json) -> EventReader {
        let body = json!({ "subscriptions": subscriptions }).to_string();
        let mut events = self.events(Request::post("/restate/live").header(JSON.0, JSON.1), headers, body).await;
        let first = events.next_or_heartbeat().await.unwrap();
        assert_eq!((first.name.as_str(), first.data), ("heartbeat", json!({ "intervalMs": 15_000 })));
        events
    }

    async fn events(&self, mut builder: http::request::Builder, headers: &[(&str, &str)], body: String) -> EventReader {
        for (name, value) in headers {
            builder = builder.header(*name, *value);
        }
        let response = self.ingress.service.clone().live().call(builder.body(body).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200, "{:?}", response.headers());
        assert_eq!(response.headers()["content-type"], EVENTS.1);
        assert_eq!(response.headers()["cache-control"], "no-store, no-transform");
        EventReader { body: response.into_body(), buffer: String::new() }
    }
}

struct EventReader {
    body: LiveBody,
    buffer: String,
}

#[derive(Debug)]
struct SentEvent {
    name: String,
    data: Json,
}

impl EventReader {
    /// Returns `None` at the end of the response.
    async fn next(&mut self) -> Option<SentEvent> {
        let event = async {
            loop {
                match self.next_or_heartbeat().await {
                    Some(event) if event.name == "heartbeat" => {}
                    event => return event,
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(60), event).await.expect("an event or the end arrives")
    }

    async fn data(&mut self) -> Json {
        self.next().await.unwrap().data
    }

    async fn next_or_heartbeat(&mut self) -> Option<SentEvent> {
        loop {
            let Some(end) = self.buffer.find("\n\n") else {
                let frame = self.body.frame().await?.unwrap().into_data().unwrap();
                self.buffer.push_str(std::str::from_utf8(&frame).unwrap());
                continue;
            };
            let event: String = self.buffer.drain(..end + 2).collect();
            let field = |prefix: &str| event.lines().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned);
            if let Some(data) = field("data: ") {
                let name = field("event: ").unwrap_or_default();
                return Some(SentEvent { name, data: serde_json::from_str(&data).unwrap() });
            }
        }
    }
}
