//! Exceeds each limit over a real connection. The ingress must refuse with the right code, count the refusal and keep serving.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{Client, Reply, call, get, post, request};
use super::*;
use abide_engine::metrics::{Rejection, recorder};

/// The number of refusals for `reason` so far, by all doors of this process.
fn counted(reason: Rejection) -> u64 {
    let prefix = format!("abide_door_rejections_total{{door=\"ingress\",reason=\"{}\"}} ", reason.label());
    let page = recorder().render();
    page.lines().find_map(|line| line.strip_prefix(&prefix)).map_or(0, |count| count.parse().unwrap())
}

/// Opens a door, lets `ask` go beyond a limit, and checks what every refusal has in common.
async fn refused<F: Future<Output = Reply>>(
    settings: Settings,
    reason: Rejection,
    status: u16,
    code: &str,
    ask: impl FnOnce(SocketAddr) -> F,
) {
    recorder();
    let door = Door::open(settings);
    let before = counted(reason);
    let reply = ask(door.addr).await;
    assert_eq!((reply.status, reply.json()["abide_code"].as_str()), (status, Some(code)), "{reason:?}: {reply:?}");
    assert_eq!(reply.header("x-restate-error-source"), Some("ingress"));
    assert!(counted(reason) > before, "{reason:?} is not counted");
    assert!(door.engine.asked(|asked| asked.requests.is_empty()), "{reason:?} reached the engine");
    assert_eq!(call(door.addr, "/Greeter/echo").await.status, 200, "{reason:?} closed the door");
}

