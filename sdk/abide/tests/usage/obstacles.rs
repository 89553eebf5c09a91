//! Requests that meet a full state, a hold, a timeout, a closed limit or a used idempotency key.

use abide::prelude::*;
use abide::testing::World;
use abide::{Limit, Registry};
use abide_model::command::{Body, MetaAction, MetaCommand, SetSetting};
use abide_model::hold::HoldScope;
use abide_model::id::{InvocationId, PartitionId};

use crate::rolling::{NODES, Trio};
use crate::{SECOND, assert_fails};

#[object]
struct Attic {
    text: String,
    refusals: u32,
}

#[handlers]
impl Attic {
    fn add(&mut self, _cx: &mut Turn, bytes: usize) -> usize {
        self.text.push_str(&"x".repeat(bytes));
        self.text.len()
    }

    async fn add_to_neighbour(&self, cx: &mut Flow, bytes: usize) -> Result<usize, Terminal> {
        let add = |key| cx.object::<Self>("neighbour").add(bytes).idempotency_key(key);
        add("waiting").send_after(SECOND * 60);
        Ok(add("done").await?)
    }

    /// Returns the stored bytes and the number of refusals.
    async fn stow(&mut self, cx: &mut Flow, boxes: Vec<usize>) -> Result<(usize, u32), Terminal> {
        for bytes in boxes {
            self.text.push_str(&"x".repeat(bytes));
            if cx.save().await.is_err_and(|error| error.code == 413) {
                self.text.truncate(self.text.len() - bytes);
                self.refusals += 1;
            }
        }
        cx.signal::<u32>("go").await?;
        Ok((self.text.len(), self.refusals))
    }

    async fn knock(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let step = cx.run("knock", || async { Err(std::io::Error::other("locked").into()) });
        cx.timeout(SECOND, step).await?
    }

    async fn climb(&self, cx: &mut Flow, permits: u32) -> Result<(), Terminal> {
        cx.acquire(Limit::concurrency("ladder", permits)).await
    }
}

fn registry() -> Registry {
    Registry::builder().bind::<Attic>().build()
}

async fn limit_state(trio: &Trio, bytes: u64) {
    let command = MetaAction::SetSetting(SetSetting { name: "state_bytes_max".into(), value: Some(bytes.to_string()) });
    trio.engine(0).await.propose_in(PartitionId::META, Body::Meta(MetaCommand::new(command))).await.unwrap();
    trio.advance(SECOND).await;
}

fn warnings(world: &World) -> Vec<String> {
    world.trace().lines().filter(|line| line.contains(" warning ")).map(str::to_owned).collect()
}

#[test]
fn save_past_the_state_limit_is_refused_alike_in_every_replay() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(0).await;
        for (leader, later_limit) in [(1, 1_024), (2, 100_000)] {
            limit_state(&trio, 2_000).await;
            let stow = client.object::<Attic>(leader.to_string()).stow(vec![1_500, 600, 100]);
            let flow = client.invocation(stow.idempotency_key("k").send().await.unwrap().id);
            trio.advance(SECOND).await;
            limit_state(&trio, later_limit).await;
            trio.lead(leader).await;
            flow.signal("go", &0).await.unwrap();
            assert_eq!(flow.attach::<(usize, u32)>().await.unwrap(), (1_600, 1));
        }
    });
}

/// A function has no access to the state, so its save judges no size.
async fn save_in_helper(cx: &Flow) -> Result<(), Terminal> {
    cx.save().await
}

#[object]
struct Cellar {
    text: String,
    shelves: [u8; 32],
    #[serde(skip)]
    is_refactored: bool,
}

#[handlers]
impl Cellar {
    /// Returns the text of the refusal.
    async fn overfill(&mut self, cx: &mut Flow, bytes: usize) -> Result<String, Terminal> {
        if self.is_refactored {
            save_in_helper(cx).await?;
        } else {
            cx.save().await?;
            cx.acquire(Limit::concurrency("stairs", 1)).await?;
        }
        self.text = "x".repeat(bytes);
        let refusal = cx.save().await.unwrap_err();
        self.text = "full".to_owned();
        cx.signal::<u32>("go").await?;
        Ok(refusal.to_string())
    }
}

