//! Watches and streams over HTTP.

use abide_sdk::prelude::*;
use abide_sdk::{Log, Registry};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;

use super::client::{self, Reply};
use super::*;

const EVENTS: (&str, &str) = ("accept", "text/event-stream");

#[object]
struct Room {
    messages: Log<String>,
}

#[handlers]
impl Room {
    fn say(&mut self, _cx: &mut Turn, text: String) {
        self.messages.push(text);
    }

    fn trim(&mut self, _cx: &mut Turn, before: u64) {
        self.messages.trim(before);
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.messages.close();
    }

    fn replace(&mut self, _cx: &mut Turn) {
        self.messages = Log::new();
    }

    fn at(&self, _cx: &Read, index: u64) -> Result<String, Terminal> {
        self.messages.get(index).ok_or_else(|| Terminal::new(404, "not yet"))
    }

    fn padded(&self, _cx: &Read) -> (u64, String) {
        (self.messages.len(), " ".repeat(1 << 20))
    }

    fn count(&self, _cx: &Read) -> u64 {
        self.messages.len()
    }

    fn messages(&self, _cx: &Read) -> &Log<String> {
        &self.messages
    }

    #[handler(private)]
    fn hidden(&self, _cx: &Read) -> &Log<String> {
        &self.messages
    }
}

fn open(settings: IngressSettings) -> TestIngress {
    let node = Headless::with(Registry::builder().bind::<Room>().build());
    TestIngress::serve(node, Arc::default(), &config::Config::default(), settings, Duration::from_secs(60))
}

async fn change(ingress: &TestIngress, handler: &str, argument: &str) {
    let path = format!("/Room/a/{handler}");
    let reply = if argument.is_empty() {
        client::call(ingress.addr, &path).await
    } else {
        client::post(ingress.addr, &path, argument).await
    };
    assert_eq!(reply.status, 200, "{reply:?}");
}

async fn read(ingress: &TestIngress, query: &str) -> Reply {
    client::get(ingress.addr, &format!("/Room/a/messages?{query}")).await
}

fn next_offset(reply: &Reply) -> &str {
    reply.header("stream-next-offset").unwrap()
}

/// Reads events over HTTP/1.0, whose bodies have no chunks.
struct EventClient(Lines<BufReader<TcpStream>>);

