//! Exceeds each limit over a real connection. The ingress must refuse with the right code, count the refusal and keep
//! serving.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{RawClient, Reply, call, get, post, request};
use super::*;
use abide_engine::metrics::{Rejection, recorder};

/// Returns the refusals for `reason` across all tests of this process.
fn counted(reason: Rejection) -> u64 {
    let prefix = format!("abide_door_rejections_total{{door=\"ingress\",reason=\"{}\"}} ", reason.label());
    let page = recorder().render();
    page.lines().find_map(|line| line.strip_prefix(&prefix)).map_or(0, |count| count.parse().unwrap())
}

/// Runs `ask`, which exceeds a limit, and checks the properties that all refusals share.
async fn refused<F: Future<Output = Reply>>(
    settings: IngressSettings,
    reason: Rejection,
    status: u16,
    code: &str,
    ask: impl FnOnce(SocketAddr) -> F,
) {
    recorder();
    let ingress = TestIngress::open(settings);
    let before = counted(reason);
    let reply = ask(ingress.addr).await;
    assert_eq!((reply.status, reply.json()["abide_code"].as_str()), (status, Some(code)), "{reason:?}: {reply:?}");
    assert_eq!(reply.header("x-restate-error-source"), Some("ingress"));
    assert!(counted(reason) > before, "{reason:?} is not counted");
    assert_eq!(ingress.calls(), 0, "{reason:?} reached the engine");
    assert_eq!(call(ingress.addr, "/Greeter/echo").await.status, 200, "{reason:?} stopped the ingress");
}

/// Opens `count` connections, each with a request in flight.
async fn occupy(ingress: &TestIngress, count: usize) -> Vec<(RawClient, AwakeableId)> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(ingress.wait().await);
    }
    clients
}

/// Returns the JSON number 1, padded with spaces.
fn padded(bytes: usize) -> String {
    " ".repeat(bytes - 1) + "1"
}

#[tokio::test]
async fn long_url_gets_414() {
    let path = |len: usize| format!("/Greeter/echo?{}", "x".repeat(len - "/Greeter/echo?".len()));
    refused(settings(), Rejection::Url, 414, "AB0413", |addr| async move { call(addr, &path(16_385)).await }).await;
    let ingress = TestIngress::open(settings());
    assert_eq!(call(ingress.addr, &path(16_384)).await.status, 200);
}

#[tokio::test]
async fn too_many_headers_get_431() {
    let headers = |count: usize| (0..count).map(|n| format!("x-{n}")).collect::<Vec<_>>();
    let ask = |addr, names: Vec<String>| async move {
        let headers: Vec<_> = names.iter().map(|name| (name.as_str(), "1")).collect();
        request(addr, "POST /Greeter/echo", &headers, "").await
    };
    // The client adds host and content-length.
    refused(settings(), Rejection::Headers, 431, "AB0413", |addr| ask(addr, headers(95))).await;
    let ingress = TestIngress::open(settings());
    assert_eq!(ask(ingress.addr, headers(94)).await.status, 200);
    // hyper refuses much larger heads itself.
    assert_eq!(ask(ingress.addr, headers(500)).await.status, 431);
}

#[tokio::test]
async fn large_headers_get_431() {
    refused(settings(), Rejection::Headers, 431, "AB0413", |addr| async move {
        request(addr, "POST /Greeter/echo", &[("x-long", &"x".repeat(32 << 10))], "").await
    })
    .await;
}

#[tokio::test]
async fn large_declared_body_gets_413() {
    let settings = IngressSettings { body_bytes_max: 1000, ..settings() };
    refused(settings.clone(), Rejection::Body, 413, "AB0413", |addr| async move {
        let mut client = RawClient::connect(addr).await;
        // Refused by the length alone: the body is never sent.
        client
            .write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 1001\r\n\r\n")
            .await;
        client.read().await.unwrap()
    })
    .await;
    let ingress = TestIngress::open(settings);
    let body = padded(1000);
    assert_eq!(post(ingress.addr, "/Greeter/echo", &body).await.body, "1");
}

#[tokio::test]
async fn large_chunked_body_gets_413() {
    let settings = IngressSettings { body_bytes_max: 1000, ..settings() };
    refused(settings, Rejection::Body, 413, "AB0413", |addr| async move {
        let mut client = RawClient::connect(addr).await;
        client
            .write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n")
            .await;
        for _ in 0..3 {
            client.write(format!("190\r\n{}\r\n", "1".repeat(400))).await;
        }
        client.read().await.unwrap()
    })
    .await;
}

