//! Waits whose object passes to another owner.

use abide::prelude::*;
use abide::testing::World;
use abide::{Client, Log, Map};

use super::HOUR;
use crate::assert_fails;

/// Collects the reports of flows, because their results may be withheld.
#[object]
struct Diary {
    lines: Vec<String>,
}

#[handlers]
impl Diary {
    fn note(&mut self, _cx: &mut Turn, line: String) {
        self.lines.push(line);
    }
}

fn note(cx: &Flow, line: String) {
    cx.object::<Diary>("main").note(line).send();
}

#[derive(Serialize, Deserialize)]
enum SafeChange {
    Field,
    Entry,
    Deletion,
}

#[object(authorize = Self::allows)]
struct Safe {
    owner: String,
    gold: u32,
    papers: Map<u32, String>,
    visits: Log<String>,
}

#[handlers]
impl Safe {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller() == Some(self.owner.as_str())
    }

    fn fill(&mut self, _cx: &mut Turn, (owner, gold): (String, u32)) {
        self.papers.insert(1, format!("deed of {owner}"));
        self.visits.push(owner.clone());
        self.owner = owner;
        self.gold = gold;
    }

    fn contents(&self, _cx: &Read) -> (u32, u64) {
        (self.gold, self.visits.len())
    }

    fn remove(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    /// Empties the safe whatever the wait returns.
    async fn take_ten(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let code = cx.until(self, |safe| safe.gold >= 10).await.err().map(|error| error.code);
        // The next attempt replays the decision.
        cx.sleep(HOUR).await?;
        note(cx, format!("error {code:?}, gold {}", self.gold));
        cx.save().await?;

        let taken = std::mem::take(&mut self.gold);
        note(cx, format!("paid {taken}"));
        cx.save().await?;
        self.visits.push("taker".to_owned());
        Ok(())
    }

    async fn wait_and_change(&mut self, cx: &mut Flow, change: SafeChange) {
        let _ = cx.until(self, |safe| safe.gold >= 10).await;
        note(cx, "changed".to_owned());
        match change {
            SafeChange::Field => self.gold = 0,
            SafeChange::Entry => {
                self.visits.push("taker".to_owned());
            }
            SafeChange::Deletion => cx.delete(),
        }
    }

    async fn wait_and_read(&mut self, cx: &mut Flow, is_in_step: bool) -> Result<(), Terminal> {
        let _ = cx.until(self, |safe| safe.gold >= 10).await;
        note(cx, "undone".to_owned());
        cx.save().await?;
        let paper = if is_in_step {
            let papers = &self.papers;
            cx.run("read", || async { Ok(papers.get(&1)) }).await?
        } else {
            self.papers.get(&1)
        };
        note(cx, format!("{paper:?}"));
        Ok(())
    }

    async fn remind(&mut self, cx: &mut Flow) {
        while self.gold < 10 {
            let _ = cx.timeout(HOUR, cx.until(self, |safe| safe.gold >= 10)).await;
            note(cx, "reminder".to_owned());
        }
    }

    async fn give_and_await_ten(&mut self, cx: &mut Flow, next_owner: String) -> Result<(), Terminal> {
        self.owner = next_owner;
        cx.until(self, |safe| safe.gold >= 5).await?;
        cx.until(self, |safe| safe.gold >= 10).await?;
        self.gold -= 10;
        Ok(())
    }

    async fn await_ten(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.until(self, |safe| safe.gold >= 10).await
    }
}

async fn fill(world: &World, owner: &str, gold: u32) {
    world.client().object::<Safe>("a").fill((owner.to_owned(), gold)).await.unwrap();
    world.settle().await;
}

/// Gives Ada a safe with three coins, and returns her client.
async fn open_for_ada(world: &World) -> Client {
    fill(world, "ada", 3).await;
    world.client_as("ada", &[])
}

/// Returns the gold and the number of visits, once the flows have had time to end.
async fn final_contents(world: &World) -> (u32, u64) {
    world.advance(2 * HOUR).await;
    assert!(world.unfinished().is_empty());
    world.client().object::<Safe>("a").contents().await.unwrap()
}

