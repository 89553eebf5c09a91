//! Which clients inside the process reach private handlers.

use abide::prelude::*;
use abide::testing::World;
use abide::{Config, Log, Registry, RouterContext, Running, Server};
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::Uri;
use axum::routing::get;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tower::ServiceExt as _;

use crate::assert_fails;
use crate::rolling::Trio;

const NOT_PUBLIC: &str = "is not public";

#[object]
struct Safe {
    coins: u32,
    deposits: Log<u32>,
}

#[handlers]
impl Safe {
    #[handler(private, was = "put")]
    fn deposit(&mut self, _cx: &mut Turn, coins: u32) -> u32 {
        self.coins += coins;
        self.deposits.push(coins);
        self.coins
    }

    #[handler(private)]
    fn coins(&self, _cx: &Read) -> u32 {
        self.coins
    }

    #[handler(private)]
    fn deposits(&self, _cx: &Read) -> &Log<u32> {
        &self.deposits
    }

    fn knock(&mut self, _cx: &mut Turn) {}
}

#[workflow(private)]
struct Audit {
    code: u32,
}

#[handlers]
impl Audit {
    async fn run(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        self.code = cx.signal("code").await?;
        Ok(self.code)
    }
}

#[object(private)]
struct Tray {
    items: Log<u32>,
}

#[handlers]
impl Tray {
    fn add(&mut self, _cx: &mut Turn, item: u32) {
        self.items.push(item);
    }

    fn items(&self, _cx: &Read) -> &Log<u32> {
        &self.items
    }

    #[handler(private)]
    fn mark(&mut self, _cx: &mut Turn) {}
}

fn registry() -> Registry {
    Registry::builder().bind::<Safe>().bind::<Audit>().bind::<Tray>().build()
}

#[test]
fn typed_request_of_trusted_client_reaches_private_handler() {
    Trio::run(registry(), async |trio| {
        // This node forwards each request to the leader.
        let client = trio.client(2).await;
        let [a, b] = ["a", "b"].map(|key| client.object::<Safe>(key));
        assert_eq!(a.deposit(1).await, Ok(1));
        let sent = a.deposit(2).idempotency_key("two").send().await.unwrap();
        assert_eq!(client.invocation(sent.id).attach::<u32>().await.unwrap(), 3);
        assert_eq!(a.coins().watch().next().await, Some(Ok(3)));
        assert_eq!(a.deposits(1).follow().next().await, Some(Ok((1, 2))));
        assert_eq!(client.batch((a.deposit(1), b.knock())).await, (Ok(4), Ok(())));
        assert!(client.batch(vec![a.deposit(0)]).send().await[0].is_ok());
        assert_eq!(client.transaction((a.deposit(1), b.deposit(1))).await.unwrap(), (5, 1));
    });
}

/// Released programs have no other way to call a private handler from `main` or a route.
#[test]
fn untyped_request_outside_of_a_route_reaches_private_handler() {
    Trio::run(registry(), async |trio| {
        let trusted = trio.client(2).await;
        let ada = trusted.acting_as("ada", &[]).unwrap();
        assert_eq!(trusted.call_raw("Safe", Some("a"), "deposit", &1).await, Ok(json!(1)));
        assert_eq!(ada.call_raw("Safe", Some("a"), "put", &1).await, Ok(json!(2)));
    });
}

fn routes(node: &RouterContext) -> Router {
    async fn call(client: Client, service: &str, handler: &str) -> String {
        format!("{:?}", client.call_raw(service, Some("a"), handler, &1).await)
    }
    let by_name = async |State(client), Path(name): Path<String>| call(client, "Safe", &name).await;
    let by_type = async |State(client), Path(name): Path<String>| call(client, &name, "add").await;
    let by_query = async |State(client), uri: Uri| call(client, "Safe", &uri.query().unwrap()["do=".len()..]).await;
    let by_rest = async |State(client), Path(rest): Path<String>| {
        let (service, handler) = rest.split_once('/').unwrap();
        call(client, service, handler).await
    };
    let as_caller = async |State(client): State<Client>, Path(name): Path<String>| {
        call(client.acting_as("ada", &[]).unwrap(), "Safe", &name).await
    };
    // A typed neighbour lends no access.
    let in_batch = async |State(client): State<Client>, Path(name): Path<String>| {
        let items = (client.object::<Safe>("a").deposit(0), client.call_raw("Safe", Some("a"), &name, &1));
        format!("{:?}", client.batch(items).await.1)
    };
    let in_transaction = async |State(client): State<Client>, Path(name): Path<String>| {
        let parts = (client.object::<Safe>("b").deposit(0), client.call_raw("Safe", Some("a"), &name, &1));
        format!("{:?}", client.transaction(parts).await)
    };
    let typed = async |State(client): State<Client>| format!("{:?}", client.object::<Safe>("a").deposit(1).await);
    Router::new()
        .route("/name/{name}", get(by_name))
        .route("/type/{name}", get(by_type))
        .route("/query", get(by_query))
        .route("/rest/{*rest}", get(by_rest))
        .route("/caller/{name}", get(as_caller))
        .route("/batch/{name}", get(in_batch))
        .route("/transaction/{name}", get(in_transaction))
        .nest("/nested", Router::new().route("/{name}", get(by_name)))
        .route("/fixed/deposit", get(async |State(client)| call(client, "Safe", "deposit").await))
        .route("/typed/{key}", get(typed))
        .with_state(node.client())
}