async fn finish_overfill(trio: &Trio, id: InvocationId) -> String {
    let flow = trio.client(0).await.invocation(id);
    flow.signal("go", &0).await.unwrap();
    trio.advance(SECOND).await;
    flow.output().await.unwrap().unwrap()
}

#[test]
fn refused_save_after_a_deploy_keeps_its_place() {
    Trio::run(Registry::builder().bind::<Cellar>().build(), async |trio| {
        limit_state(&trio, 2_000).await;
        let sent =
            trio.client(0).await.object::<Cellar>("a").overfill(3_000).idempotency_key("k").send().await.unwrap();
        trio.advance(SECOND).await;
        limit_state(&trio, 9_000).await;
        for node in 0..NODES {
            trio.deploy(node, Registry::builder().bind_prepared::<Cellar>(|it| it.is_refactored = true).build()).await;
        }
        let refusal = finish_overfill(&trio, sent.id).await;
        assert!(refusal.contains("Cellar/a would grow to 3078 bytes, and the limit is 2000"), "{refusal}");
    });
}

#[test]
fn save_that_only_defaults_take_past_the_limit_is_refused() {
    Trio::run(Registry::builder().bind::<Cellar>().build(), async |trio| {
        limit_state(&trio, 2_000).await;
        let overfill = trio.client(0).await.object::<Cellar>("a").overfill(1_990);
        let refusal = finish_overfill(&trio, overfill.idempotency_key("k").send().await.unwrap().id).await;
        assert!(refusal.contains("2068 bytes"), "{refusal}");
    });
}

#[object]
struct Pantry {
    text: String,
    jars: abide::Map<String, String>,
}

#[handlers]
impl Pantry {
    /// Adds a text and a labelled jar of these sizes. Returns the code of the refusal, after it has reverted both.
    async fn stock(&mut self, cx: &mut Flow, [text, label, jar]: [usize; 3]) -> Result<Option<u16>, Terminal> {
        let earlier = std::mem::replace(&mut self.text, "x".repeat(text));
        self.jars.insert("x".repeat(label), "x".repeat(jar));
        let refusal = cx.save().await.err();
        if refusal.is_some() {
            self.text = earlier;
            self.jars.remove(&"x".repeat(label));
        }
        cx.sleep(5 * SECOND).await?;
        Ok(refusal.map(|refusal| refusal.code))
    }
}

#[test]
fn save_with_a_collection_at_a_limit_never_ends_the_flow() {
    Trio::run(Registry::builder().bind::<Pantry>().build(), async |trio| {
        limit_state(&trio, 2_000).await;
        let client = trio.client(0).await;
        // The first case passes the limit only through the reference to the map.
        let cases = [
            ([1_980, 1, 1], None),
            ([1_995, 1, 1], Some(413)),
            ([1, 1, 1 << 20], Some(413)),
            ([1, 9_000, 1], Some(413)),
        ];
        for (number, (sizes, expected)) in cases.into_iter().enumerate() {
            let stock = || client.object::<Pantry>(number.to_string()).stock(sizes).idempotency_key("k");
            stock().send().await.unwrap();
            trio.advance(SECOND).await;
            trio.lead((number + 1) % NODES).await;
            assert_eq!(stock().await.unwrap(), expected, "{sizes:?}");
        }
    });
}

#[object]
struct Diary {
    pages: abide::Log<String>,
    marks: abide::Map<usize, u8>,
}

#[handlers]
impl Diary {
    /// Replaces the contents after a first save, and reverts that. Returns the code of the refusal.
    async fn rewrite(&mut self, cx: &mut Flow, [page_bytes, marks]: [usize; 2]) -> Result<u16, Terminal> {
        self.pages.push("first".into());
        self.marks.insert(0, 1);
        cx.save().await?;
        self.pages.trim(1);
        self.pages.push("x".repeat(page_bytes));
        self.pages.close();
        self.marks.clear();
        for mark in 0..marks {
            self.marks.insert(mark, 2);
        }
        let refusal = cx.save().await.unwrap_err();
        self.pages.revert();
        self.marks.revert();
        self.pages.push("undone".into());
        cx.sleep(5 * SECOND).await?;
        Ok(refusal.code)
    }

