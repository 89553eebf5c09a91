//! Members that join a real node over HTTP.

use std::net::SocketAddr;
use std::sync::Arc;

use abide::Server;
use abide::client::HttpTransport;
use abide::prelude::*;
use serde_json::json;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::{Board, Cursor, LaterBoard, NOT_INVITED, await_end, await_viewers, enter};
use crate::assert_fails;
use crate::changed_names::nodes::{admin, start};

fn client_of(ingress: SocketAddr) -> Client {
    Client::new(Arc::new(HttpTransport::new(&format!("http://{ingress}")).unwrap()))
}

/// Forwards connections to a node, and can break them.
struct Proxy {
    addr: SocketAddr,
    breaks: watch::Sender<()>,
}

impl Proxy {
    async fn start(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self { addr: listener.local_addr().unwrap(), breaks: watch::Sender::new(()) };

        let breaks = proxy.breaks.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Self::forward(client, node, breaks.subscribe()));
            }
        });
        proxy
    }

    async fn forward(mut client: TcpStream, node: SocketAddr, mut breaks: watch::Receiver<()>) {
        let Ok(mut node) = TcpStream::connect(node).await else { return };
        tokio::select! {
            _ = copy_bidirectional(&mut client, &mut node) => {}
            _ = breaks.changed() => {}
        }
    }

    fn break_connections(&self) {
        self.breaks.send_replace(());
    }
}

#[tokio::test]
async fn member_over_http_keeps_its_id_through_a_broken_connection_until_it_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Board>()).await;
    let proxy = Proxy::start(node.ingress()).await;
    let board = client_of(proxy.addr).object::<Board>("7");
    let mut ada = enter(&node.client(), "ada").await;

    assert_fails(board.viewers().join(Cursor { line: 1 }).await, NOT_INVITED);
    board.invite("stranger".into()).await.unwrap();
    let mut stranger = board.viewers().join(Cursor { line: 1 }).await.unwrap();

    ada.set(&Cursor { line: 2 }).unwrap();
    stranger.set(&Cursor { line: 3 }).unwrap();
    await_viewers(&mut ada, &[("ada", 2), ("stranger", 3)]).await;
    await_viewers(&mut stranger, &[("ada", 2), ("stranger", 3)]).await;

    proxy.break_connections();
    ada.set(&Cursor { line: 4 }).unwrap();
    stranger.set(&Cursor { line: 5 }).unwrap();
    await_viewers(&mut stranger, &[("ada", 4), ("stranger", 5)]).await;
    let members = await_viewers(&mut ada, &[("ada", 4), ("stranger", 5)]).await;
    assert_eq!(members[1].id, stranger.id());

    node.client().object::<Board>("7").expel("stranger".into()).await.unwrap();
    assert_eq!(await_end(&mut stranger).await.code(), 403);
    await_viewers(&mut ada, &[("ada", 4)]).await;
    node.stop().await;
}

#[tokio::test]
async fn join_over_http_carries_its_key_and_argument_and_reports_refusals() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Board>()).await;
    let client = client_of(node.ingress());
    let key = "a/b ä?#";
    let board = client.object::<Board>(key);

    let _local = node.client().object::<Board>(key).chat("ada".into()).join(String::new()).await.unwrap();
    let mut room = board.chat("bob".into()).join("two\nlines".into()).await.unwrap();
    let mut members = room.next().await.unwrap().unwrap();
    members.sort_by(|one, other| one.info.cmp(&other.info));
    let seen: Vec<_> = members.iter().map(|member| (member.info.as_str(), member.value.as_deref())).collect();
    assert_eq!(seen, [("ada", Some("")), ("bob", Some("two\nlines"))]);

    let mut lobby = board.lobby().join(()).await.unwrap();
    assert_eq!(lobby.next().await.unwrap().unwrap()[0].value, Some(()));

    assert_eq!(board.chat("x".repeat(1_023)).join(String::new()).await.unwrap_err().code(), 413);
    assert_eq!(board.agents().join(()).await.unwrap_err().code(), 403);
    assert_eq!(client.object::<LaterBoard>(key).visits().join(()).await.unwrap_err().code(), 400);
    node.stop().await;
}

#[tokio::test]
async fn admin_api_shows_the_options_and_the_type_of_each_value() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Board>()).await;

    let viewers = admin(&node, "GET /services/Board/handlers/viewers").await.body;
    assert_eq!(viewers["metadata"], json!({ "abide.presence": "true", "abide.occupied": "record_visit" }));

    let document = admin(&node, "GET /services/Board/openapi").await.body;
    let value_of = |handler: &str| {
        let set = &document["paths"][format!("/restate/live/set#Board/{handler}")]["post"];
        set["requestBody"]["content"]["application/json"]["schema"]["properties"]["value"].clone()
    };
    assert_eq!(value_of("chat"), json!({ "type": "string" }));
    assert_eq!(value_of("lobby"), json!({ "type": "null" }));
    assert_eq!(value_of("viewers"), json!({}));
    assert_eq!(value_of("visits"), json!(null));
    node.stop().await;
}
