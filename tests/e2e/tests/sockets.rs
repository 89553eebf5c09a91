//! WebSockets on a program's router.

mod cleanup;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use abide::prelude::*;
use abide::{Client, Config, Log, Running, Server};
use axum::Router;
use axum::extract::{Path, State, WebSocketUpgrade, ws};
use axum::response::Response;
use axum::routing::get;
use e2e::{Http, skip, wait};
use futures_util::{SinkExt as _, StreamExt as _};
use rustls::pki_types::ServerName;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{self, Message};

use crate::nginx::{self, Nginx};

/// Larger than the listener's pipe, so that a stop usually finds a frame half sent.
const FLOOD_BYTES: usize = 100_003;

type Socket = WebSocketStream<TcpStream>;

#[object]
struct Device {
    outbox: Log<String>,
}

#[handlers]
impl Device {
    fn command(&mut self, _cx: &mut Turn, text: String) {
        self.outbox.push(text);
    }

    #[handler(private)]
    fn acknowledge(&mut self, _cx: &mut Turn, index: u64) {
        self.outbox.trim(index.saturating_add(1));
    }

    #[handler(private)]
    fn outbox(&self, _cx: &Read) -> &Log<String> {
        &self.outbox
    }
}

async fn connect(State(client): State<Client>, Path(id): Path<String>, upgrade: WebSocketUpgrade) -> Response {
    upgrade.read_buffer_size(4096).on_upgrade(async move |socket| {
        if let Err(error) = serve_device(&client, &id, socket).await {
            tracing::debug!(id, %error, "a socket has failed");
        }
    })
}

async fn serve_device(client: &Client, id: &str, mut socket: ws::WebSocket) -> Result<(), axum::BoxError> {
    let device = client.object::<Device>(id);
    let mut commands = device.outbox(0).follow().skip_trimmed();
    loop {
        tokio::select! {
            Some(entry) = commands.next() => {
                let (index, command) = entry?;
                socket.send(ws::Message::text(format!("{index} {command}"))).await?;
            }
            message = socket.recv() => match message.transpose()? {
                Some(ws::Message::Text(index)) => device.acknowledge(index.parse()?).await?,
                Some(_) => {}
                None => return Ok(()),
            },
        }
    }
}

async fn echo(mut socket: ws::WebSocket) {
    while let Some(Ok(message)) = socket.recv().await {
        if matches!(message, ws::Message::Text(_) | ws::Message::Binary(_)) {
            let _ = socket.send(message).await;
        }
    }
}

async fn flood(mut socket: ws::WebSocket) {
    while socket.send(ws::Message::binary(vec![0x88; FLOOD_BYTES])).await.is_ok() {}
}

async fn hold(_socket: ws::WebSocket) {
    std::future::pending::<()>().await;
}

async fn start(configure: impl FnOnce(&mut Config)) -> (Running, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 3];
    configure(&mut config);
    let routes = Router::new()
        .route("/", get("home"))
        .route("/devices/{id}", get(connect))
        .route("/echo", get(async |upgrade: WebSocketUpgrade| upgrade.on_upgrade(echo)))
        .route("/flood", get(async |upgrade: WebSocketUpgrade| upgrade.on_upgrade(flood)))
        .route("/hold", get(async |upgrade: WebSocketUpgrade| upgrade.on_upgrade(hold)));
    let server = Server::builder().bind::<Device>().router(|node| routes.with_state(node.client()));
    (server.config(config).start().await.unwrap(), dir)
}

/// Returns the socket, or the status of the refusal.
async fn open_from(node: &Running, path: &str, origin: Option<&str>) -> Result<Socket, u16> {
    let mut request = format!("ws://{}{path}", node.ingress()).into_client_request().unwrap();
    if let Some(origin) = origin {
        request.headers_mut().insert("origin", origin.parse().unwrap());
    }
    match tokio_tungstenite::client_async(request, TcpStream::connect(node.ingress()).await.unwrap()).await {
        Ok((socket, _)) => Ok(socket),
        Err(tungstenite::Error::Http(response)) => Err(response.status().as_u16()),
        Err(error) => panic!("{error}"),
    }
}

