//! Attempts against an HTTP server on loopback.

use std::convert::Infallible;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::{Code, Header, Input, RawMessage, SetState};
use abide_model::table::JournalRow;
use abide_sdk::host::{AttemptStart, Clock, Executable, Execution, Progress};
use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time;

use crate::reach::Reach;
use crate::{CallerSettings, Defaults, Endpoint, Manifest, frame, services};

struct EpochClock;

impl Clock for EpochClock {
    fn now(&self) -> Millis {
        Millis(0)
    }
}

struct OpenRequest {
    request: Request<Incoming>,
    response: oneshot::Sender<Response<UnsyncBoxBody<Bytes, Infallible>>>,
}

impl OpenRequest {
    /// Sends the headers of a response, and nothing more.
    fn hang(self) {
        let response = Response::builder().header("content-type", &self.request.headers()["content-type"]);
        let frames = stream::pending::<Result<Frame<Bytes>, Infallible>>();
        let _ = self.response.send(response.body(StreamBody::new(frames).boxed_unsync()).unwrap());
        tokio::spawn(self.request.into_body().collect());
    }

    /// Responds with `messages` and End.
    fn respond(self, messages: impl Iterator<Item = RawMessage> + Send + 'static) {
        let end = RawMessage { code: Code::END, payload: Bytes::new() };
        let frames = messages.chain([end]).map(|message| Ok::<_, Infallible>(Frame::data(frame::encode(&message))));
        let response = Response::builder().header("content-type", &self.request.headers()["content-type"]);
        let _ = self.response.send(response.body(StreamBody::new(stream::iter(frames)).boxed_unsync()).unwrap());
        tokio::spawn(self.request.into_body().collect());
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MockProtocol {
    Http1,
    Http2 { streams: u32 },
}

struct MockDeployment {
    /// Stops the server without closing its connections.
    frozen: watch::Sender<bool>,
    endpoint: Arc<Endpoint>,
    service: Arc<dyn Executable>,
    requests: mpsc::UnboundedReceiver<OpenRequest>,
    connections: Arc<AtomicUsize>,
}

impl MockDeployment {
    async fn start(defaults: Defaults) -> Self {
        Self::start_with(defaults, MockProtocol::Http2 { streams: 200 }).await
    }

    async fn start_with(defaults: Defaults, protocol: MockProtocol) -> Self {
        let (frozen, is_frozen) = watch::channel(false);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap());
        let (sender, requests) = mpsc::unbounded_channel();
        let handler = hyper::service::service_fn(move |request| {
            let (response, pending) = oneshot::channel();
            let _ = sender.send(OpenRequest { request, response });
            pending
        });
        let connections = Arc::new(AtomicUsize::new(0));
        let accepted = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                accepted.fetch_add(1, Ordering::Relaxed);
                tcp.set_nodelay(true).unwrap();
                let io = TokioIo::new(tcp);
                let mut connection = match protocol {
                    MockProtocol::Http1 => http1::Builder::new().serve_connection(io, handler.clone()).boxed(),
                    MockProtocol::Http2 { streams } => http2::Builder::new(TokioExecutor::new())
                        .max_concurrent_streams(streams)
                        .serve_connection(io, handler.clone())
                        .boxed(),
                };
                let is_frozen = is_frozen.clone();
                tokio::spawn(poll_fn(
                    move |cx| if *is_frozen.borrow() { Poll::Pending } else { connection.poll_unpin(cx) },
                ));
            }
        });
        let manifest = json!({
            "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 6,
            "services": [{ "name": "Cart", "ty": "VIRTUAL_OBJECT", "handlers": [{ "name": "add" }] }],
        });
        let mut manifest = Manifest::parse(manifest.to_string().as_bytes()).unwrap();
        manifest.edition = 10;
        let caller = CallerSettings {
            reach: Reach { loopback: true, private: false },
            identity: None,
            functions: None,
            rules: Default::default(),
        };
        let endpoint = Arc::new(Endpoint::new(&uri, protocol == MockProtocol::Http1, &[], caller).unwrap());
        let service = services("dp_1", &manifest, None, defaults, &endpoint).remove(0);
        Self { frozen, endpoint, service, requests, connections }
    }

    fn attempt(&self, headers: &[(&str, &str)]) -> Box<dyn Execution> {
        let headers = headers.iter().map(|&(key, value)| Header { key: key.into(), value: value.into() }).collect();
        let input = RawMessage::new(Code::INPUT, &Input { headers, ..Input::default() });
        self.replay(vec![JournalRow::new(input, Millis(0))])
    }

    fn replay(&self, journal: Vec<JournalRow>) -> Box<dyn Execution> {
        let start = AttemptStart {
            key: Some("a".into()),
            ..AttemptStart::new(InvocationId::workflow("Cart", "a"), journal, Rc::new(EpochClock))
        };
        self.service.remote().unwrap().begin(start, None, 0, None).unwrap()
    }

    async fn request(&mut self) -> OpenRequest {
        time::timeout(Duration::from_secs(30), self.requests.recv()).await.unwrap().unwrap()
    }
}

