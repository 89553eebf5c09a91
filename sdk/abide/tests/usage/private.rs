//! Which clients inside the process reach private handlers.

use abide::client::Request;
use abide::prelude::*;
use abide::testing::World;
use abide::{Config, Log, Registry, Server};
use abide_model::transaction;
use axum::body::Body;
use serde_json::json;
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

#[test]
fn untyped_request_for_private_handler_is_refused() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(0).await;
        let [a, b] = ["a", "b"].map(|key| client.object::<Safe>(key));
        let raw = |handler| client.call_raw("Safe", Some("a"), handler, &1);
        for name in ["deposit", "put"] {
            assert_fails(raw(name).await, NOT_PUBLIC);
            assert_fails(raw(name).send().await, NOT_PUBLIC);
        }
        assert_fails(client.call_raw("Audit", Some("a"), "run", &()).send().await, NOT_PUBLIC);
        assert_fails(client.call_raw("Safe", Some("a"), "coins", &()).watch().next().await.unwrap(), NOT_PUBLIC);

        // A typed neighbour lends no access.
        assert_fails(client.batch((b.knock(), raw("deposit"))).await.1, NOT_PUBLIC);
        for name in ["deposit", "put"] {
            assert_fails(client.batch((a.deposit(0), raw(name))).send().await.remove(1), NOT_PUBLIC);
            assert_fails(client.transaction((b.deposit(0), raw(name))).await, NOT_PUBLIC);
        }
        assert_fails(client.transaction((b.knock(), raw("deposit"))).await, NOT_PUBLIC);
        let part = |key| json!({ "service": "Safe", "key": key, "handler": "put", "input": 1 });
        let parts = [part("a"), part("b")];
        assert_fails(client.call_raw(transaction::SERVICE, None, transaction::HANDLER, &parts).await, NOT_PUBLIC);
        let untyped = client.call_raw(transaction::SERVICE, None, transaction::HANDLER, &parts);
        assert_fails(client.batch((a.deposit(0), untyped)).await.1, NOT_PUBLIC);

        // Neither does the caller of a typed client.
        let log: Request<_, abide::LogPage<u32>, abide::NoError> =
            Request::new(a.caller.clone(), "Safe", a.key.clone(), "deposits", Some(&0));
        assert_fails(log.follow().next().await.unwrap(), NOT_PUBLIC);

        assert_eq!(a.coins().await, Ok(0));
        assert_eq!(client.call_raw("Safe", Some("a"), "knock", &()).await, Ok(json!(null)));
    });
}

async fn assert_caller_is_kept_out(client: Client) {
    let ada = client.acting_as("ada", &[]).unwrap();
    let [a, b] = ["a", "b"].map(|key| ada.object::<Safe>(key));
    assert_fails(a.deposit(1).await, NOT_PUBLIC);
    assert_fails(a.deposit(1).send().await, NOT_PUBLIC);
    assert_fails(a.coins().watch().next().await.unwrap(), NOT_PUBLIC);
    assert_fails(a.deposits(0).follow().next().await.unwrap(), NOT_PUBLIC);
    assert_fails(ada.call_raw("Safe", Some("a"), "deposit", &1).await, NOT_PUBLIC);
    assert_fails(ada.object::<Tray>("a").mark().await, NOT_PUBLIC);
    assert_fails(ada.call_raw("Tray", Some("a"), "add", &1).await, NOT_PUBLIC);
    let mixed = (ada.object::<Tray>("a").add(1), ada.call_raw("Tray", Some("b"), "add", &1));
    assert_fails(ada.batch(mixed).await.1, NOT_PUBLIC);
    assert_fails(ada.batch((b.knock(), a.deposit(1))).await.1, NOT_PUBLIC);
    assert_fails(ada.transaction((b.knock(), a.deposit(1))).await, NOT_PUBLIC);
    assert_fails(client.batch(vec![a.deposit(1)]).await.remove(0), "another caller");
    assert_fails(client.transaction((b.knock(), a.deposit(1))).await, "another caller");

    assert_eq!(client.object::<Safe>("a").coins().await, Ok(0));
}

#[test]
fn caller_on_a_node_reaches_no_private_handler() {
    Trio::run(registry(), async |trio| assert_caller_is_kept_out(trio.client(2).await).await);
}

#[abide::test(bind(Safe, Tray))]
async fn caller_in_a_world_reaches_no_private_handler(world: World) {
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
    let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
    let node = Server::builder().bind::<Safe>().config(config).start().await.unwrap();
    let deposit = node.client().object::<Safe>("a").deposit(1).idempotency_key("one");
    let id = deposit.invocation_id().unwrap();
    assert_eq!(deposit.await, Ok(1));
    assert_fails(node.client().call_raw("Safe", Some("a"), "deposit", &1).await, NOT_PUBLIC);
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