/// Opens `count` connections, each with a request in flight.
async fn occupy(door: &Door, count: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..count {
        let mut client = Client::connect(door.addr).await;
        client.write("POST /Greeter/wait HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
        clients.push(client);
    }
    while door.engine.asked(|asked| asked.waiting.len()) < count {
        tokio::task::yield_now().await;
    }
    clients
}

#[tokio::test]
async fn url() {
    let path = |len: usize| format!("/Greeter/echo?{}", "x".repeat(len - "/Greeter/echo?".len()));
    refused(settings(), Rejection::Url, 414, "AB0413", |addr| async move { call(addr, &path(16_385)).await }).await;
    let door = Door::open(settings());
    assert_eq!(call(door.addr, &path(16_384)).await.status, 200);
}

#[tokio::test]
async fn number_of_headers() {
    let headers = |count: usize| (0..count).map(|n| format!("x-{n}")).collect::<Vec<_>>();
    let ask = |addr, names: Vec<String>| async move {
        let headers: Vec<_> = names.iter().map(|name| (name.as_str(), "1")).collect();
        request(addr, "POST /Greeter/echo", &headers, "").await
    };
    // The client adds host and content-length.
    refused(settings(), Rejection::Headers, 431, "AB0413", |addr| ask(addr, headers(95))).await;
    let door = Door::open(settings());
    assert_eq!(ask(door.addr, headers(94)).await.status, 200);
    // Far beyond it, the parser itself refuses.
    assert_eq!(ask(door.addr, headers(500)).await.status, 431);
}

#[tokio::test]
async fn bytes_of_headers() {
    refused(settings(), Rejection::Headers, 431, "AB0413", |addr| async move {
        request(addr, "POST /Greeter/echo", &[("x-long", &"x".repeat(32 << 10))], "").await
    })
    .await;
}

#[tokio::test]
async fn announced_body() {
    let settings = Settings { body_bytes_max: 1000, ..settings() };
    refused(settings.clone(), Rejection::Body, 413, "AB0413", |addr| async move {
        let mut client = Client::connect(addr).await;
        // Refused by the length alone: the body is never sent.
        client
            .write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 1001\r\n\r\n")
            .await;
        client.read().await.unwrap()
    })
    .await;
    let door = Door::open(settings);
    let body = "1".repeat(1000);
    assert_eq!(post(door.addr, "/Greeter/echo", &body).await.body, body);
}

#[tokio::test]
async fn chunked_body() {
    let settings = Settings { body_bytes_max: 1000, ..settings() };
    refused(settings, Rejection::Body, 413, "AB0413", |addr| async move {
        let mut client = Client::connect(addr).await;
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
async fn the_largest_body_is_served() {
    let door = Door::open(settings());
    let body = "1".repeat(32 << 20);
    assert_eq!(post(door.addr, "/Greeter/echo", &body).await.body.len(), 32 << 20);
    assert_eq!(post(door.addr, "/Greeter/echo", &"1".repeat((32 << 20) + 1)).await.status, 413);
}

#[tokio::test]
async fn slow_body() {
    let pace = Pace { piece: Duration::from_millis(50), ..Pace::default() };
    let settings = Settings { pace, ..settings() };
    refused(settings, Rejection::BodyTime, 408, "AB0408", |addr| async move {
        let mut client = Client::connect(addr).await;
        client
            .write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n1")
            .await;
        client.read().await.unwrap()
    })
    .await;
}

#[tokio::test]
async fn key() {
    let path = |len: usize| format!("/Counter/{}/add", "k".repeat(len));
    refused(settings(), Rejection::Key, 400, "AB0413", |addr| async move { post(addr, &path(4097), "1").await }).await;
    let door = Door::open(settings());
    assert_eq!(post(door.addr, &path(4096), "1").await.status, 200);
    // Bytes once decoded are what counts.
    let encoded = format!("/Counter/{}/add", "%C3%A9".repeat(2049));
    assert_eq!(post(door.addr, &encoded, "1").await.status, 400);
}

#[tokio::test]
async fn idempotency_key() {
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
async fn connections() {
    recorder();
    let door = Door::open(Settings { connections: limit(2), ..settings() });
    let before = counted(Rejection::Connections);
    let mut open = occupy(&door, 2).await;
    let refused = call(door.addr, "/Greeter/echo").await;
    assert_eq!((refused.status, refused.header("retry-after")), (429, Some("1")));
    assert_eq!(refused.json()["abide_code"], "AB0429");
    assert!(counted(Rejection::Connections) > before);
    door.engine.asked(|asked| asked.waiting.clear());
    open.clear();
    // The place is free as soon as the door has noticed.
    while call(door.addr, "/Greeter/echo").await.status != 200 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// One machine could open every connection that the node takes.
#[tokio::test]
async fn connections_of_one_client() {
    recorder();
    let door = Door::open(Settings { connections: limit(40), ..settings() });
    let _open = occupy(&door, 30).await;
    let refused = call(door.addr, "/Greeter/echo").await;
    assert_eq!(refused.status, 429);
    assert!(refused.json()["message"].as_str().unwrap().contains("from your address"), "{refused:?}");
    let mut other = Client::connect_from([127, 0, 0, 2], door.addr).await;
    other.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(other.read().await.unwrap().status, 200);
}

/// Each connection carries 256 requests that may wait for ever, so the bound of connections bounds no memory.
#[tokio::test]
async fn requests_of_one_client() {
    recorder();
    let door = Door::open(Settings { requests_max: 8, ..settings() });
    let before = counted(Rejection::Requests);
    let mut waiting = occupy(&door, 6).await;
    let refused = call(door.addr, "/Greeter/echo").await;
    assert_eq!((refused.status, &refused.json()["abide_code"]), (429, &"AB0429".into()), "{refused:?}");
    assert!(counted(Rejection::Requests) > before);
    let mut other = Client::connect_from([127, 0, 0, 2], door.addr).await;
    other.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(other.read().await.unwrap().status, 200);
    // Clients that disconnect free their slots.
    waiting.clear();
    while call(door.addr, "/Greeter/echo").await.status != 200 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), content].concat()
}

/// Requests that are taken back as soon as they are made cost a client nothing.
#[tokio::test]
async fn requests_that_are_taken_back() {
    const STREAMS: u32 = 10_000;
    let door = Door::open(settings());
    let mut client = Client::connect(door.addr).await;
    client.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    client.write(frame(4, 0, 0, &[])).await;
    // POST, http, and two names with their values.
    let head = b"\x83\x86\x41\x09localhost\x44\x0d/Greeter/wait";
    for number in 0..STREAMS {
        let stream = 2 * number + 1;
        client.write([frame(1, 5, stream, head), frame(3, 0, stream, &8_u32.to_be_bytes())].concat()).await;
    }
    assert!(tokio::time::timeout(Duration::from_secs(20), client.closed()).await.unwrap());
    let reached = door.engine.asked(|asked| asked.requests.len());
    assert!(reached < 1_000, "{reached} of {STREAMS} reached the engine");
    assert_eq!(call(door.addr, "/Greeter/echo").await.status, 200);
}

/// Eight bodies that stood still closed the door to all that do not fit into one piece.
#[tokio::test]
async fn bodies_of_one_client() {
    recorder();
    let door = Door::open(settings());
    let large = "1".repeat(8 << 20);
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
        let mut client = Client::connect(door.addr).await;
        client.write(chunked).await;
        client.write(&large[1..]).await;
        standing.push(client);
    }
    while counted(Rejection::BodyBudget) == before {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut other = Client::connect_from([127, 0, 0, 2], door.addr).await;
    other.write(&head).await;
    other.write(&large).await;
    assert_eq!(other.read().await.unwrap().status, 200);
}

#[tokio::test]
async fn silent_slow_and_idle_peers_are_closed() {
    recorder();
    let door = Door::open(Settings { idle_timeout: Duration::from_millis(80), ..settings() });
    let before = counted(Rejection::HeadTime);
    let mut silent = Client::connect(door.addr).await;
    let mut half_preface = Client::connect(door.addr).await;
    half_preface.write("PRI * HT").await;
    let mut half_head = Client::connect(door.addr).await;
    half_head.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\nx-slow: ").await;
    let mut idle = Client::connect(door.addr).await;
    idle.write("POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(idle.read().await.unwrap().status, 200);
    // A request in flight is not idleness, however long it takes.
    let mut busy = Client::connect(door.addr).await;
    busy.write("POST /Greeter/wait HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    for peer in [&mut silent, &mut half_preface, &mut half_head, &mut idle] {
        assert!(tokio::time::timeout(Duration::from_secs(5), peer.closed()).await.unwrap());
    }
    assert!(counted(Rejection::HeadTime) > before);
    let (id, responder) = door.engine.asked(|asked| asked.waiting.pop()).unwrap();
    responder.send(Ok(completed(id, Outcome::success("1".into())))).unwrap();
    assert_eq!(busy.read().await.unwrap().status, 200);
}

/// An answer that took longer than the idle time was cut off.
#[tokio::test]
async fn an_answer_lasts_as_long_as_its_client_gets_on() {
    // More than the operating system keeps for both ends.
    const BYTES: usize = 32 << 20;
    let door = Door::open(Settings { idle_timeout: Duration::from_millis(500), ..settings() });
    let result = completed(some_id(), Outcome::success(vec![b'7'; BYTES].into()));
    door.engine.asked(|asked| asked.results.insert(some_id(), Some(result)));
    let mut client = tokio::net::TcpStream::connect(door.addr).await.unwrap();
    let request = format!("GET /restate/invocation/{}/attach HTTP/1.1\r\nhost: localhost\r\n\r\n", some_id());
    client.write_all(request.as_bytes()).await.unwrap();
    let (mut taken, mut piece) = (0, vec![0; BYTES / 128]);
    while taken < BYTES {
        // It takes more than three seconds.
        tokio::time::sleep(Duration::from_millis(25)).await;
        let bytes = client.read(&mut piece).await.unwrap();
        assert!(bytes > 0, "cut off after {taken} bytes");
        taken += bytes;
    }
}

#[tokio::test]
async fn what_is_not_http_is_counted() {
    recorder();
    let door = Door::open(settings());
    let before = counted(Rejection::Malformed);
    let mut client = Client::connect(door.addr).await;
    client.write("\0\0\0\0\0\0\0\0\r\n\r\n").await;
    assert_eq!(client.read().await.unwrap().status, 400);
    assert!(client.closed().await);
    while counted(Rejection::Malformed) == before {
        tokio::task::yield_now().await;
    }
}