#[tokio::test]
async fn largest_body_is_served() {
    let ingress = TestIngress::open(settings());
    let body = padded(32 << 20);
    assert_eq!(post(ingress.addr, "/Greeter/echo", &body).await.body, "1");
    assert_eq!(post(ingress.addr, "/Greeter/echo", &"1".repeat((32 << 20) + 1)).await.status, 413);
}

#[tokio::test]
async fn slow_body_gets_408() {
    let pace = UploadTimeouts { piece: Duration::from_millis(50), ..UploadTimeouts::default() };
    let settings = IngressSettings { pace, ..settings() };
    refused(settings, Rejection::BodyTime, 408, "AB0408", |addr| async move {
        let mut client = RawClient::connect(addr).await;
        client
            .write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n1")
            .await;
        client.read().await.unwrap()
    })
    .await;
}

#[tokio::test]
async fn long_key_gets_400() {
    let path = |len: usize| format!("/Counter/{}/add", "k".repeat(len));
    refused(settings(), Rejection::Key, 400, "AB0413", |addr| async move { post(addr, &path(4097), "1").await }).await;
    let ingress = TestIngress::open(settings());
    assert_eq!(post(ingress.addr, &path(4096), "1").await.status, 200);
    // The limit applies to the decoded bytes.
    let encoded = format!("/Counter/{}/add", "%C3%A9".repeat(2049));
    assert_eq!(post(ingress.addr, &encoded, "1").await.status, 400);
}

#[tokio::test]
async fn long_idempotency_key_gets_400() {
    refused(settings(), Rejection::IdempotencyKey, 400, "AB0413", |addr| async move {
        request(addr, "POST /Greeter/echo", &[("idempotency-key", &"i".repeat(4097))], "").await
    })
    .await;
    refused(settings(), Rejection::IdempotencyKey, 400, "AB0413", |addr| async move {
        get(addr, &format!("/restate/invocation/Greeter/echo/{}/output", "i".repeat(4097))).await
    })
    .await;
}

#[tokio::test]
async fn connection_beyond_busy_ones_gets_429() {
    recorder();
    let ingress = TestIngress::open(IngressSettings { connections: limit(2), ..settings() });
    let before = counted(Rejection::Connections);
    let open = occupy(&ingress, 2).await;
    let refused = call(ingress.addr, "/Greeter/echo").await;
    assert_eq!((refused.status, refused.header("retry-after")), (429, Some("1")));
    assert_eq!(refused.json()["abide_code"], "AB0429");
    assert!(counted(Rejection::Connections) > before);
    for (_client, id) in open {
        ingress.release(id).await;
    }
    // The slot is free once the listener notices the close.
    while call(ingress.addr, "/Greeter/echo").await.status != 200 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn client_at_its_connection_share_does_not_block_others() {
    recorder();
    let ingress = TestIngress::open(IngressSettings { connections: limit(40), ..settings() });
    let _open = occupy(&ingress, 30).await;
    let refused = call(ingress.addr, "/Greeter/echo").await;
    assert_eq!(refused.status, 429);
    assert!(refused.json()["message"].as_str().unwrap().contains("from your address"), "{refused:?}");
    let mut other = RawClient::connect_from([127, 0, 0, 2], ingress.addr).await;
    other.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(other.read().await.unwrap().status, 200);
}

/// An HTTP/2 connection carries 256 requests, so the connection limit alone does not bound memory.
#[tokio::test]
async fn client_at_its_request_share_does_not_block_others() {
    recorder();
    let ingress = TestIngress::open(IngressSettings { requests_max: 8, ..settings() });
    let before = counted(Rejection::Requests);
    let mut waiting = occupy(&ingress, 6).await;
    let refused = call(ingress.addr, "/Greeter/echo").await;
    assert_eq!((refused.status, &refused.json()["abide_code"]), (429, &"AB0429".into()), "{refused:?}");
    assert!(counted(Rejection::Requests) > before);
    let mut other = RawClient::connect_from([127, 0, 0, 2], ingress.addr).await;
    other.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(other.read().await.unwrap().status, 200);
    // Clients that disconnect free their slots.
    waiting.clear();
    while call(ingress.addr, "/Greeter/echo").await.status != 200 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), content].concat()
}

