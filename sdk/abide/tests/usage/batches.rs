//! Batches of the typed client: in a world, on three simulated nodes, and over HTTP.

use std::future::poll_fn;
use std::pin::pin;

use abide::Registry;
use abide::prelude::*;
use abide::testing::{OperatorOrder, Side, World, deploy_at_every_commit};

use crate::combined::{RESUME, order};
use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

#[object(authorize = Self::allows)]
struct Tape {
    marks: Vec<usize>,
}

#[handlers]
impl Tape {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller() != Some("eve")
    }

    fn mark(&mut self, _cx: &mut Turn, mark: usize) -> usize {
        self.marks.push(mark);
        self.marks.len()
    }

    async fn mark_in_flow(&mut self, _cx: &mut Flow, mark: usize) -> usize {
        self.marks.push(mark);
        self.marks.len()
    }

    fn marks(&self, _cx: &Read) -> Vec<usize> {
        self.marks.clone()
    }

    fn tear(&mut self, cx: &mut Turn) -> Result<(), Terminal> {
        Err(Terminal::new(
            503,
            format!("torn by {}", cx.headers().iter().find(|header| header.key == "x-tag").unwrap().value),
        ))
    }

    #[handler(key_rate = "1/m")]
    fn rewind(&mut self, _cx: &mut Turn) {}

    async fn hold(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.signal("go").await
    }
}

/// A later build, which renames `mark` and removes most other handlers.
#[object(name = "Tape")]
struct NewTape {
    marks: Vec<usize>,
}

#[handlers]
impl NewTape {
    #[handler(was = "mark")]
    fn punch(&mut self, _cx: &mut Turn, mark: usize) -> usize {
        self.marks.push(mark);
        self.marks.len()
    }

    async fn mark_in_flow(&mut self, _cx: &mut Flow, mark: usize) -> usize {
        self.marks.push(mark);
        self.marks.len()
    }
}

#[workflow]
struct Ballot {}

#[handlers]
impl Ballot {
    async fn run(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        cx.promise::<u32>("vote").await
    }

    async fn vote(&self, cx: &mut Flow, vote: u32) -> Result<(), Terminal> {
        cx.promise::<u32>("vote").resolve(&vote).await
    }
}

/// Calls and then sends turns and flows for two keys, and asserts that each one ran once and in order.
async fn assert_ordered(client: &Client) {
    let items = |marks: [usize; 4]| {
        let item = |key: &str, mark: usize| match mark % 3 {
            1 => client.object::<Tape>(key).mark_in_flow(mark),
            _ => client.object::<Tape>(key).mark(mark),
        };
        marks.into_iter().flat_map(|mark| [item("a", mark), item("b", mark)]).collect::<Vec<_>>()
    };
    assert_eq!(client.batch(items([1, 2, 3, 4])).await, [1, 1, 2, 2, 3, 3, 4, 4].map(Ok));
    for sent in client.batch(items([5, 6, 7, 8])).send().await {
        sent.unwrap();
    }
    for key in ["a", "b"] {
        let tape = client.object::<Tape>(key);
        assert_eq!(client.batch((tape.mark(9), tape.marks())).await, (Ok(9), Ok((1..=9).collect())));
    }
}

async fn assert_own_errors(client: &Client) {
    let tape = client.object::<Tape>("errors");
    let items = (tape.tear(), tape.mark(0).header("x", "y"), tape.rewind(), tape.rewind(), tape.mark(1));
    let (torn, with_header, first, limited, held) = client.batch(items).header("X-Tag", "ada").await;
    assert_fails(torn, "torn by ada");
    assert_fails(with_header, "set it on the batch");
    assert_eq!(first, Ok(()));
    assert!(matches!(limited, Err(CallError::Overloaded { retry_after: Some(_), .. })), "{limited:?}");
    assert_fails(held, "an earlier item");
    let too_many: Vec<_> = (0..1_001).map(|mark| tape.mark(mark)).collect();
    assert_fails(client.batch(too_many).await.remove(0), "up to 1000 items");
    assert_eq!(tape.marks().await, Ok(vec![]));
}

