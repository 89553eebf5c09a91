//! Which clients inside the process reach private handlers.

use abide::prelude::*;
use abide::testing::World;
use abide::{Config, Log, Registry, Running, Server};
use axum::body::Body;
use serde_json::json;
use tempfile::TempDir;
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

#[workflow(require = "billing")]
struct Refund {}

#[handlers]
impl Refund {
    async fn run(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        cx.signal("code").await
    }

    #[handler(private)]
    async fn confirm(&self, cx: &mut Flow) -> Result<u32, Terminal> {
        let (id, code) = cx.awakeable();
        cx.promise::<String>("id").resolve(&id.to_string()).await?;
        code.await
    }

    async fn awakeable_id(&self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.promise("id").await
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

async fn assert_raw_names_are_kept_out(client: Client) {
    let raw = |service, handler| client.call_raw(service, Some("a"), handler, &1);
    for (service, handler) in [("Safe", "deposit"), ("Safe", "put"), ("Tray", "add")] {
        assert_fails(raw(service, handler).await, NOT_PUBLIC);
        assert_fails(raw(service, handler).send().await, NOT_PUBLIC);
    }
    let parts = json!([{ "service": "Safe", "key": "a", "handler": "deposit", "input": 1 },
                       { "service": "Safe", "key": "b", "handler": "knock" }]);
    assert_fails(client.call_raw("abide.transaction", None, "run", &parts).await, NOT_PUBLIC);

    // Neither a typed neighbour nor the client of a batch lends its access.
    let typed = || client.object::<Safe>("b").deposit(0);
    assert_fails(client.batch((typed(), raw("Safe", "deposit"))).await.1, NOT_PUBLIC);
    assert_fails(client.transaction((typed(), raw("Safe", "deposit"))).await, NOT_PUBLIC);
    let allowed = client.allow_private();
    assert_fails(allowed.batch(vec![raw("Safe", "deposit")]).await.remove(0), "another caller");

    assert_eq!(allowed.call_raw("Safe", Some("a"), "deposit", &1).await, Ok(json!(1)));
    let ada = allowed.acting_as("ada", &[]).unwrap();
    assert_fails(ada.call_raw("Safe", Some("a"), "deposit", &1).await, NOT_PUBLIC);
}

#[test]
fn untyped_request_on_a_node_reaches_private_handler_only_if_allowed() {
    Trio::run(registry(), async |trio| assert_raw_names_are_kept_out(trio.client(2).await).await);
}

#[abide::test(bind(Safe, Tray))]
async fn untyped_request_in_a_world_reaches_private_handler_only_if_allowed(world: World) {
    assert_raw_names_are_kept_out(world.client()).await;
}

async fn start(dir: &TempDir) -> Running {
    let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
    Server::builder().bind::<Safe>().bind::<Tray>().config(config).start().await.unwrap()
}

async fn assert_caller_is_kept_out(client: Client) {
    let ada = client.acting_as("ada", &[]).unwrap();
    let [a, b] = ["a", "b"].map(|key| ada.object::<Safe>(key));
    assert_fails(a.deposit(1).await, NOT_PUBLIC);
    assert_fails(a.deposit(1).send().await, NOT_PUBLIC);
    assert_fails(a.coins().watch().next().await.unwrap(), NOT_PUBLIC);
    assert_fails(a.deposits(0).follow().next().await.unwrap(), NOT_PUBLIC);
    assert_fails(ada.object::<Tray>("a").add(1).await, NOT_PUBLIC);
    assert_fails(ada.call_raw("Safe", Some("a"), "deposit", &1).await, NOT_PUBLIC);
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
fn allowed_caller_on_a_node_reaches_private_type() {
    Trio::run(registry(), async |trio| {
        assert_private_types_are_reached(trio.client(2).await.acting_as("ada", &[]).unwrap().allow_private()).await;
    });
}

#[test]
fn typed_request_of_trusted_client_reaches_private_type() {
    Trio::run(registry(), async |trio| assert_private_types_are_reached(trio.client(2).await).await);
}

#[abide::test(bind(Safe, Audit, Tray))]
async fn allowed_caller_in_a_world_reaches_private_type(world: World) {
    assert_private_types_are_reached(world.client_as("ada", &[]).allow_private()).await;
}

/// Returns the status of each request that names an invocation by its id.
async fn statuses_by_id(client: &Client, id: InvocationId) -> [u16; 5] {
    let invocation = client.invocation(id);
    [
        invocation.output::<u32>().await.map_or_else(|error| error.code(), |_| 200),
        invocation.signal("code", &1).await.map_or_else(|error| error.code(), |()| 200),
        invocation.attach::<u32>().await.map_or_else(|error| error.code(), |_| 200),
        invocation.cancel().await.map_or_else(|error| error.code(), |()| 200),
        invocation.kill().await.map_or_else(|error| error.code(), |()| 200),
    ]
}

#[abide::test(bind(Safe, Audit, Refund))]
async fn request_of_a_caller_by_id_obeys_private_and_require(world: World) {
    let trusted = world.client();
    let ada = world.client_as("ada", &[]);

    let audit = trusted.workflow::<Audit>("a").run().send().await.unwrap().id;
    assert_eq!(statuses_by_id(&ada, audit).await, [404; 5]);
    assert_eq!(trusted.invocation(audit).output::<u32>().await, Ok(None));

    let [a, b] = ["a", "b"].map(|key| trusted.object::<Safe>(key));
    for sent in [trusted.transaction((a.knock(), b.deposit(1))), trusted.transaction((b.knock(), a.deposit(1)))] {
        assert_eq!(statuses_by_id(&ada, sent.send().await.unwrap().id).await, [404; 5]);
    }

    let refund = trusted.workflow::<Refund>("a").run().send().await.unwrap().id;
    assert_eq!(statuses_by_id(&ada, refund).await, [403; 5]);
    assert_eq!(statuses_by_id(&world.client_as("cy", &["read", "billing"]), refund).await, [403; 5]);
    assert_eq!(statuses_by_id(&ada.allow_private(), refund).await, [403; 5]);
    assert_eq!(trusted.invocation(refund).output::<u32>().await, Ok(None));
    assert_eq!(statuses_by_id(&world.client_as("cy", &["billing"]), refund).await, [200; 5]);
}

#[abide::test(bind(Refund))]
async fn caller_with_the_id_of_a_native_awakeable_completes_it(world: World) {
    let refund = world.client().workflow::<Refund>("a");
    let sent = refund.confirm().send().await.unwrap();
    let id = world.client().workflow::<Refund>("a").awakeable_id().await.unwrap();
    world.client_as("ada", &[]).awakeable(id.parse().unwrap()).resolve(&7).await.unwrap();
    assert_eq!(world.client().invocation(sent.id).attach::<u32>().await, Ok(7));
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