/// Polls an attempt to its end. Returns the number of its messages, or its failure.
async fn finish(mut attempt: Box<dyn Execution>) -> Result<usize, String> {
    let mut count = 0;
    poll_fn(|cx| {
        loop {
            match attempt.poll(cx) {
                Progress::Pending { messages, .. } if messages.is_empty() => return Poll::Pending,
                Progress::Pending { messages, .. } => {
                    count += messages.len();
                    attempt.committed();
                }
                Progress::Done { messages } => return Poll::Ready(Ok(count + messages.len())),
                Progress::Failed { failure, .. } => return Poll::Ready(Err(failure.message)),
            }
        }
    })
    .await
}

#[tokio::test]
async fn response_headers_after_30_seconds_are_accepted() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let attempt = deployment.attempt(&[]);
    let open = deployment.request().await;
    time::pause();
    time::sleep(Duration::from_secs(30)).await;
    time::resume();
    open.respond(std::iter::empty());
    assert_eq!(finish(attempt).await, Ok(1));
}

#[tokio::test]
async fn missing_response_headers_end_the_request_then_abort() {
    let inactivity = Duration::from_millis(20);
    let abort = Duration::from_secs(30);
    let mut deployment = MockDeployment::start(Defaults { inactivity, abort, ..Defaults::default() }).await;
    let attempt = deployment.attempt(&[]);
    let mut open = deployment.request().await;
    open.request.body_mut().collect().await.unwrap();
    time::pause();
    let failure = finish(attempt).await.unwrap_err();
    assert!(failure.contains("no response headers") && failure.contains("30s"), "{failure}");
}

#[tokio::test]
async fn burst_spreads_over_eight_connections_of_up_to_64_attempts() {
    for (burst, connections) in [(3, 3), (30, 8), (600, 10)] {
        let mut deployment = MockDeployment::start(Defaults::default()).await;
        let attempts: Vec<_> = (0..burst).map(|_| deployment.attempt(&[])).collect();
        for _ in &attempts {
            deployment.request().await.respond(std::iter::empty());
        }
        assert_eq!(deployment.connections.load(Ordering::Relaxed), connections);
        for attempt in attempts {
            assert_eq!(finish(attempt).await, Ok(1));
        }
    }
}

#[tokio::test]
async fn unpolled_attempt_buffers_few_large_messages() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let attempt = deployment.attempt(&[]);
    let large = RawMessage::new(Code::SET_STATE, &SetState { key: vec![0; 3 << 20].into(), ..SetState::default() });
    let (sent, mut progress) = mpsc::unbounded_channel();
    deployment.request().await.respond(std::iter::repeat_n(large, 12).inspect(move |_| sent.send(()).unwrap()));
    let mut buffered = 0;
    while let Ok(Some(())) = time::timeout(Duration::from_millis(300), progress.recv()).await {
        buffered += 1;
    }
    // The inbox, the decoder, the stream window and the server each hold one.
    assert!(buffered <= 5, "{buffered} messages are buffered");
    assert_eq!(finish(attempt).await, Ok(13));
}