async fn start(dir: &TempDir) -> Running {
    let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
    Server::builder().bind::<Safe>().bind::<Tray>().router(routes).config(config).start().await.unwrap()
}

async fn fetch(node: &Running, path: &str) -> String {
    let mut stream = TcpStream::connect(node.ingress()).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn private_handler_named_by_a_url_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    for path in [
        "/name/deposit",
        "/name/put",
        "/name/%64eposit",
        "/type/Tray",
        "/query?do=deposit",
        "/rest/Safe/deposit",
        "/caller/deposit",
        "/batch/deposit",
        "/transaction/deposit",
        "/nested/deposit",
    ] {
        let response = fetch(&node, path).await;
        assert!(response.contains(NOT_PUBLIC), "{path}: {response}");
    }
    assert_eq!(node.client().object::<Safe>("a").coins().await, Ok(0));

    // The program itself names the handler here, although the URL has the same word.
    assert!(fetch(&node, "/fixed/deposit").await.ends_with("Ok(Number(1))"));
    assert!(fetch(&node, "/typed/deposit").await.ends_with("Ok(2)"));
    node.stop().await;
}

async fn assert_caller_is_kept_out(client: Client) {
    let ada = client.acting_as("ada", &[]).unwrap();
    let [a, b] = ["a", "b"].map(|key| ada.object::<Safe>(key));
    assert_fails(a.deposit(1).await, NOT_PUBLIC);
    assert_fails(a.deposit(1).send().await, NOT_PUBLIC);
    assert_fails(a.coins().watch().next().await.unwrap(), NOT_PUBLIC);
    assert_fails(a.deposits(0).follow().next().await.unwrap(), NOT_PUBLIC);
    assert_fails(ada.object::<Tray>("a").mark().await, NOT_PUBLIC);
    assert_fails(ada.batch((b.knock(), a.deposit(1))).await.1, NOT_PUBLIC);
    assert_fails(ada.transaction((b.knock(), a.deposit(1))).await, NOT_PUBLIC);
    assert_fails(client.batch(vec![a.deposit(1)]).await.remove(0), "another caller");
    assert_fails(client.transaction((b.knock(), a.deposit(1))).await, "another caller");

    assert_eq!(client.object::<Safe>("a").coins().await, Ok(0));
}

#[test]
fn typed_request_of_a_caller_on_a_node_reaches_no_private_handler() {
    Trio::run(registry(), async |trio| assert_caller_is_kept_out(trio.client(2).await).await);
}

#[abide::test(bind(Safe, Tray))]
async fn typed_request_of_a_caller_in_a_world_reaches_no_private_handler(world: World) {
    assert_caller_is_kept_out(world.client()).await;
}

/// All of these requests but `follow` worked in 0.1.15.
async fn assert_private_types_are_reached(client: Client) {
    let [a, b] = ["a", "b"].map(|key| client.object::<Tray>(key));
    assert_eq!(a.add(1).await, Ok(()));
    let sent = a.add(2).idempotency_key("two").send().await.unwrap();
    client.invocation(sent.id).attach::<()>().await.unwrap();
    assert_eq!(a.items(0).watch().next().await.unwrap().unwrap().entries, [1, 2]);
    assert_eq!(a.items(1).follow().next().await, Some(Ok((1, 2))));
    client.transaction((a.add(3), b.add(3))).await.unwrap();

    let knock = || client.call_raw("Safe", Some("a"), "knock", &());
    assert_eq!(client.batch((a.add(4), knock())).await, (Ok(()), Ok(json!(null))));
    client.transaction((a.add(5), knock())).await.unwrap();

    client.workflow::<Audit>("a").run().send().await.unwrap();
    let audit = client.workflow_handle::<Audit>("a");
    audit.signal("code", &2).await.unwrap();
    assert_eq!(audit.attach::<u32>().await.unwrap(), 2);
}

#[test]
fn typed_request_of_a_caller_on_a_node_reaches_private_type() {
    Trio::run(registry(), async |trio| {
        assert_private_types_are_reached(trio.client(2).await.acting_as("ada", &[]).unwrap()).await;
    });
}

#[test]
fn typed_request_of_trusted_client_reaches_private_type() {
    Trio::run(registry(), async |trio| assert_private_types_are_reached(trio.client(2).await).await);
}

#[abide::test(bind(Safe, Audit, Tray))]
async fn typed_request_of_a_caller_in_a_world_reaches_private_type(world: World) {
    assert_private_types_are_reached(world.client_as("ada", &[])).await;
}

#[tokio::test]
async fn mounted_ingress_hides_what_the_trusted_client_called() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let deposit = node.client().object::<Safe>("a").deposit(1).idempotency_key("one");
    let id = deposit.invocation_id().unwrap();
    assert_eq!(deposit.await, Ok(1));
    for (method, path, body, status) in [
        ("POST", "/Safe/a/deposit".to_owned(), "1", 400),
        ("GET", format!("/restate/invocation/{id}/attach"), "", 404),
        ("GET", "/restate/invocation/Safe/a/deposit/one/output".to_owned(), "", 404),
    ] {
        let request = axum::extract::Request::builder().method(method).uri(&path).header("host", "localhost");
        let request = request.header("content-type", "application/json").header("idempotency-key", "one");
        let response = node.service().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        assert_eq!(response.status().as_u16(), status, "{path}");
    }
    node.stop().await;
}
