//! Attempts against an HTTP server on loopback.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::{Code, Header, Input, RawMessage, SetState, Suspension};
use abide_model::table::JournalRow;
use abide_sdk::host::{AttemptStart, Clock, Executable, Execution, Progress};
use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use http::{Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time;

use crate::discovery::{DiscoveryError, discover};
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
    /// Starts a response. Returns the request's body, and a sender for the response's.
    fn accept(self, status: StatusCode) -> (Incoming, mpsc::UnboundedSender<RawMessage>) {
        let (sender, mut messages) = mpsc::unbounded_channel();
        let frames = stream::poll_fn(move |cx| {
            messages.poll_recv(cx).map(|message| Some(Ok::<_, Infallible>(Frame::data(frame::encode(&message?)))))
        });
        let content_type = &self.request.headers()["content-type"];
        let response = Response::builder().status(status).header("content-type", content_type);
        let _ = self.response.send(response.body(StreamBody::new(frames).boxed_unsync()).unwrap());
        (self.request.into_body(), sender)
    }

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

fn caller() -> CallerSettings {
    let reach = Reach { loopback: true, private: false };
    CallerSettings { reach, identity: None, functions: None, rules: Default::default() }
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
        Self::start_with_headers(defaults, protocol, &[]).await
    }

    async fn start_with_headers(defaults: Defaults, protocol: MockProtocol, headers: &[Header]) -> Self {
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
        let endpoint = Arc::new(Endpoint::new(&uri, protocol == MockProtocol::Http1, headers, caller()).unwrap());
        let service = services("dp_1", &manifest, None, defaults, &endpoint).remove(0);
        Self { frozen, endpoint, service, requests, connections }
    }

    fn attempt(&self, headers: &[(&str, &str)]) -> PolledAttempt {
        let headers = headers.iter().map(|&(key, value)| Header { key: key.into(), value: value.into() }).collect();
        let input = RawMessage::new(Code::INPUT, &Input { headers, ..Input::default() });
        self.replay(vec![JournalRow::new(input, Millis(0))])
    }

    fn replay(&self, journal: Vec<JournalRow>) -> PolledAttempt {
        PolledAttempt::new(self.begin(journal))
    }

    fn begin(&self, journal: Vec<JournalRow>) -> Box<dyn Execution> {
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

/// An attempt with a task that polls it, as in a host.
struct PolledAttempt {
    execution: Rc<RefCell<Box<dyn Execution>>>,
    task: JoinHandle<Result<usize, String>>,
}

impl PolledAttempt {
    fn new(execution: Box<dyn Execution>) -> Self {
        let execution = Rc::new(RefCell::new(execution));
        let polled = Rc::clone(&execution);
        let mut count = 0;
        let task = spawn_local(poll_fn(move |cx| {
            let mut attempt = polled.borrow_mut();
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
        }));
        Self { execution, task }
    }
}

impl Drop for PolledAttempt {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits for the end of an attempt. Returns the number of its messages, or its failure.
async fn finish(mut attempt: PolledAttempt) -> Result<usize, String> {
    (&mut attempt.task).await.unwrap()
}

/// Polls an attempt that must have no message, until `until` completes.
async fn poll_during<T>(attempt: &mut Box<dyn Execution>, until: impl Future<Output = T>) -> T {
    let polled = poll_fn(|cx| {
        assert!(matches!(attempt.poll(cx), Progress::Pending { messages, .. } if messages.is_empty()));
        Poll::<Infallible>::Pending
    });
    tokio::select! {
        biased;
        never = polled => match never {},
        output = until => output,
    }
}

/// Lets the bytes in flight arrive. Unlike a sleep, it does not advance a paused clock.
async fn settle() {
    for _ in 0..30 {
        std::thread::sleep(Duration::from_millis(1));
        yield_now().await;
    }
}

fn new_journal() -> Vec<JournalRow> {
    vec![JournalRow::new(RawMessage::new(Code::INPUT, &Input::default()), Millis(0))]
}

fn signal() -> JournalRow {
    JournalRow::new(RawMessage { code: Code::SIGNAL, payload: Bytes::from_static(&[0x10, 17, 0x22, 0]) }, Millis(0))
}

async fn next_data(body: &mut Incoming) -> Bytes {
    body.frame().await.unwrap().unwrap().into_data().unwrap()
}

#[tokio::test(flavor = "local")]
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

#[tokio::test(flavor = "local")]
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

#[tokio::test(flavor = "local")]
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

#[tokio::test(flavor = "local")]
async fn unpolled_attempt_buffers_few_large_messages() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let mut attempt = deployment.begin(new_journal());
    let open = poll_during(&mut attempt, deployment.request()).await;
    let large = RawMessage::new(Code::SET_STATE, &SetState { key: vec![0; 3 << 20].into(), ..SetState::default() });
    let (sent, mut progress) = mpsc::unbounded_channel();
    open.respond(std::iter::repeat_n(large, 12).inspect(move |_| sent.send(()).unwrap()));
    let mut buffered = 0;
    while let Ok(Some(())) = time::timeout(Duration::from_millis(300), progress.recv()).await {
        buffered += 1;
    }
    // The stream window and the server each hold one.
    assert!(buffered <= 3, "{buffered} messages are buffered");
    assert_eq!(finish(PolledAttempt::new(attempt)).await, Ok(13));
}

#[tokio::test(flavor = "local")]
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

#[tokio::test(flavor = "local")]
async fn burst_above_the_stream_limit_opens_more_connections() {
    let mut deployment = MockDeployment::start_with(Defaults::default(), MockProtocol::Http2 { streams: 2 }).await;
    let attempts: Vec<_> = (0..30).map(|_| deployment.attempt(&[])).collect();
    for _ in &attempts {
        deployment.request().await.hang();
    }
    assert_eq!(deployment.connections.load(Ordering::Relaxed), 15);
}

#[tokio::test(flavor = "local")]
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
async fn hanging_attempt(deployment: &mut MockDeployment) -> PolledAttempt {
    let attempt = deployment.attempt(&[]);
    deployment.request().await.hang();
    while !attempt.execution.borrow().has_begun() {
        yield_now().await;
    }
    attempt
}

#[tokio::test(flavor = "local")]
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
            yield_now().await;
        }
        assert!(deployment.endpoint.silent_handlers()[0].hint.contains("frozen"));
    }
}

