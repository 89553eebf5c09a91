//! Waits whose object passes to another owner.

use abide::prelude::*;
use abide::testing::World;
use abide::{AccessOperation, Client, Log, Map};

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

    /// Reports the outcome of its wait, and empties the safe only after a success.
    async fn take_ten(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let code = cx.until(self, |safe| safe.gold >= 10).await.err().map(|error| error.code);
        // The next attempt replays the decision.
        cx.sleep(HOUR).await?;
        let paper = self.papers.get(&1).unwrap_or_default();
        note(cx, format!("error {code:?}, gold {}, {paper}", self.gold));
        if code.is_none() {
            self.gold = 0;
        }
        self.visits.push("taker".to_owned());
        Ok(())
    }

    async fn wait_twice(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        for wanted in [10, 20] {
            let code = cx.until(self, move |safe| safe.gold >= wanted).await.err().map(|error| error.code);
            note(cx, format!("error {code:?}, gold {}", self.gold));
        }
        cx.sleep(HOUR).await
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
async fn former_owner_gets_403_on_the_current_state_although_its_condition_holds(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "bob", 50).await;
    assert_eq!(final_contents(&world).await, (50, 3));
    assert_eq!(diary(&world), ["error Some(403), gold 50, deed of bob"]);
}

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn hand_over_ends_the_wait_although_its_condition_is_false(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "bob", 4).await;
    assert_eq!(final_contents(&world).await, (4, 3));
    assert_eq!(diary(&world), ["error Some(403), gold 4, deed of bob"]);
}

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn owner_that_keeps_access_continues(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "ada", 4).await;
    fill(&world, "ada", 50).await;
    assert_eq!(final_contents(&world).await, (0, 4));
    assert_eq!(diary(&world), ["error None, gold 50, deed of ada"]);
}

#[abide::test(bind(Safe, Diary))]
async fn trusted_caller_continues_under_the_next_owner(world: World) {
    fill(&world, "ada", 3).await;
    world.client().object::<Safe>("a").take_ten().send().await.unwrap();
    fill(&world, "bob", 50).await;
    assert_eq!(final_contents(&world).await, (0, 3));
    assert_eq!(diary(&world), ["error None, gold 50, deed of bob"]);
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

#[abide::test(bind(Safe, Diary), crash_at_every_commit)]
async fn refused_flow_waits_again_and_replays_its_refusal(world: World) {
    let ada = open_for_ada(&world).await;
    ada.object::<Safe>("a").wait_twice().send().await.unwrap();
    for gold in [12, 15, 25] {
        fill(&world, "bob", gold).await;
    }
    assert_eq!(final_contents(&world).await, (25, 4));
    assert_eq!(diary(&world), ["error Some(403), gold 12", "error None, gold 25"]);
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
enum RentalStage {
    #[default]
    New,
    Waiting,
    Confirmed,
    Undone,
}

#[object(authorize = Self::allows)]
struct Rental {
    owner: String,
    stage: RentalStage,
}

#[handlers]
impl Rental {
    /// The owner may place a new rental, and receive its result in every stage.
    fn allows(&self, request: &AccessRequest) -> bool {
        let is_in_time = request.operation() != AccessOperation::Invoke || self.stage == RentalStage::New;
        request.caller() == Some(self.owner.as_str()) && is_in_time
    }

    fn assign(&mut self, _cx: &mut Turn, owner: String) {
        self.owner = owner;
    }

    fn confirm(&mut self, _cx: &mut Turn) {
        self.stage = RentalStage::Confirmed;
    }

    /// Returns the owner at its end.
    async fn place(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.object::<Diary>("main").note("charged".to_owned()).await?;
        self.stage = RentalStage::Waiting;
        let waited = cx.until(self, |rental| rental.stage == RentalStage::Confirmed).await;
        if let Err(error) = waited {
            self.stage = RentalStage::Undone;
            cx.object::<Diary>("main").note(format!("refunded after {}", error.code)).await?;
        }
        Ok(self.owner.clone())
    }
}

async fn assign(world: &World, owner: &str) {
    world.client().object::<Rental>("a").assign(owner.to_owned()).await.unwrap();
    world.settle().await;
}

#[abide::test(bind(Rental, Diary), crash_at_every_commit)]
async fn undo_after_a_hand_over_writes_and_refunds(world: World) {
    assign(&world, "ada").await;
    world.client_as("ada", &[]).object::<Rental>("a").place().idempotency_key("once").send().await.unwrap();
    assign(&world, "bob").await;

    let rental = world.state::<Rental>("a");
    assert_eq!((rental.owner.as_str(), rental.stage), ("bob", RentalStage::Undone));
    assert_eq!(diary(&world), ["charged", "refunded after 403"]);
    assert!(world.unfinished().is_empty());
}

#[abide::test(bind(Rental, Diary))]
async fn result_of_an_undo_is_withheld_from_the_former_owner(world: World) {
    assign(&world, "ada").await;
    let ada = world.client_as("ada", &[]);
    let hand_over = async {
        world.advance(HOUR / 3600).await;
        assign(&world, "bob").await;
    };
    let (placed, ()) = tokio::join!(ada.object::<Rental>("a").place().into_future(), hand_over);
    assert_fails(placed, "its result is withheld");
    assert_eq!(diary(&world), ["charged", "refunded after 403"]);
}

#[abide::test(bind(Rental, Diary))]
async fn flow_that_may_start_only_in_the_first_stage_continues(world: World) {
    assign(&world, "ada").await;
    let ada = world.client_as("ada", &[]);
    let confirm = async {
        world.advance(HOUR / 3600).await;
        world.client().object::<Rental>("a").confirm().await.unwrap();
    };
    let (placed, ()) = tokio::join!(ada.object::<Rental>("a").place().into_future(), confirm);
    assert_eq!(placed.unwrap(), "ada");
    assert_eq!(diary(&world), ["charged"]);
}

#[object(authorize = Self::allows)]
struct AuctionLot {
    best_bid: u32,
    is_closed: bool,
}

#[handlers]
impl AuctionLot {
    fn allows(&self, request: &AccessRequest) -> bool {
        !self.is_closed || request.operation() != AccessOperation::Invoke
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.is_closed = true;
    }

    /// Returns whether the bid has won.
    async fn bid(&mut self, cx: &mut Flow, amount: u32) -> Result<bool, Terminal> {
        self.best_bid = self.best_bid.max(amount);
        cx.until(self, |lot| lot.is_closed).await?;
        Ok(self.best_bid == amount)
    }
}

#[abide::test(bind(AuctionLot))]
async fn closed_auction_refuses_new_bids_and_answers_the_waiting_ones(world: World) {
    let bid = async |bidder: &str, amount: u32| {
        let client = world.client_as(bidder, &[]);
        client.object::<AuctionLot>("a").bid(amount).await
    };
    let close = async {
        world.advance(HOUR / 3600).await;
        world.client().object::<AuctionLot>("a").close().await.unwrap();
    };
    let (ada, bob, ()) = tokio::join!(bid("ada", 10), bid("bob", 20), close);
    assert_eq!((ada.unwrap(), bob.unwrap()), (false, true));
    assert_fails(bid("eve", 30).await, "does not authorize");
}
