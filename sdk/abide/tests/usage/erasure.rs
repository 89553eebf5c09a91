//! Handlers and operators that delete objects and erase keys.

use abide::prelude::*;
use abide::testing::{OperatorOrder, World};
use abide::{Limit, Log, Map, Registry, Server};
use futures_util::future::join_all;

use crate::changed_names::nodes::{admin, start};
use crate::rolling::{NODES, Trio};
use crate::{SECOND, assert_fails};

const HOUR: Duration = Duration::from_secs(3_600);
const AGENT: Limit = Limit::concurrency("agent", 1);

#[object(retry(max_attempts = 1, exhausted = "fail"))]
struct Ticket {
    #[index]
    count: u32,
    notes: Map<u32, String>,
    events: Log<u32>,
}

#[handlers]
impl Ticket {
    fn add(&mut self, _cx: &mut Turn) -> u32 {
        self.count += 1;
        self.notes.insert(self.count, "note".to_owned());
        self.events.push(self.count);
        self.count
    }

    fn set(&mut self, _cx: &mut Turn, count: u32) {
        self.count = count;
    }

    fn relay(&mut self, cx: &mut Turn, key: String) {
        cx.object::<Self>(key).add().send();
    }

    fn notes(&self, _cx: &Read) -> Vec<u32> {
        self.notes.iter().map(|(number, _)| number).collect()
    }

    fn events(&self, _cx: &Read) -> &Log<u32> {
        &self.events
    }

    fn discard(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    fn forget(&mut self, cx: &mut Turn) {
        cx.erase();
    }

    fn refuse(&mut self, cx: &mut Turn) -> Result<(), Terminal> {
        cx.delete();
        cx.erase();
        Err(Terminal::new(418, "refused"))
    }

    async fn close(&mut self, cx: &mut Flow, fails: bool) -> Result<(), Terminal> {
        cx.delete();
        self.notes.insert(0, "closing".to_owned());
        cx.sleep(HOUR).await?;
        if fails { Err(Terminal::new(418, "refused")) } else { Ok(()) }
    }

    async fn close_shared(&self, cx: &mut Flow) {
        cx.delete();
    }

    async fn forget_in_step(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let cx = &*cx;
        let step = cx.run("forget", || async move {
            cx.erase();
            Ok(())
        });
        step.await
    }

    async fn hold(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(AGENT).await?;
        cx.sleep(HOUR).await?;
        self.count += 100;
        Ok(())
    }
}

#[workflow]
struct Answer {
    text: String,
}

#[handlers]
impl Answer {
    async fn run(&mut self, cx: &mut Flow, text: String) -> Result<String, Terminal> {
        self.text.push_str(&text);
        cx.promise("approved").await
    }

    async fn approve(&self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        cx.promise("approved").resolve(&name).await
    }
}

#[service]
struct Desk;

#[handlers]
impl Desk {
    fn forget(&self, cx: &mut Turn, prefix: String) {
        cx.erase_prefix::<Ticket>(prefix);
    }

    async fn renew(&self, cx: &mut Flow, key: String) -> Result<(), Terminal> {
        cx.object::<Ticket>(&key).forget().await?;
        Ok(cx.object::<Ticket>(format!("friend of {key}")).relay(key).await?)
    }

    fn forget_itself(&self, cx: &mut Turn) {
        cx.erase();
    }

    async fn forget_many(&self, cx: &mut Flow, count: u32) {
        for number in 0..count {
            cx.erase_key::<Ticket>(number.to_string());
        }
    }