fn diary(world: &World) -> Vec<String> {
    world.state::<Diary>("main").lines
}

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn former_owner_gets_403_and_neither_sees_nor_changes_the_state(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "bob", 50).await;
    assert_eq!(final_contents(&world).await, (50, 2));
    assert_eq!(diary(&world), ["error Some(403), gold 3"]);
}

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn hand_over_ends_the_wait_although_its_condition_is_false(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "bob", 4).await;
    assert_eq!(final_contents(&world).await, (4, 2));
    assert_eq!(diary(&world), ["error Some(403), gold 3"]);
}

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn owner_that_keeps_access_continues(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "ada", 4).await;
    fill(&world, "ada", 50).await;
    assert_eq!(final_contents(&world).await, (0, 4));
    assert_eq!(diary(&world), ["error None, gold 50", "paid 50"]);
}

#[abide::test(bind(Safe, Diary))]
async fn trusted_caller_continues_under_the_next_owner(world: World) {
    fill(&world, "ada", 3).await;
    world.client().object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "bob", 50).await;
    assert_eq!(final_contents(&world).await, (0, 3));
    assert_eq!(diary(&world), ["error None, gold 50", "paid 50"]);
}

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn flow_that_hands_its_object_over_continues(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").give_and_await_ten("bob".to_owned()).idempotency_key("once").send().await.unwrap();
    for gold in [4, 6, 12] {
        fill(&world, "bob", gold).await;
    }
    assert_eq!(final_contents(&world).await, (2, 4));
}

#[abide::test(bind(Safe, Diary))]
async fn former_owner_that_changes_the_object_fails_without_its_last_messages(world: World) {
    for (key, change) in [("a", SafeChange::Field), ("b", SafeChange::Entry), ("c", SafeChange::Deletion)] {
        let ada = open_for_ada(&world).await;
        let sent = ada.object::<Safe>("a").wait_and_change(change).idempotency_key(key).send().await.unwrap();
        fill(&world, "bob", 50).await;
        assert_fails(world.client().invocation(sent.id).attach::<()>().await, "are dropped");
    }
    assert_eq!(final_contents(&world).await, (50, 6));
    assert!(diary(&world).is_empty());
}

#[abide::test(bind(Safe, Diary))]
async fn former_owner_that_reads_a_collection_ends_after_its_sends(world: World) {
    for is_in_step in [false, true] {
        let ada = open_for_ada(&world).await;
        ada.object::<Safe>("a").wait_and_read(is_in_step).send().await.unwrap();
        fill(&world, "bob", 50).await;
    }
    assert_eq!(final_contents(&world).await, (50, 4));
    assert_eq!(diary(&world), ["undone", "undone"]);
}

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn loop_of_a_former_owner_ends_at_its_next_wait(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").remind().send().await.unwrap();
    fill(&world, "bob", 4).await;
    assert_eq!(final_contents(&world).await, (4, 2));
    assert_eq!(diary(&world), ["reminder"]);
}

#[abide::test(bind(Safe, Diary))]
async fn call_whose_object_is_deleted_learns_that_it_ran(world: World) {
    let ada = open_for_ada(&world).await;
    let remove = async {
        world.advance(HOUR / 3600).await;
        world.client().object::<Safe>("a").remove().await.unwrap();
    };
    let (waited, ()) = tokio::join!(ada.object::<Safe>("a").await_ten().into_future(), remove);
    assert_fails(waited, "its result is withheld");
}

#[abide::test(bind(Safe, Diary))]
async fn check_of_an_allowed_caller_adds_no_commit(world: World) {
    let ada = open_for_ada(&world).await;
    let commits_of_change = async || {
        let before = world.commits();
        fill(&world, "ada", 4).await;
        world.commits() - before
    };
    let without_waiter = commits_of_change().await;
    ada.object::<Safe>("a").await_ten().send().await.unwrap();
    world.settle().await;
    assert_eq!(commits_of_change().await, without_waiter);
}