#[tokio::test]
async fn trace_context_is_forwarded_when_valid() {
    const PARENT: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let long = "a".repeat(5_000);
    for (given, expected) in [
        (vec![("TraceParent", PARENT), ("tracestate", "a=1"), ("TRACESTATE", "b=2")], vec![PARENT, "a=1,b=2"]),
        (vec![("traceparent", PARENT), ("cookie", "c=1")], vec![PARENT]),
        (vec![("traceparent", PARENT), ("tracestate", long.as_str())], vec![PARENT]),
        (vec![("traceparent", "00\r\ncookie: c=1"), ("tracestate", "a=1")], vec![]),
        (vec![("tracestate", "a=1")], vec![]),
    ] {
        let _attempt = deployment.attempt(&given);
        let open = deployment.request().await;
        let names = ["traceparent", "tracestate", "cookie"];
        let found = names.into_iter().flat_map(|name| open.request.headers().get_all(name));
        assert_eq!(found.map(|value| value.to_str().unwrap()).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn burst_above_the_stream_limit_opens_more_connections() {
    let mut deployment = MockDeployment::start_with(Defaults::default(), MockProtocol::Http2 { streams: 2 }).await;
    let attempts: Vec<_> = (0..30).map(|_| deployment.attempt(&[])).collect();
    for _ in &attempts {
        deployment.request().await.hang();
    }
    assert_eq!(deployment.connections.load(Ordering::Relaxed), 15);
}

#[tokio::test]
async fn http1_connection_is_reused_unless_its_response_is_open() {
    let mut deployment = MockDeployment::start_with(Defaults::default(), MockProtocol::Http1).await;
    drop(hanging_attempt(&mut deployment).await);
    for _ in 0..30 {
        let attempt = deployment.attempt(&[]);
        deployment.request().await.respond(std::iter::empty());
        assert_eq!(finish(attempt).await, Ok(1));
    }
    // An attempt can start before the previous request has ended.
    assert!(deployment.connections.load(Ordering::Relaxed) < 10);
}

/// Returns an attempt that has received the headers of its response.
async fn hanging_attempt(deployment: &mut MockDeployment) -> Box<dyn Execution> {
    let attempt = deployment.attempt(&[]);
    deployment.request().await.hang();
    while !attempt.has_begun() {
        tokio::task::yield_now().await;
    }
    attempt
}

#[tokio::test]
async fn frozen_process_fails_its_attempts_after_the_ping_timeout() {
    for (seconds, text) in [(20, "60s of silence"), (300, "300s of silence")] {
        let inactivity = Duration::from_secs(seconds);
        let mut deployment = MockDeployment::start(Defaults { inactivity, ..Defaults::default() }).await;
        let begun = hanging_attempt(&mut deployment).await;
        deployment.frozen.send_replace(true);
        time::pause();
        let unanswered = deployment.attempt(&[]);
        for attempt in [begun, unanswered] {
            let failure = finish(attempt).await.unwrap_err();
            assert!(failure.contains(text), "{failure}");
        }
        time::resume();
        let _retry = deployment.attempt(&[]);
        while deployment.endpoint.silent_handlers().is_empty() {
            tokio::task::yield_now().await;
        }
        assert!(deployment.endpoint.silent_handlers()[0].hint.contains("frozen"));
    }
}

#[tokio::test]
async fn headers_without_a_message_name_the_version_of_node() {
    let defaults =
        Defaults { inactivity: Duration::from_secs(10), abort: Duration::from_secs(20), ..Defaults::default() };
    let mut deployment = MockDeployment::start(defaults).await;
    let attempt = hanging_attempt(&mut deployment).await;
    time::pause();
    let failure = finish(attempt).await.unwrap_err();
    assert!(failure.contains("did not suspend") && failure.contains("Node.js 22"), "{failure}");
}

#[tokio::test]
async fn pinned_version_outside_of_the_manifest_is_used_only_after_a_later_registration() {
    let mut deployment = MockDeployment::start(Defaults { protocol_max: 5, ..Defaults::default() }).await;
    for (protocol, edition, version) in [(6, 9, "v6"), (7, 9, "v5"), (7, 11, "v7")] {
        let input = RawMessage::new(Code::INPUT, &Input::default());
        let mut write = RawMessage::new(Code::SET_STATE, &SetState::default());
        crate::pin::ProtocolPin { protocol, edition }.add(&mut write);
        let _attempt = deployment.replay([input, write].map(|entry| JournalRow::new(entry, Millis(0))).into());
        assert!(deployment.request().await.request.headers()["content-type"].to_str().unwrap().ends_with(version));
    }
}

#[tokio::test]
async fn idle_http2_connection_without_further_attempts_is_closed() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let attempt = deployment.attempt(&[]);
    deployment.request().await.respond(std::iter::empty());
    finish(attempt).await.unwrap();
    time::pause();
    // The listener and each of its connections hold a receiver.
    let closed = async {
        while deployment.frozen.receiver_count() > 1 {
            time::sleep(Duration::from_secs(1)).await;
        }
    };
    time::timeout(Duration::from_secs(36_000), closed).await.unwrap();
}
