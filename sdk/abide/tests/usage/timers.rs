//! Named timers, and the order of a turn's sends and cancellations.

use abide::Registry;
use abide::prelude::*;
use abide::testing::World;
use abide_model::hold::HoldScope;

use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

const MINUTE: Duration = Duration::from_secs(60);
const KEY: &str = "a";
const NAME: &str = "wake";

/// An operation on the object [`KEY`]. Each number is a delay in minutes, and the value that the message records.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum AlarmOrder {
    Set(u32),
    SetFlow(u32),
    SetOther(u32),
    Cancel,
    SendKeyed(u32),
    CancelKeyed,
}
use AlarmOrder::{Cancel, CancelKeyed, SendKeyed, Set, SetFlow, SetOther};

macro_rules! carry_out {
    ($cx:ident, $orders:ident) => {
        let alarm = $cx.object::<AlarmClock>(KEY);
        for order in $orders {
            match order {
                Set(minutes) => alarm.ring(minutes).set_timer(NAME, minutes * MINUTE),
                SetFlow(minutes) => alarm.count_down(minutes).set_timer(NAME, minutes * MINUTE),
                SetOther(minutes) => alarm.ring(minutes).set_timer("other", minutes * MINUTE),
                Cancel => $cx.cancel_timer::<AlarmClock>(KEY, NAME),
                SendKeyed(minutes) => {
                    alarm.ring(minutes).idempotency_key(NAME).send_after(minutes * MINUTE);
                }
                CancelKeyed => $cx.cancel(alarm.ring(0).idempotency_key(NAME).invocation_id().unwrap()),
            }
        }
    };
}

#[object]
struct AlarmClock {
    rung: Vec<u32>,
    draws: Vec<u64>,
}

#[handlers]
impl AlarmClock {
    fn in_turn(&mut self, cx: &mut Turn, orders: Vec<AlarmOrder>) {
        carry_out!(cx, orders);
    }

    async fn in_flow(&mut self, cx: &mut Flow, orders: Vec<AlarmOrder>) -> Result<(), Terminal> {
        cx.sleep(SECOND).await?;
        carry_out!(cx, orders);
        cx.sleep(SECOND).await
    }

    async fn hold(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(2 * MINUTE).await
    }

    fn set_keyed(&mut self, cx: &mut Turn, name: String) {
        cx.object::<Self>(KEY).ring(0).idempotency_key("key").set_timer_at(name, cx.now());
    }

    fn ring(&mut self, cx: &mut Turn, value: u32) {
        self.rung.push(value);
        self.draws.push(cx.random());
    }

    async fn count_down(&mut self, cx: &mut Flow, value: u32) -> Result<(), Terminal> {
        if value > 1 {
            cx.object::<Self>(KEY).count_down(value - 1).set_timer(NAME, MINUTE);
        }
        cx.sleep(SECOND).await?;
        self.rung.push(value);
        Ok(())
    }
}

/// Returns the values that the remaining timers record, and erases them.
async fn take_rung(world: &World) -> Vec<u32> {
    world.advance(10 * MINUTE).await;
    assert_eq!(world.unfinished(), []);
    let rung = world.state::<AlarmClock>(KEY).rung;
    world.erase::<AlarmClock>(KEY).await.unwrap();
    rung
}

#[test]
fn sends_and_cancellations_keep_their_order() {
    for (orders, rung) in [
        (vec![CancelKeyed, SendKeyed(1)], vec![1]),
        (vec![SendKeyed(1), CancelKeyed], vec![]),
        (vec![CancelKeyed, SendKeyed(1), CancelKeyed, SendKeyed(2)], vec![2]),
    ] {
        World::builder().bind::<AlarmClock>().run(async |world| {
            let alarm = world.client().object::<AlarmClock>(KEY);
            alarm.in_turn(vec![SendKeyed(5)]).await.unwrap();
            alarm.in_turn(orders.clone()).await.unwrap();
            assert_eq!(take_rung(&world).await, rung, "{orders:?}");
        });
    }
}

#[abide::test(bind(AlarmClock))]
async fn timer_follows_the_last_order_of_any_handler(world: World) {
    for (orders, rung) in [
        (vec![Set(1)], vec![1]),
        (vec![Set(1), Set(7)], vec![7]),
        (vec![Cancel, Set(1)], vec![1]),
        (vec![Set(1), Cancel, Cancel], vec![]),
        (vec![SetOther(1)], vec![1, 5]),
        (vec![SetFlow(3)], vec![3, 2, 1]),
    ] {
        for sender in [KEY, "b"] {
            let alarm = world.client().object::<AlarmClock>(sender);
            alarm.in_turn(vec![Set(5)]).await.unwrap();
            alarm.in_turn(orders.clone()).await.unwrap();
            assert_eq!(take_rung(&world).await, rung, "a turn of {sender}: {orders:?}");

            alarm.in_turn(vec![Set(5)]).await.unwrap();
            alarm.in_flow(orders.clone()).send().await.unwrap();
            world.advance(SECOND * 3 / 2).await;
            world.crash().await;
            assert_eq!(take_rung(&world).await, rung, "a flow of {sender}: {orders:?}");
        }
    }
}