#[abide::test(bind(Tape))]
async fn each_item_has_its_own_error_and_caller(world: World) {
    assert_own_errors(&world.client()).await;
    let eve = world.client_as("eve", &[]);
    let tape = eve.object::<Tape>("a");
    let (turn, flow, foreign) =
        eve.batch((tape.mark(1), tape.mark_in_flow(1), world.client().object::<Tape>("a").mark(1))).await;
    assert_fails(turn, "does not authorize");
    assert_fails(flow, "does not authorize");
    assert_fails(foreign, "another caller");
    assert_fails(eve.batch(vec![tape.mark(1)]).send().await.remove(0), "does not authorize");
}

#[test]
fn crash_at_each_commit_keeps_the_order_and_a_run_gets_its_later_vote() {
    let run = |crash: Option<(u64, Side)>| {
        World::builder().bind::<Tape>().bind::<Ballot>().run(async |world| {
            if let Some((commit, side)) = crash {
                world.faults().crash_at_commit(commit, side);
            }
            let client = world.client_as("ada", &[]);
            let ballot = client.workflow::<Ballot>("b");
            assert_eq!(client.batch((ballot.run(), ballot.vote(7))).await, (Ok(7), Ok(())));
            assert_ordered(&client).await;
            world.commits()
        })
    };
    for commit in 1..run(None) {
        run(Some((commit, Side::Before)));
        run(Some((commit, Side::After)));
    }
}

#[test]
fn deploy_and_rollback_at_each_commit_run_each_item_once_and_in_order() {
    deploy_at_every_commit(
        || World::builder().bind::<Tape>(),
        || World::builder().bind::<NewTape>(),
        async |world| {
            let client = world.client();
            let tape = client.object::<Tape>("a");
            assert_eq!(client.batch(vec![tape.mark(1), tape.mark_in_flow(2), tape.mark(3)]).await, [1, 2, 3].map(Ok));
            assert_eq!(world.state::<Tape>("a").marks, [1, 2, 3]);
        },
    );
}

#[abide::test(bind(Tape))]
async fn repeated_batch_after_a_deploy_or_an_erasure_runs_no_item_twice(world: World) {
    let client = world.client();
    let old = client.object::<Tape>("a");
    assert_eq!(client.batch(vec![old.mark(1).idempotency_key("one")]).await, [Ok(1)]);
    world.deploy(World::builder().bind::<NewTape>()).await;
    let new = client.object::<NewTape>("a");
    let (repeated, removed, next) =
        client.batch((new.punch(1).idempotency_key("one"), old.rewind(), old.mark(2))).await;
    assert_eq!((repeated, next), (Ok(1), Ok(2)));
    assert_fails(removed, "rewind");
    world.erase::<NewTape>("a").await.unwrap();
    let (erased, next) = client.batch((new.punch(1).idempotency_key("one"), new.punch(3))).await;
    assert_fails(erased, "erased");
    assert_eq!(next, Ok(1));
}

#[test]
fn forwarded_items_keep_their_order_through_a_failover() {
    Trio::run(Registry::builder().bind::<Tape>().build(), async |trio| {
        let client = trio.client(2).await.acting_as("ada", &[]).unwrap();
        let failover = async {
            while client.object::<Tape>("a").marks().await.unwrap().is_empty() {}
            trio.cluster().replace_disks(0, false);
        };
        tokio::join!(assert_ordered(&client), failover);
    });
}

#[abide::test(bind(Tape))]
async fn killed_item_fails_alone_and_delays_no_other_object(world: World) {
    let client = world.client();
    let held = client.object::<Tape>("held");
    let free = client.object::<Tape>("free");
    let hold = held.hold().idempotency_key("hold");
    let invocation = client.invocation(hold.invocation_id().unwrap());
    let kill = async {
        world.advance(SECOND).await;
        assert_eq!(world.state::<Tape>("free").marks, [1, 2]);
        invocation.kill().await.unwrap();
    };
    let batch = client.batch((hold, held.mark(1), free.mark(1), free.mark(2)));
    let ((killed, queued, ..), ()) = tokio::join!(batch.call(), kill);
    assert_fails(killed, "kill");
    assert_eq!(queued, Ok(1));
}