/// Resetting a stream at once costs the client nothing.
#[tokio::test]
async fn rapid_resets_close_the_connection() {
    const STREAMS: u32 = 10_000;
    let ingress = TestIngress::open(settings());
    let mut client = RawClient::connect(ingress.addr).await;
    client.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    client.write(frame(4, 0, 0, &[])).await;
    // HPACK for the method, scheme, authority and path.
    let head = b"\x83\x86\x41\x09localhost\x44\x0d/Greeter/wait";
    for number in 0..STREAMS {
        let stream = 2 * number + 1;
        client.write([frame(1, 5, stream, head), frame(3, 0, stream, &8_u32.to_be_bytes())].concat()).await;
    }
    assert!(tokio::time::timeout(Duration::from_secs(20), client.closed()).await.unwrap());
    let reached = ingress.log.lock().unwrap().waiting.len();
    assert!(reached < 1_000, "{reached} of {STREAMS} reached the engine");
    assert_eq!(call(ingress.addr, "/Greeter/echo").await.status, 200);
}

#[tokio::test]
async fn client_at_its_body_share_does_not_block_others() {
    recorder();
    let ingress = TestIngress::open(settings());
    let large = padded(8 << 20);
    let head = format!(
        "POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        large.len()
    );
    // Use chunked bodies, because a body with a declared length waits for memory instead of being refused.
    let chunked = "POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
                   transfer-encoding: chunked\r\n\r\n7fffff\r\n";
    let before = counted(Rejection::BodyBudget);
    let mut standing = Vec::new();
    for _ in 0..8 {
        let mut client = RawClient::connect(ingress.addr).await;
        client.write(chunked).await;
        client.write(&large[1..]).await;
        standing.push(client);
    }
    while counted(Rejection::BodyBudget) == before {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut other = RawClient::connect_from([127, 0, 0, 2], ingress.addr).await;
    other.write(&head).await;
    other.write(&large).await;
    assert_eq!(other.read().await.unwrap().status, 200);
}

#[tokio::test]
async fn silent_slow_and_idle_peers_are_closed() {
    recorder();
    steady_clock::ignore_pauses();
    let ingress = TestIngress::open(IngressSettings { idle_timeout: Duration::from_millis(80), ..settings() });
    let before = counted(Rejection::HeadTime);
    let mut silent = RawClient::connect(ingress.addr).await;
    let mut half_preface = RawClient::connect(ingress.addr).await;
    half_preface.write("PRI * HT").await;
    let mut half_head = RawClient::connect(ingress.addr).await;
    half_head.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\nx-slow: ").await;
    let mut idle = RawClient::connect(ingress.addr).await;
    idle.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(idle.read().await.unwrap().status, 200);
    // A connection with a request in flight is never idle.
    let (mut busy, id) = ingress.wait().await;
    for peer in [&mut silent, &mut half_preface, &mut half_head, &mut idle] {
        assert!(tokio::time::timeout(Duration::from_secs(60), peer.closed()).await.unwrap());
    }
    assert!(counted(Rejection::HeadTime) > before);
    ingress.release(id).await;
    assert_eq!(busy.read().await.unwrap().status, 200);
}

#[tokio::test]
async fn slow_reader_outlasts_the_idle_timeout() {
    // This exceeds the socket buffers of both ends.
    const BYTES: usize = 31 << 20;
    steady_clock::ignore_pauses();
    let ingress = TestIngress::open(IngressSettings { idle_timeout: Duration::from_millis(500), ..settings() });
    let mut client = tokio::net::TcpStream::connect(ingress.addr).await.unwrap();
    let head = "POST /Greeter/repeat HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
    let request = format!("{head}\r\ncontent-length: 8\r\n\r\n{BYTES}");
    client.write_all(request.as_bytes()).await.unwrap();
    let mut taken = 0;
    let mut piece = vec![0; BYTES / 128];
    while taken < BYTES {
        // The whole response takes more than three seconds.
        tokio::time::sleep(Duration::from_millis(25)).await;
        let bytes = client.read(&mut piece).await.unwrap();
        assert!(bytes > 0, "cut off after {taken} bytes");
        taken += bytes;
    }
}

#[tokio::test]
async fn malformed_request_is_counted() {
    recorder();
    let ingress = TestIngress::open(settings());
    let before = counted(Rejection::Malformed);
    let mut client = RawClient::connect(ingress.addr).await;
    client.write("\0\0\0\0\0\0\0\0\r\n\r\n").await;
    assert_eq!(client.read().await.unwrap().status, 400);
    assert!(client.closed().await);
    while counted(Rejection::Malformed) == before {
        tokio::task::yield_now().await;
    }
}

/// Each call copies this future, and holds it while it waits.
#[tokio::test]
async fn future_of_a_call_fits_into_four_kibibytes() {
    let ingress = TestIngress::open(settings());
    let request = Request::new(http_body_util::Empty::<Bytes>::new());
    let answer = ingress.service.answer_mounted(request);
    let bytes = size_of_val(&answer);
    assert!(bytes <= 4 << 10, "{bytes} bytes: box the new step unless every call takes it");
}