    fn answer(&self, cx: &mut Turn, text: String) {
        cx.workflow::<Answer>("ada").run(text).send();
    }
}

#[abide::test(bind(Ticket), crash_at_every_commit)]
async fn turn_that_deletes_or_erases_leaves_a_new_object(world: World) {
    let ticket = world.client().object::<Ticket>("ada");
    ticket.add().await.unwrap();
    ticket.discard().await.unwrap();
    assert_eq!(ticket.add().await.unwrap(), 1);
    ticket.add().await.unwrap();
    ticket.forget().await.unwrap();
    assert_eq!(world.state::<Ticket>("ada").count, 0);
    assert_eq!(ticket.add().await.unwrap(), 1);
    assert_eq!(ticket.notes().await.unwrap(), [1]);
}

#[abide::test(bind(Ticket))]
async fn turns_that_run_ahead_of_a_deletion_see_a_new_object(world: World) {
    world.faults().slow_log(Duration::from_millis(5));
    let ticket = world.client().object::<Ticket>("ada");
    let before = join_all((0..3).map(|_| ticket.add().call()));
    let after = join_all((0..2).map(|_| ticket.add().call()));
    let (before, discarded, after) = tokio::join!(before, ticket.discard().call(), after);
    discarded.unwrap();
    let counts: Vec<_> = before.into_iter().chain(after).map(Result::unwrap).collect();
    assert_eq!(counts, [1, 2, 3, 1, 2]);
    assert_eq!(ticket.notes().await.unwrap(), [1, 2]);
}

#[abide::test(bind(Ticket), crash_at_every_commit)]
async fn suspended_flow_deletes_at_its_end_and_queued_turns_continue(world: World) {
    let ticket = world.client().object::<Ticket>("ada");
    ticket.add().await.unwrap();
    ticket.close(false).send().await.unwrap();
    world.advance(HOUR / 2).await;
    assert_eq!(world.state::<Ticket>("ada").count, 1);
    assert_eq!(ticket.add().await.unwrap(), 1);
    assert_eq!(ticket.notes().await.unwrap(), [1]);
}

#[abide::test(bind(Ticket, Desk))]
async fn handler_that_fails_or_may_not_remove_changes_nothing(world: World) {
    let ticket = world.client().object::<Ticket>("0");
    let desk = world.client().service::<Desk>();
    ticket.add().await.unwrap();
    assert_fails(ticket.refuse().await, "refused");
    assert_fails(ticket.close(true).await, "refused");
    assert_fails(ticket.close_shared().await, "&mut self");
    assert_fails(ticket.forget_in_step().await, "a step cannot delete or erase");
    assert_fails(desk.forget(String::new()).await, "the prefix is empty");
    assert_fails(desk.forget_itself().await, "no key");
    assert_fails(desk.forget_many(101).await, "at most 100");
    assert_fails(world.erase_prefix::<Ticket>("").await, "the prefix is empty");
    for order in [OperatorOrder::Cancel, OperatorOrder::Kill] {
        let id = ticket.close(false).send().await.unwrap().id;
        world.advance(SECOND).await;
        world.control(id, order).await.unwrap();
    }
    world.advance(2 * HOUR).await;
    assert_eq!(world.state::<Ticket>("0").count, 1);
    desk.forget_many(100).await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(world.state::<Ticket>("0").count, 0);
}

#[abide::test(bind(Ticket, Desk), crash_at_every_commit)]
async fn erased_prefix_loses_its_history_and_its_pending_messages(world: World) {
    let ticket = |key: &str| world.client().object::<Ticket>(key);
    let mut ids = Vec::new();
    for key in ["ada.1", "ada.2", "adam.1"] {
        ids.push(ticket(key).add().idempotency_key("first").send().await.unwrap().id);
        ticket(key).add().send_after(HOUR).await.unwrap();
    }
    world.client().service::<Desk>().forget("ada.".to_owned()).await.unwrap();
    world.advance(2 * HOUR).await;
    assert_eq!(ticket("ada.1").add().idempotency_key("first").await.unwrap_err().code(), 410);
    assert_eq!(["ada.1", "ada.2", "adam.1"].map(|key| world.state::<Ticket>(key).count), [0, 0, 2]);
    let known: Vec<_> = ids.into_iter().map(|id| world.invocation(id).is_some()).collect();
    assert_eq!(known, [false, false, true]);
}

#[abide::test(world = World::builder().bind::<Ticket>().bind::<Desk>().partitions(1))]
async fn answers_that_skip_the_log_follow_a_running_erasure(world: World) {
    let client = world.client();
    let ticket = |key: &str| client.object::<Ticket>(key);
    let stored = ticket("ada.1").add().idempotency_key("first").send().await.unwrap().id;
    // Its removal keeps the result in the tables for one more portion.
    ticket("ada.1").add().send_after(HOUR).await.unwrap();
    ticket("bob").set(1).await.unwrap();
    world.advance(SECOND).await;
    world.faults().slow_log(Duration::from_millis(20));
    client.service::<Desk>().forget("ada.".to_owned()).await.unwrap();
    let (read, watched, streamed, attached, found) = tokio::join!(
        ticket("ada.1").notes().call(),
        async { ticket("ada.1").notes().watch().next().await.unwrap() },
        async { ticket("ada.1").events(0).await },
        async { client.invocation(stored).attach::<u32>().await },
        async { client.find(Ticket::by_count().eq(1_u32)).await },
    );
    assert_eq!([read.unwrap(), watched.unwrap(), streamed.unwrap().entries], [[0_u32; 0]; 3]);
    assert_eq!(attached.unwrap_err().code(), 404);
    assert_eq!(found.unwrap().hits.into_iter().map(|hit| hit.key).collect::<Vec<_>>(), ["bob"]);
}

#[abide::test(bind(Ticket, Desk))]
async fn repeated_transaction_returns_no_erased_part(world: World) {
    let client = world.client();
    world.faults().lose_messages(0.3);
    for number in 0..12 {
        let key = format!("ada{number}.");
        let ada = client.object::<Ticket>(&key);
        let shop = client.object::<Ticket>(format!("shop{number}"));
        let order = || client.transaction((ada.add(), shop.add())).idempotency_key("order");
        order().await.unwrap();
        match number % 3 {
            0 => ada.forget().await.unwrap(),
            1 => world.erase::<Ticket>(&key).await.unwrap(),
            _ => client.service::<Desk>().forget(key).await.unwrap(),
        }
        assert_eq!(order().await.unwrap_err().code(), 410);
        assert_eq!(shop.notes().await.unwrap(), [1]);
    }
}

#[abide::test(bind(Ticket, Desk))]
async fn handlers_erasure_drops_earlier_messages_and_keeps_later_ones(world: World) {
    let client = world.client();
    world.faults().lose_messages(0.5);
    let keys: Vec<_> = (0..10).map(|number| format!("ada{number}")).collect();
    for (number, key) in keys.iter().enumerate() {
        let friend = client.object::<Ticket>(format!("friend of {key}"));
        friend.relay(key.clone()).await.unwrap();
        if number % 2 == 0 {
            client.object::<Ticket>(key).forget().await.unwrap();
            friend.relay(key.clone()).await.unwrap();
        } else {
            client.service::<Desk>().renew(key.clone()).await.unwrap();
        }
    }
    world.faults().lose_messages(0.0);
    world.advance(60 * SECOND).await;
    assert_eq!(keys.iter().map(|key| world.state::<Ticket>(key).count).collect::<Vec<_>>(), [1; 10]);
}

#[abide::test(bind(Ticket))]
async fn erasure_answers_waiting_callers_and_returns_permits(world: World) {
    let ada = world.client().object::<Ticket>("ada");
    let erasure = async {
        world.advance(SECOND).await;
        world.client().object::<Ticket>("bob").hold().send().await.unwrap();
        world.erase::<Ticket>("ada").await.unwrap();
    };
    let (running, queued, ()) = tokio::join!(ada.hold().call(), ada.add().call(), erasure);
    assert_eq!([running.unwrap_err().code(), queued.unwrap_err().code()], [410; 2]);
    world.advance(HOUR + SECOND).await;
    assert_eq!(["ada", "bob"].map(|key| world.state::<Ticket>(key).count), [0, 100]);
    assert!(world.unfinished().is_empty());
}

#[abide::test(bind(Ticket))]
async fn watch_and_stream_follow_an_erasure(world: World) {
    let ticket = world.client().object::<Ticket>("ä/\0\n🦀");
    ticket.add().await.unwrap();
    ticket.add().await.unwrap();
    let mut notes = ticket.notes().watch();
    assert_eq!(notes.next().await.unwrap().unwrap(), [1, 2]);
    world.erase_prefix::<Ticket>("ä/\0").await.unwrap();
    assert!(notes.next().await.unwrap().unwrap().is_empty());
    ticket.add().await.unwrap();
    assert_eq!(ticket.events(0).await.unwrap().entries, [1]);
}

#[abide::test(bind(Answer, Desk))]
async fn erased_workflow_runs_again_for_a_handler_but_not_for_a_client(world: World) {
    let answer = world.client().workflow::<Answer>("ada");
    answer.run("old".to_owned()).send().await.unwrap();
    answer.approve("Ada".to_owned()).await.unwrap();
    world.erase::<Answer>("ada").await.unwrap();
    assert_eq!(answer.run("old".to_owned()).send().await.unwrap_err().code(), 410);

    world.client().service::<Desk>().answer("new".to_owned()).await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(world.state::<Answer>("ada").text, "new");
    assert_eq!(world.unfinished().len(), 1, "the old promise is gone");
}

#[test]
fn erasure_continues_through_a_failover_and_reaches_every_replica() {
    let registry = || Registry::builder().bind::<Ticket>().bind::<Desk>().build();
    Trio::run(registry(), async |trio| {
        let client = trio.client(2).await;
        let keys: Vec<_> = (0..12).map(|number| format!("ada.{number}")).collect();
        let mut ids = Vec::new();
        for key in &keys {
            client.object::<Ticket>(key).add().await.unwrap();
            ids.push(client.object::<Ticket>(key).hold().send().await.unwrap().id);
        }
        client.service::<Desk>().forget("ada.".to_owned()).await.unwrap();
        trio.deploy(0, registry()).await;
        trio.lead(1).await;
        trio.engine(2).await.erasures().settle().await.unwrap();
        for node in 0..NODES {
            let engine = trio.engine(node).await;
            for id in &ids {
                assert_eq!(engine.inspection().target(*id).await.unwrap(), None, "node {node} remembers {id}");
            }
        }
        for key in &keys {
            assert_eq!(client.object::<Ticket>(key).add().await.unwrap(), 1);
        }
    });
}

/// The client of a world adds idempotency keys, so only a cluster has writes that skip the log.
#[test]
fn write_of_the_erased_value_during_an_erasure_stays() {
    Trio::run(Registry::builder().bind::<Ticket>().bind::<Desk>().build(), async |trio| {
        let client = trio.client(0).await;
        let tickets: Vec<_> = (0..6).map(|number| client.object::<Ticket>(format!("ada.{number}"))).collect();
        for ticket in &tickets {
            ticket.set(7).idempotency_key("import").await.unwrap();
            ticket.add().send_after(HOUR).await.unwrap();
        }
        client.service::<Desk>().forget("ada.".to_owned()).await.unwrap();
        for written in join_all(tickets.iter().map(|ticket| ticket.set(7).call())).await {
            written.unwrap();
        }
        for ticket in &tickets {
            assert_eq!(ticket.add().await.unwrap(), 8);
        }
    });
}

/// `Ticket` after a rename.
#[object(was = "Ticket")]
struct Case {
    count: u32,
}

#[handlers]
impl Case {
    fn forget(&mut self, cx: &mut Turn) {
        cx.erase();
        cx.erase_key::<Case>("key");
        cx.erase_prefix::<Case>("pre");
    }
}

#[abide::test(bind(Ticket))]
async fn erasure_of_a_renamed_type_removes_the_data_under_its_first_name(world: World) {
    let keys = ["own", "key", "prefix", "operator", "other"];
    for key in keys {
        world.client().object::<Ticket>(key).add().await.unwrap();
    }
    world.deploy(World::builder().bind::<Case>()).await;
    world.client().object::<Case>("own").forget().await.unwrap();
    world.erase::<Case>("operator").await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(keys.map(|key| world.state::<Case>(key).count), [0, 0, 0, 0, 1]);

    // `Case` does not declare the collection.
    world.deploy(World::builder().bind::<Ticket>()).await;
    for key in keys {
        let notes = world.client().object::<Ticket>(key).notes().await.unwrap();
        assert_eq!(notes.is_empty(), key != "other", "{key}");
    }
}

#[abide::test(bind(Ticket))]
async fn erasure_of_an_unbound_type_removes_its_state_and_messages(world: World) {
    let keys = ["handler", "operator", "other"];
    for key in keys {
        let ticket = world.client().object::<Ticket>(key);
        ticket.add().await.unwrap();
        ticket.add().send_after(HOUR).await.unwrap();
    }
    world.deploy(World::builder().bind::<Desk>()).await;
    world.client().service::<Desk>().forget("hand".to_owned()).await.unwrap();
    world.erase::<Ticket>("operator").await.unwrap();
    world.deploy(World::builder().bind::<Ticket>()).await;
    world.advance(2 * HOUR).await;
    assert_eq!(keys.map(|key| world.state::<Ticket>(key).count), [0, 0, 2]);
}

#[tokio::test]
async fn second_compaction_at_once_succeeds_or_names_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Ticket>()).await;
    let ticket = node.client().object::<Ticket>("ada");
    ticket.add().await.unwrap();
    let mut responses = join_all((0..2).map(|_| admin(&node, "POST /cluster/compact"))).await;
    responses.sort_by_key(|response| response.status);
    assert_eq!(responses[0].status, 200, "{}", responses[0].body);
    // The first rewrite may end before the second one begins.
    let status = responses[1].status;
    let body = responses[1].body.to_string();
    assert!(status == 200 || (status == 503 && body.contains("already running")), "{status}: {body}");
    assert_eq!(ticket.add().await.unwrap(), 2);
    node.stop().await;
}