impl EventClient {
    async fn connect(ingress: &TestIngress, path: &str, header: &str) -> Self {
        let mut stream = TcpStream::connect(ingress.addr).await.unwrap();
        let head = format!("GET {path} HTTP/1.0\r\nhost: localhost\r\naccept: Text/Event-Stream;q=1\r\n{header}\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut client = Self(BufReader::new(stream).lines());
        let head = client.next().await.unwrap();
        assert!(head.contains("200 OK") && head.contains("text/event-stream"), "{head}");
        client
    }

    async fn next(&mut self) -> Option<String> {
        let mut lines = Vec::new();
        loop {
            match self.0.next_line().await.unwrap()? {
                line if line.is_empty() && lines == [":"] => lines.clear(),
                line if line.is_empty() => return Some(lines.join("\n")),
                line => lines.push(line),
            }
        }
    }
}

#[tokio::test]
async fn watch_sends_results_and_failures_until_the_stop() {
    let mut ingress = open(settings());
    let mut count = EventClient::connect(&ingress, "/Room/a/count", "").await;
    let mut first = EventClient::connect(&ingress, "/Room/a/at?argument=0", "").await;
    assert_eq!(count.next().await.unwrap(), "data: 0");
    let failure = r#"data: {"code":404,"message":"not yet","source":"invocation""#;
    assert!(first.next().await.unwrap().starts_with(&format!("event: failure\n{failure}")));

    change(&ingress, "say", r#""two\nlines""#).await;
    assert_eq!(count.next().await.unwrap(), "data: 1");
    assert_eq!(first.next().await.unwrap(), r#"data: "two\nlines""#);
    ingress.stop.request();
    assert_eq!((count.next().await, (&mut ingress.served).await.unwrap().cut), (None, 0));
}

#[tokio::test]
async fn watcher_that_stops_reading_is_disconnected() {
    steady_clock::ignore_pauses();
    let ingress = open(IngressSettings { idle_timeout: Duration::from_millis(300), ..settings() });
    let mut stalled = EventClient::connect(&ingress, "/Room/a/padded", "").await.0.into_inner().into_inner();
    for _ in 0..1_000 {
        change(&ingress, "say", r#""more""#).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        // A closed socket answers with a reset.
        if stalled.write_all(b"\n").await.is_err() {
            return;
        }
    }
    panic!("the watcher is still connected");
}

#[tokio::test]
async fn silent_watch_outlasts_the_idle_timeout() {
    steady_clock::ignore_pauses();
    let ingress = open(IngressSettings { idle_timeout: Duration::from_millis(300), ..settings() });
    let mut count = EventClient::connect(&ingress, "/Room/a/count", "").await;
    count.next().await.unwrap();
    // The graceful close of an idle connection takes another second.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    change(&ingress, "say", r#""late""#).await;
    assert_eq!(count.next().await.unwrap(), "data: 1");
}

#[tokio::test]
async fn request_that_also_accepts_json_or_writes_is_no_watch() {
    let ingress = open(settings());
    let both = [("accept", "application/json, text/event-stream")];
    assert_eq!(client::request(ingress.addr, "GET /Room/a/count", &both, "").await.body, "0");
    assert_eq!(client::request(ingress.addr, "POST /Room/a/close", &[EVENTS], "").await.status, 200);
    assert_eq!(client::request(ingress.addr, "GET /Room/a/close", &[EVENTS], "").await.status, 405);
    assert_eq!(client::request(ingress.addr, "GET /Room/a/hidden?offset=-1&live=sse", &[EVENTS], "").await.status, 400);

    let request = Request::get("/Room/a/count").header("host", "localhost").header(EVENTS.0, EVENTS.1);
    let buffered = ingress.service.clone().call(request.body(http_body_util::Empty::new()).unwrap()).await.unwrap();
    assert_eq!(buffered.headers()["content-type"], "application/json");
}

#[tokio::test]
async fn watchers_beyond_the_limit_get_429_and_calls_pass() {
    let config = config::Ingress::default();
    let ingress = open(IngressSettings::new(&config, config.addr, limit(20)));
    let mut watchers = Vec::new();
    for _ in 0..12 {
        watchers.push(EventClient::connect(&ingress, "/Room/a/count", "").await);
    }
    let refused = client::request(ingress.addr, "GET /Room/a/count", &[EVENTS], "").await;
    assert!(refused.status == 429 && refused.text().contains("too many watchers"), "{refused:?}");
    change(&ingress, "say", r#""hi""#).await;
}

#[tokio::test]
async fn stream_catches_up_from_each_offset() {
    let ingress = open(settings());
    let empty = read(&ingress, "").await;
    assert_eq!((empty.json(), empty.header("stream-up-to-date")), (json!([]), Some("true")));
    change(&ingress, "say", r#""a""#).await;
    let first = read(&ingress, &format!("offset={}", next_offset(&empty))).await;
    change(&ingress, "say", r#""b""#).await;
    let second = read(&ingress, &format!("offset={}", next_offset(&first))).await;
    assert_eq!((first.json(), second.json()), (json!(["a"]), json!(["b"])));
    assert!(next_offset(&empty) < next_offset(&first) && next_offset(&first) < next_offset(&second));

    let now = read(&ingress, "offset=now").await;
    assert_eq!((now.json(), next_offset(&now), now.header("etag")), (json!([]), next_offset(&second), None));
    let mut head = RawClient::connect(ingress.addr).await;
    head.write("HEAD /Room/a/messages HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(next_offset(&head.read_head().await.unwrap()), next_offset(&second));

    let all = read(&ingress, "offset=-1").await;
    head.write(format!(
        "GET /Room/a/messages HTTP/1.1\r\nhost: localhost\r\nif-none-match: {}\r\n\r\n",
        all.header("etag").unwrap()
    ))
    .await;
    assert_eq!((all.json(), head.read_head().await.unwrap().status), (json!(["a", "b"]), 304));
}

#[tokio::test]
async fn stream_at_a_trimmed_or_replaced_offset_is_gone() {
    let ingress = open(settings());
    change(&ingress, "say", r#""a""#).await;
    let early = format!("offset={}", next_offset(&read(&ingress, "").await));
    for text in [r#""b""#, r#""c""#] {
        change(&ingress, "say", text).await;
    }
    change(&ingress, "trim", "2").await;
    let trimmed = read(&ingress, &early).await;
    let rest = read(&ingress, "offset=-1").await;
    assert!(trimmed.status == 410 && trimmed.text().contains("trimmed"), "{trimmed:?}");
    assert_eq!(rest.json(), json!(["c"]));

    // A log is identified by the millisecond of its first write.
    tokio::time::sleep(Duration::from_millis(2)).await;
    change(&ingress, "replace", "").await;
    change(&ingress, "say", r#""x""#).await;
    let replaced = read(&ingress, &early).await;
    assert!(replaced.status == 410 && replaced.text().contains("replaced"), "{replaced:?}");
    for query in ["offset=7", "offset=-1&live=yes", "live=sse", "ofset=-1"] {
        assert_eq!(read(&ingress, query).await.status, 400, "{query}");
    }
}

#[tokio::test]
async fn long_poll_waits_for_an_entry_or_the_close() {
    let ingress = open(settings());
    let start = format!("offset={}&live=long-poll&cursor=99999999999", next_offset(&read(&ingress, "").await));
    let (woken, ()) = tokio::join!(read(&ingress, &start), change(&ingress, "say", r#""a""#));
    assert_eq!((woken.json(), woken.header("stream-closed")), (json!(["a"]), None));
    assert!(woken.header("stream-cursor").unwrap().parse::<u64>().unwrap() > 99_999_999_999);

    let tail = format!("offset={}&live=long-poll", next_offset(&woken));
    let (closed, ()) = tokio::join!(read(&ingress, &tail), change(&ingress, "close", ""));
    assert_eq!(
        (closed.status, closed.header("stream-closed"), next_offset(&closed)),
        (204, Some("true"), next_offset(&woken))
    );
}

#[tokio::test]
async fn stream_of_events_resumes_from_the_last_id_and_ends_with_the_log() {
    let ingress = open(settings());
    change(&ingress, "say", r#""a""#).await;
    let path = "/Room/a/messages?offset=-1&live=sse";
    let first = EventClient::connect(&ingress, path, "").await.next().await.unwrap();
    let id = first.strip_prefix("event: data\nid: ").unwrap().strip_suffix("\ndata: [\"a\"]").unwrap();

    let mut resumed = EventClient::connect(&ingress, path, &format!("last-event-id: {id}\r\n")).await;
    let control = resumed.next().await.unwrap();
    assert!(
        control.contains(&format!(r#""streamNextOffset":"{id}""#)) && control.contains(r#""upToDate":true"#),
        "{control}"
    );
    change(&ingress, "say", r#""b""#).await;
    assert!(resumed.next().await.unwrap().ends_with(r#"data: ["b"]"#));
    assert!(resumed.next().await.unwrap().starts_with("event: control"));
    change(&ingress, "close", "").await;
    assert!(resumed.next().await.unwrap().contains(r#""streamClosed":true"#));
    assert_eq!(resumed.next().await, None);
}