#[abide::test(bind(Tape))]
async fn paused_item_holds_its_key_until_it_is_resumed(world: World) {
    let client = world.client();
    let held = client.object::<Tape>("held");
    let hold = held.hold().idempotency_key("hold");
    let id = hold.invocation_id().unwrap();
    let operator = async {
        world.advance(SECOND).await;
        order(&world, id, OperatorOrder::Pause).await;
        client.invocation(id).signal("go", &()).await.unwrap();
        world.advance(SECOND).await;
        assert!(held.marks().await.unwrap().is_empty());
        order(&world, id, RESUME).await;
    };
    let (results, ()) = tokio::join!(client.batch((hold, held.mark(1), held.mark(2))).call(), operator);
    assert_eq!(results, (Ok(()), Ok(1), Ok(2)));
}

#[abide::test(bind(Tape))]
async fn turns_of_64_objects_share_commits_and_wakeups(world: World) {
    let client = world.client();
    let items: Vec<_> = (0..64).map(|key| client.object::<Tape>(key.to_string()).mark(1)).collect();
    world.settle().await;
    let commits_before = world.commits();
    let mut batch = pin!(client.batch(items).call());
    let mut polls = 0;
    let results = poll_fn(|cx| {
        polls += 1;
        batch.as_mut().poll(cx)
    });
    assert_eq!(results.await, vec![Ok(1); 64]);
    let commits = world.commits() - commits_before;
    assert!(polls <= 6 && commits <= 8, "{polls} polls, {commits} commits");
}

#[cfg(feature = "http")]
#[tokio::test]
async fn client_over_http_keeps_order_and_errors_while_its_first_node_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let node = crate::changed_names::nodes::start(dir.path(), abide::Server::builder().bind::<Tape>()).await;
    // A bound socket that does not listen refuses connections.
    let down = tokio::net::TcpSocket::new_v4().unwrap();
    down.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let transport =
        abide::client::HttpTransport::new(&format!("http://{}/prefix", down.local_addr().unwrap())).unwrap();
    assert_fails(transport.clone().node("https://127.0.0.1"), "same scheme");
    let client = Client::new(std::sync::Arc::new(transport.node(&node.ingress_url()).unwrap()));
    assert_ordered(&client).await;
    assert_own_errors(&client).await;
    node.stop().await;
}

/// Starts a server that reports `leads`, and answers every call and item with `number`. Returns its URL.
#[cfg(feature = "http")]
async fn scripted_node(number: usize, leads: &'static str) -> String {
    let answer = move |body: String| async move {
        let results = |items: Vec<serde_json::Value>| vec![serde_json::json!({ "output": number }); items.len()].into();
        let json: serde_json::Value = serde_json::from_str(&body).map_or(number.into(), results);
        ([("x-abide-leads", leads)], json.to_string())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
    url
}

#[cfg(feature = "http")]
#[tokio::test]
async fn client_with_two_nodes_sends_each_call_and_item_to_its_leader() {
    let transport = abide::client::HttpTransport::new(&scripted_node(0, "10").await).unwrap();
    let client = Client::new(std::sync::Arc::new(transport.node(&scripted_node(1, "01").await).unwrap()));
    let mark = |key: usize| client.object::<Tape>(key.to_string()).mark(0);
    let leader = |key: usize| Ok((InvocationId::workflow("Tape", &key.to_string()).partition_key.0 >> 63) as usize);
    let batch = || client.batch((0..16).map(mark).collect::<Vec<_>>());
    assert_eq!(batch().await, vec![Ok(0); 16]);
    assert_eq!(batch().await, (0..16).map(leader).collect::<Vec<_>>());
    for key in 0..16 {
        assert_eq!(mark(key).await, leader(key));
    }
}