    fn contents(&self, _cx: &Read) -> (Vec<String>, Vec<(usize, u8)>) {
        (self.pages.iter().collect(), self.marks.iter().collect())
    }
}

#[test]
fn refused_changes_of_collections_are_reverted_alike_in_every_replay() {
    Trio::run(Registry::builder().bind::<Diary>().build(), async |trio| {
        let client = trio.client(0).await;
        for (number, sizes) in [[1 << 20, 1], [1, 10_001]].into_iter().enumerate() {
            let diary = client.object::<Diary>(number.to_string());
            diary.rewrite(sizes).idempotency_key("k").send().await.unwrap();
            trio.advance(SECOND).await;
            trio.lead((number + 1) % NODES).await;
            assert_eq!(diary.rewrite(sizes).idempotency_key("k").await.unwrap(), 413);
            assert_eq!(diary.contents().await.unwrap(), (vec!["first".into(), "undone".into()], vec![(0, 1)]));
        }
    });
}

#[test]
fn held_handler_answers_only_the_retry_of_a_completed_call() {
    Trio::run(registry(), async |trio| {
        let attic = trio.client(1).await.object::<Attic>("a");
        attic.add(3).idempotency_key("done").await.unwrap();
        trio.engine(1).await.holds().pause(HoldScope::default(), "repairs".into()).await.unwrap();
        assert_eq!(attic.add(3).idempotency_key("done").await.unwrap(), 3);
        assert_fails(attic.add(3).idempotency_key("new").await, "repairs");
        let outside = trio.client(0).await.acting_as("ada", &[]).unwrap().object::<Attic>("a");
        assert_fails(outside.add(4).idempotency_key("done").await, "another argument");
        assert_eq!(outside.add(3).idempotency_key("done").await.unwrap(), 3);
    });
}

#[abide::test(bind(Attic))]
async fn idempotency_key_of_a_handler_with_another_argument_warns_and_keeps_the_first_result(world: World) {
    let attic = world.client().object::<Attic>("a");
    for (bytes, expected) in [(1, 0), (1, 0), (2, 2)] {
        assert_eq!(attic.add_to_neighbour(bytes).await.unwrap(), 1);
        assert_eq!(warnings(&world).len(), expected);
    }
}

#[abide::test(bind(Attic))]
async fn timeout_of_a_failing_step_reports_its_last_error(world: World) {
    assert_fails(world.client().object::<Attic>("a").knock().await, "timed out");
    assert!(warnings(&world).concat().contains("locked"));
}

#[abide::test(bind(Attic))]
async fn request_that_reopens_a_limit_warns(world: World) {
    let attic = world.client().object::<Attic>("a");
    attic.climb(0).send().await.unwrap();
    world.settle().await;
    attic.climb(2).await.unwrap();
    assert!(warnings(&world).concat().contains("from 0 to 2"));
}

#[service]
struct Ferry;

/// More permits than the search for deadlocks follows.
const SEATS: u32 = 1_001;

#[handlers]
impl Ferry {
    async fn board(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(Limit::concurrency("seats", SEATS)).await?;
        cx.signal::<()>("go").await
    }
}

#[test]
fn stalled_limit_that_is_too_large_to_search_is_reported() {
    Trio::run(Registry::builder().bind::<Ferry>().build(), async |trio| {
        let ferry = trio.client(0).await.service::<Ferry>();
        futures_util::future::try_join_all((0..SEATS + 2).map(|_| async { ferry.board().send().await })).await.unwrap();
        for (seconds, expected) in [(5, vec![]), (60, vec![("seats".to_owned(), 2), ("Ferry/board".to_owned(), 2)])] {
            trio.advance(seconds * SECOND).await;
            let problems = trio.engine(0).await.overview().now().await.problems;
            assert_eq!(Vec::from_iter(problems.into_iter().map(|row| (row.name, row.count))), expected);
        }
    });
}