#[tokio::test(flavor = "local")]
async fn headers_without_a_message_name_the_version_of_node() {
    let defaults =
        Defaults { inactivity: Duration::from_secs(10), abort: Duration::from_secs(20), ..Defaults::default() };
    let mut deployment = MockDeployment::start(defaults).await;
    let attempt = hanging_attempt(&mut deployment).await;
    time::pause();
    let failure = finish(attempt).await.unwrap_err();
    assert!(failure.contains("did not suspend") && failure.contains("Node.js 22"), "{failure}");
}

#[tokio::test(flavor = "local")]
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

#[tokio::test(flavor = "local")]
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

#[tokio::test(flavor = "local")]
async fn notifications_of_one_poll_share_a_frame_before_and_after_the_headers() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let mut attempt = deployment.begin(new_journal());
    let mut open = poll_during(&mut attempt, deployment.request()).await;
    assert_eq!(frame::sizes(&next_data(open.request.body_mut()).await).count(), 2);

    attempt.notify(1, signal());
    attempt.notify(2, signal());
    let data = poll_during(&mut attempt, next_data(open.request.body_mut())).await;
    assert_eq!(frame::sizes(&data).count(), 2);

    let (mut request, _response) = open.accept(StatusCode::OK);
    while !attempt.has_begun() {
        poll_during(&mut attempt, yield_now()).await;
    }
    attempt.notify(3, signal());
    attempt.notify(4, signal());
    let data = poll_during(&mut attempt, next_data(&mut request)).await;
    assert_eq!((frame::sizes(&data).count(), attempt.seen()), (2, Some(5)));
}

#[tokio::test(flavor = "local")]
async fn journal_above_the_windows_arrives_whole() {
    for protocol in [MockProtocol::Http1, MockProtocol::Http2 { streams: 200 }] {
        let mut deployment = MockDeployment::start_with(Defaults::default(), protocol).await;
        let write = RawMessage::new(Code::SET_STATE, &SetState { key: vec![0; 5_000].into(), ..SetState::default() });
        let mut journal = new_journal();
        journal.resize(1_000, JournalRow::new(write, Millis(0)));
        let attempt = deployment.replay(journal);

        let (mut request, response) = deployment.request().await.accept(StatusCode::OK);
        let mut decoder = frame::Decoder::default();
        for _ in 0..=1_000 {
            while decoder.next().unwrap().is_none() {
                decoder.push(&next_data(&mut request).await);
            }
        }
        response.send(RawMessage { code: Code::END, payload: Bytes::new() }).unwrap();

        assert_eq!(finish(attempt).await, Ok(1));
        assert!(request.collect().await.unwrap().to_bytes().is_empty());
    }
}

#[tokio::test(flavor = "local")]
async fn signal_after_a_suspension_does_not_count_as_seen() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let mut attempt = deployment.begin(new_journal());
    let (_request, response) = poll_during(&mut attempt, deployment.request()).await.accept(StatusCode::OK);
    let suspension = Suspension { waiting_signals: vec![17], ..Suspension::default() };
    response.send(RawMessage::new(Code::SUSPENSION, &suspension)).unwrap();
    // The connection receives the suspension, and the attempt reads it only after the signal.
    settle().await;

    attempt.notify(1, signal());

    assert!(matches!(attempt.poll(&mut Context::from_waker(Waker::noop())), Progress::Done { .. }));
    assert_eq!(attempt.seen(), Some(1));
}

