//! A stop lets the route of a socket finish its cleanup.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide::{Client, Config, Server};
use axum::Router;
use axum::extract::{State, WebSocketUpgrade, ws};
use axum::routing::get;
use e2e::wait;

use super::{Device, open};

#[derive(Clone)]
struct Session {
    client: Client,
    cleanup_time: Duration,
    keeps_socket: bool,
    is_billed: Arc<AtomicBool>,
}

impl Session {
    async fn serve(self, mut socket: ws::WebSocket) {
        while let Some(Ok(_)) = socket.recv().await {}
        let _socket = self.keeps_socket.then_some(socket);

        tokio::time::sleep(self.cleanup_time).await;
        let device = self.client.object::<Device>("d");
        let billed = device.command("bill".into()).await;
        self.is_billed.store(billed.is_ok(), Ordering::SeqCst);
    }
}

/// Stops a node with an open socket. A pause of the process can use up the route's time, so the caller repeats this.
async fn stop_during_session(cleanup_time: Duration, keeps_socket: bool) -> Result<(), &'static str> {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 3];
    let is_billed = Arc::new(AtomicBool::new(false));
    let billed = Arc::clone(&is_billed);
    let server = Server::builder().bind::<Device>().router(move |node| {
        let session = Session { client: node.client(), cleanup_time, keeps_socket, is_billed: billed };
        let connect = async |State(session): State<Session>, upgrade: WebSocketUpgrade| {
            upgrade.on_upgrade(move |socket| session.serve(socket))
        };
        Router::new().route("/", get(connect)).with_state(session)
    });
    let node = server.config(config).start().await.unwrap();

    let _socket = open(&node, "/").await.unwrap();
    node.stop().await;
    if is_billed.load(Ordering::SeqCst) { Ok(()) } else { Err("the session was not billed") }
}

#[tokio::test]
async fn short_cleanup_after_dropping_the_socket_calls_its_object() {
    wait::until("the cleanup runs", || stop_during_session(Duration::from_millis(300), false)).await;
}

#[tokio::test]
async fn long_cleanup_that_holds_the_socket_calls_its_object() {
    wait::until("the cleanup runs", || stop_during_session(Duration::from_millis(1_500), true)).await;
}