#[abide::test(bind(AlarmClock))]
async fn due_timer_queued_after_its_canceller_never_runs(world: World) {
    let alarm = world.client().object::<AlarmClock>(KEY);
    for timer in [Set(1), SetFlow(1)] {
        for (order, rung) in [(Cancel, vec![]), (Set(0), vec![0])] {
            alarm.in_turn(vec![timer]).await.unwrap();
            alarm.hold().send().await.unwrap();
            alarm.in_turn(vec![order]).send().await.unwrap();
            assert_eq!(take_rung(&world).await, rung, "{timer:?}, {order:?}");
        }
    }
}

#[abide::test(bind(AlarmClock))]
async fn timer_that_has_fired_runs_again_with_new_random_numbers(world: World) {
    for _ in 0..2 {
        world.client().object::<AlarmClock>(KEY).in_turn(vec![Set(1)]).await.unwrap();
        world.advance(2 * MINUTE).await;
    }
    let draws = world.state::<AlarmClock>(KEY).draws;
    assert_ne!(draws[0], draws[1]);
}

#[abide::test(bind(AlarmClock))]
async fn timer_that_sets_itself_ends_with_a_cancellation_or_an_erasure(world: World) {
    let alarm = world.client().object::<AlarmClock>(KEY);
    alarm.in_turn(vec![SetFlow(2)]).await.unwrap();
    world.advance(150 * SECOND).await;
    alarm.in_turn(vec![Cancel]).await.unwrap();
    assert_eq!(take_rung(&world).await, [2]);

    alarm.in_turn(vec![SetFlow(2)]).await.unwrap();
    world.erase::<AlarmClock>(KEY).await.unwrap();
    assert!(take_rung(&world).await.is_empty());
}

#[abide::test(bind(AlarmClock))]
async fn invalid_timer_fails_its_turn(world: World) {
    let alarm = world.client().object::<AlarmClock>(KEY);
    assert_fails(alarm.set_keyed(NAME.into()).await, "cannot have an idempotency key");
    assert_fails(alarm.set_keyed("x".repeat(257)).await, "at most 256 bytes");
}

#[test]
fn cancellations_are_no_problem() {
    Trio::run(Registry::builder().bind::<AlarmClock>().build(), async |trio| {
        let client = trio.client(0).await;
        let alarm = client.object::<AlarmClock>(KEY);
        for _ in 0..6 {
            alarm.in_turn(vec![SendKeyed(1), CancelKeyed]).await.unwrap();
            let running = client.invocation(alarm.hold().send().await.unwrap().id);
            running.cancel().await.unwrap();
            assert_fails(running.attach::<()>().await, "cancelled");
        }
        trio.advance(2 * SECOND).await;
        assert_eq!(trio.engine(0).await.overview().now().await.problems, []);
    });
}

#[object]
struct Sprinkler {
    runs: u32,
}

#[handlers]
impl Sprinkler {
    fn turn_on(&mut self, cx: &mut Turn) {
        cx.object::<Self>(cx.key()).water().set_timer(NAME, SECOND);
    }

    fn turn_off(&mut self, cx: &mut Turn) {
        cx.cancel_timer::<Self>(cx.key(), NAME);
    }

    #[handler(concurrency = 1)]
    async fn water(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("pump", || async {
            tokio::time::sleep(10 * SECOND).await;
            Ok(())
        })
        .await?;
        cx.object::<Self>(cx.key()).add_runs(1).send();
        Ok(())
    }

    fn add_runs(&mut self, _cx: &mut Turn, runs: u32) -> u32 {
        self.runs += runs;
        self.runs
    }
}

#[abide::test(bind(Sprinkler))]
async fn cancellation_ends_a_timer_without_a_slot_and_spares_one_in_its_first_step(world: World) {
    let keys = ["running", "waiting"];
    for key in keys {
        world.client().object::<Sprinkler>(key).turn_on().await.unwrap();
        world.advance(2 * SECOND).await;
    }
    for key in keys {
        world.client().object::<Sprinkler>(key).turn_off().await.unwrap();
    }
    world.advance(MINUTE).await;
    assert_eq!(keys.map(|key| world.state::<Sprinkler>(key).runs), [1, 0]);
}

#[test]
fn paused_timer_that_is_replaced_runs_once() {
    Trio::run(Registry::builder().bind::<Sprinkler>().build(), async |trio| {
        let sprinkler = trio.client(0).await.object::<Sprinkler>(KEY);
        let engine = trio.engine(0).await;
        let scope = HoldScope::parse("Sprinkler/water").unwrap();
        engine.holds().pause(scope.clone(), String::new()).await.unwrap();
        for _ in 0..2 {
            sprinkler.turn_on().await.unwrap();
            trio.advance(2 * SECOND).await;
        }
        engine.holds().resume(scope).await.unwrap();
        trio.advance(MINUTE / 2).await;
        assert_eq!(sprinkler.add_runs(0).await, Ok(1));
    });
}