async fn open(node: &Running, path: &str) -> Result<Socket, u16> {
    open_from(node, path, None).await
}

async fn receive(socket: &mut Socket) -> Message {
    socket.next().await.unwrap().unwrap()
}

async fn assert_echoes(socket: &mut Socket, message: Message) {
    socket.send(message.clone()).await.unwrap();
    assert!(receive(socket).await == message);
}

fn is_going_away(message: &Message) -> bool {
    matches!(message, Message::Close(Some(frame)) if frame.code == CloseCode::Away)
}

/// Requests the page, and returns the connection, which is then idle.
async fn visit(node: &Running) -> TcpStream {
    let mut stream = TcpStream::connect(node.ingress()).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    let mut response = String::new();
    while !response.ends_with("home") {
        response.push(stream.read_u8().await.expect(&response).into());
    }
    stream
}

#[tokio::test]
async fn socket_carries_large_messages_and_the_closing_handshake() {
    let (node, _dir) = start(|_| {}).await;
    let mut socket = open(&node, "/echo").await.unwrap();
    let large: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    assert_echoes(&mut socket, Message::binary(large)).await;
    socket.close(None).await.unwrap();
    assert_eq!(receive(&mut socket).await, Message::Close(None));
    assert!(socket.next().await.is_none());
    node.stop().await;
}

#[tokio::test]
async fn socket_through_the_nginx_of_the_manual_echoes_and_closes_at_a_stop() {
    let Some(program) = nginx::installed() else { return skip("no nginx; ops/ci/install.sh installs it") };
    let (node, _dir) = start(|_| {}).await;
    let proxy = Nginx::start(program, &[Http::new(node.ingress_url())]).await;
    assert_eq!(proxy.http.get("/").expect().await.text(), "home");

    // A browser names its page, which the node compares with `Host`.
    let mut request = format!("ws://{}/echo", proxy.address).into_client_request().unwrap();
    request.headers_mut().insert("origin", proxy.http.base().parse().unwrap());
    let stream = TcpStream::connect(&proxy.address).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    assert_echoes(&mut socket, Message::binary(vec![7; FLOOD_BYTES])).await;

    node.stop().await;
    assert!(is_going_away(&receive(&mut socket).await));
}