#[tokio::test(flavor = "local")]
async fn dropped_or_refused_attempt_ends_its_request_without_a_reset() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    for status in [StatusCode::OK, StatusCode::NOT_FOUND] {
        let attempt = deployment.attempt(&[]);
        let (request, response) = deployment.request().await.accept(status);
        while !attempt.execution.borrow().has_begun() && !attempt.task.is_finished() {
            yield_now().await;
        }

        drop(attempt);

        request.collect().await.unwrap();
        assert!(!response.is_closed(), "{status}");
    }
}

#[tokio::test(flavor = "local")]
async fn activity_in_either_direction_postpones_the_end_of_the_request() {
    let inactivity = Duration::from_secs(10);
    let mut deployment = MockDeployment::start(Defaults { inactivity, ..Defaults::default() }).await;
    let mut attempt = deployment.begin(new_journal());
    let (mut request, response) = poll_during(&mut attempt, deployment.request()).await.accept(StatusCode::OK);
    next_data(&mut request).await;
    time::pause();

    for index in 1..=3 {
        response.send(RawMessage { code: crate::message::AWAITING_ON, payload: Bytes::new() }).unwrap();
        poll_during(&mut attempt, settle()).await;
        poll_during(&mut attempt, time::sleep(inactivity / 2)).await;
        attempt.notify(index, signal());
        poll_during(&mut attempt, time::sleep(inactivity * 3 / 4)).await;
    }
    assert_eq!(attempt.seen(), Some(4), "the request stayed open");

    poll_during(&mut attempt, time::sleep(inactivity / 2)).await;
    attempt.notify(4, signal());
    time::resume();
    poll_during(&mut attempt, request.collect()).await.unwrap();
    assert_eq!(attempt.seen(), Some(4));
}

#[tokio::test(flavor = "local")]
async fn request_that_fails_on_a_reused_connection_is_resent_on_a_new_one() {
    let mut deployment = MockDeployment::start(Defaults::default()).await;
    let first = deployment.attempt(&[]);
    deployment.request().await.respond(std::iter::empty());
    finish(first).await.unwrap();
    // The first response has to end, so that its connection is free.
    settle().await;

    let second = deployment.attempt(&[]);
    drop(deployment.request().await);
    let mut resent = deployment.request().await;
    assert_eq!(frame::sizes(&next_data(resent.request.body_mut()).await).count(), 2);
    resent.respond(std::iter::empty());

    assert_eq!(finish(second).await, Ok(1));
    assert_eq!(deployment.connections.load(Ordering::Relaxed), 2);
}

#[tokio::test(flavor = "local")]
async fn additional_headers_fit_the_version_of_http() {
    let headers = [("keep-alive", "timeout=5"), ("te", "gzip"), ("accept", "*/*"), ("x-tenant", "a")]
        .map(|(key, value)| Header { key: key.into(), value: value.into() });
    for protocol in [MockProtocol::Http1, MockProtocol::Http2 { streams: 200 }] {
        let mut deployment = MockDeployment::start_with_headers(Defaults::default(), protocol, &headers).await;
        let _attempt = deployment.attempt(&[]);
        let request = deployment.request().await.request;

        let is_http1 = protocol == MockProtocol::Http1;
        let sent = request.headers();
        assert_eq!(["keep-alive", "te", "host"].map(|name| sent.contains_key(name)), [is_http1; 3]);
        assert_eq!((request.uri().path(), request.uri().host().is_none()), ("/invoke/Cart/add", is_http1));
        assert_eq!(Vec::from_iter(sent.get_all("accept")), [&sent["content-type"]]);
        assert_eq!(sent["x-tenant"], "a");
    }
}

#[tokio::test]
async fn discovery_of_a_server_without_http2_names_the_option() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut tcp, _) = listener.accept().await.unwrap();
        tcp.write_all(b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n").await.unwrap();
        tcp.read_to_end(&mut Vec::new()).await
    });

    let endpoint = Endpoint::new(&uri, false, &[], caller()).unwrap();

    assert_eq!(discover(&endpoint).await.unwrap_err(), DiscoveryError::Http1);
}

#[tokio::test]
async fn discovery_reads_the_manifest_over_either_version_of_http() {
    for protocol in [MockProtocol::Http1, MockProtocol::Http2 { streams: 200 }] {
        let mut deployment = MockDeployment::start_with(Defaults::default(), protocol).await;
        let endpoint = Arc::clone(&deployment.endpoint);
        let discovered = tokio::spawn(async move { discover(&endpoint).await });
        let OpenRequest { request, response } = deployment.request().await;
        assert_eq!((request.method().as_str(), request.uri().path()), ("GET", "/discover"));
        assert!(http_body::Body::is_end_stream(request.body()));

        let text = "d".repeat(100_000);
        let manifest = json!({
            "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 6,
            "services": [{ "name": "Cart", "ty": "SERVICE", "documentation": text, "handlers": [{ "name": "add" }] }],
        });
        let json = Bytes::from(manifest.to_string());
        let head = Response::builder().header("content-type", "application/vnd.restate.endpointmanifest.v4+json");
        let _ = response.send(head.body(Full::new(json.clone()).boxed_unsync()).unwrap());

        assert_eq!(discovered.await.unwrap().unwrap().json, json);
    }
}