#[tokio::test]
async fn socket_from_a_foreign_page_is_refused() {
    let (node, _dir) = start(|config| config.ingress.origins = vec!["https://app.example".into()]).await;
    for origin in ["https://other.example", "null", "http://127.0.0.1:1"] {
        assert_eq!(open_from(&node, "/echo", Some(origin)).await.err(), Some(403), "{origin}");
    }
    for origin in [&format!("http://{}", node.ingress()), "https://app.example"] {
        assert_echoes(&mut open_from(&node, "/echo", Some(origin)).await.unwrap(), "hi".into()).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn sockets_at_their_limit_leave_room_for_requests_and_are_not_evicted() {
    let (node, _dir) = start(|config| {
        config.ingress.connections_max = 16;
        config.ingress.requests_max = 4;
    })
    .await;
    // One address may have 12 connections, and 9 of them may be sockets.
    let mut sockets = Vec::new();
    for _ in 0..8 {
        sockets.push(open(&node, "/echo").await.unwrap());
    }
    let held = open(&node, "/hold").await.unwrap();
    assert_eq!(open(&node, "/echo").await.err(), Some(429));

    let mut visitors = Vec::new();
    for _ in 0..5 {
        visitors.push(visit(&node).await);
    }
    assert_eq!(visitors[0].read(&mut [0]).await.unwrap(), 0, "the sockets count as connections");
    for socket in &mut sockets {
        assert_echoes(socket, "still here".into()).await;
    }

    // The route never drops this socket, but the client's departure frees the slot.
    drop(held);
    wait::until("a socket is admitted", || async { open(&node, "/echo").await.map_err(|code| code.to_string()) }).await;
    node.stop().await;
}

#[tokio::test]
async fn silent_socket_outlives_the_idle_timeout() {
    let (node, _dir) = start(|config| config.ingress.idle_timeout = Duration::from_millis(500)).await;
    let mut socket = open(&node, "/echo").await.unwrap();
    for _ in 0..2 {
        assert_eq!(visit(&node).await.read(&mut [0]).await.unwrap(), 0);
    }
    assert_echoes(&mut socket, "still here".into()).await;
    node.stop().await;
}

#[tokio::test]
async fn socket_whose_client_stops_reading_loses_its_slot() {
    let (node, _dir) = start(|config| {
        config.ingress.connections_max = 8;
        config.ingress.idle_timeout = Duration::from_millis(500);
    })
    .await;
    let mut sockets = Vec::new();
    // One address may have five sockets.
    for path in ["/hold", "/hold", "/hold", "/hold", "/flood"] {
        sockets.push(open(&node, path).await.unwrap());
    }
    wait::until("a socket is admitted", || async { open(&node, "/echo").await.map_err(|code| code.to_string()) }).await;
    node.stop().await;
}

#[tokio::test]
async fn stop_sends_going_away_between_frames() {
    let (node, _dir) = start(|_| {}).await;
    let mut held = open(&node, "/hold").await.unwrap();
    let mut flooded = open(&node, "/flood").await.unwrap();
    let _unread = open(&node, "/flood").await.unwrap();
    receive(&mut flooded).await;
    let read_to_close = async {
        loop {
            match receive(&mut flooded).await {
                Message::Binary(bytes) => assert_eq!(bytes.len(), FLOOD_BYTES),
                other => return other,
            }
        }
    };
    let ((), last) = tokio::join!(node.stop(), read_to_close);
    assert!(is_going_away(&last), "{last:?}");
    assert!(is_going_away(&receive(&mut held).await));
}

#[tokio::test]
async fn socket_over_tls_echoes_and_closes_at_a_stop() {
    let certs = tempfile::tempdir().unwrap();
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (certs.path().join("cert.pem"), certs.path().join("key.pem"));
    std::fs::write(&cert, certified.cert.pem()).unwrap();
    std::fs::write(&key, certified.signing_key.serialize_pem()).unwrap();
    let (node, _dir) = start(|config| (config.ingress.tls_cert, config.ingress.tls_key) = (cert, key)).await;

    let mut roots = rustls::RootCertStore::empty();
    roots.add(certified.cert.der().clone()).unwrap();
    #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
    let mut tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let connection = rustls::ClientConnection::new(Arc::new(tls), ServerName::try_from("localhost").unwrap()).unwrap();
    // The node has its own threads, so this client may block.
    let stream = rustls::StreamOwned::new(connection, std::net::TcpStream::connect(node.ingress()).unwrap());
    let (mut socket, _) = tungstenite::client("wss://localhost/echo", stream).unwrap();
    let message = Message::binary(vec![7; FLOOD_BYTES]);
    socket.send(message.clone()).unwrap();
    assert!(socket.read().unwrap() == message);
    node.stop().await;
    assert!(is_going_away(&socket.read().unwrap()));
}

#[tokio::test]
async fn device_after_a_reconnect_receives_only_unacknowledged_commands() {
    let (node, _dir) = start(|_| {}).await;
    let device = node.client().object::<Device>("d");
    device.command("start".into()).await.unwrap();
    let mut socket = open(&node, "/devices/d").await.unwrap();
    assert_eq!(receive(&mut socket).await, "0 start".into());
    device.command("stop".into()).await.unwrap();
    assert_eq!(receive(&mut socket).await, "1 stop".into());
    socket.send("0".into()).await.unwrap();
    socket.close(None).await.unwrap();
    assert_eq!(receive(&mut socket).await, Message::Close(None));

    assert_eq!(receive(&mut open(&node, "/devices/d").await.unwrap()).await, "1 stop".into());
    node.stop().await;
}
