//! The pages on objects, and on turns and flows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::testing::World;

const HOUR: Duration = Duration::from_secs(60 * 60);

// ANCHOR: object
#[object]
struct Counter {
    value: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }

    fn get(&self, _cx: &Read) -> i64 {
        self.value
    }
}
// ANCHOR_END: object

// ANCHOR: service
#[service]
struct Greeter;

#[handlers]
impl Greeter {
    fn greet(&self, _cx: &mut Turn, name: String) -> String {
        format!("Hello, {name}!")
    }
}
// ANCHOR_END: service

// ANCHOR: workflow
#[workflow(retention = "7d")]
struct Trial {
    active: bool,
}

#[handlers]
impl Trial {
    async fn run(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.active = true;
        cx.sleep(30 * 24 * HOUR).await?;
        self.active = false;
        Ok(())
    }

    fn is_active(&self, _cx: &Read) -> bool {
        self.active
    }
}
// ANCHOR_END: workflow

// ANCHOR: turn
#[object]
struct Account {
    balance: u64,
}

#[handlers]
impl Account {
    fn deposit(&mut self, _cx: &mut Turn, amount: u64) {
        self.balance += amount;
    }

    fn transfer(&mut self, cx: &mut Turn, (to, amount): (String, u64)) -> Result<(), Terminal> {
        cx.object::<Account>(to).deposit(amount).send();
        // This error also drops the message above.
        self.balance = self.balance.checked_sub(amount).ok_or(Terminal::new(409, "overdrawn"))?;
        Ok(())
    }
}
// ANCHOR_END: turn

#[derive(Default)]
struct Carrier {
    labels: Arc<AtomicU32>,
}

impl Carrier {
    async fn buy_label(&self, parcel: &str) -> std::io::Result<String> {
        tokio::task::yield_now().await;
        self.labels.fetch_add(1, Ordering::SeqCst);
        Ok(format!("label for {parcel}"))
    }
}

// ANCHOR: provided
#[object]
struct Shipment {
    label: Option<String>,
    carrier: abide::Provided<Carrier>,
}

fn server(carrier: Carrier) -> abide::ServerBuilder {
    abide::Server::builder().bind::<Shipment>().provide(carrier)
}
// ANCHOR_END: provided

#[handlers]
impl Shipment {
    async fn label(&self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.run("buy label", || async { Ok(self.carrier.buy_label(cx.key_str()).await?) }).await
    }
}

#[abide::test(world = server(Carrier::default()).into_world())]
async fn provided_carrier_reaches_a_step(world: World) {
    assert_eq!(world.client().object::<Shipment>("s1").label().await.unwrap(), "label for s1");
}

// ANCHOR: flow
#[object]
struct Parcel {
    label: Option<String>,
    carrier: abide::Provided<Carrier>,
}

#[handlers]
impl Parcel {
    async fn ship(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let label = cx.run("buy label", || async { Ok(self.carrier.buy_label(cx.key_str()).await?) }).await?;
        self.label = Some(label);
        cx.sleep(24 * HOUR).await?;
        cx.object::<Counter>("shipped").add(1).await?;
        Ok(())
    }

    fn label(&self, _cx: &Read) -> Option<String> {
        self.label.clone()
    }
}
// ANCHOR_END: flow

#[abide::test(bind(Counter, Greeter))]
async fn object_with_two_keys_has_two_states(world: World) {
    let client = world.client();
    assert_eq!(client.object::<Counter>("a").add(5).await.unwrap(), 5);
    assert_eq!(client.object::<Counter>("b").get().await.unwrap(), 0);
    assert_eq!(client.service::<Greeter>().greet("Ada".into()).await.unwrap(), "Hello, Ada!");
}

#[abide::test(bind(Trial))]
async fn workflow_within_its_retention_runs_once(world: World) {
    let trial = world.client().workflow::<Trial>("ada");
    trial.run().send().await.unwrap();
    world.advance(HOUR).await;
    assert!(trial.is_active().await.unwrap());
    assert_eq!(trial.run().await.unwrap_err().code(), 409);

    world.advance(36 * 24 * HOUR).await;
    assert_eq!(trial.run().await.unwrap_err().code(), 409);
    world.advance(2 * 24 * HOUR).await;
    trial.run().await.unwrap();
}

#[abide::test(bind(Account), crash_at_every_commit)]
async fn turn_that_fails_sends_nothing(world: World) {
    let ada = world.client().object::<Account>("ada");
    ada.deposit(100).await.unwrap();
    ada.transfer(("bob".into(), 30)).await.unwrap();
    assert_eq!(ada.transfer(("bob".into(), 71)).await.unwrap_err().code(), 409);
    world.advance(HOUR).await;
    assert_eq!(world.state::<Account>("ada").balance, 70);
    assert_eq!(world.state::<Account>("bob").balance, 30);
}

#[test]
fn flow_after_a_crash_skips_recorded_steps() {
    let carrier = Carrier::default();
    let labels = Arc::clone(&carrier.labels);
    World::builder().bind::<Counter>().bind::<Parcel>().provide(carrier).run(async |world| {
        let parcel = world.client().object::<Parcel>("p1");
        parcel.ship().send().await.unwrap();
        world.advance(HOUR).await;
        assert_eq!(parcel.label().await.unwrap().as_deref(), Some("label for p1"));
        world.crash().await;
        world.advance(24 * HOUR).await;
        assert_eq!(world.state::<Counter>("shipped").value, 1);
    });
    assert_eq!(labels.load(Ordering::SeqCst), 1);
}

#[abide::test(world = World::builder().provide(Carrier::default()), bind(Counter, Parcel))]
async fn exclusive_flow_that_sleeps_holds_its_key(world: World) {
    let parcel = world.client().object::<Parcel>("p1");
    parcel.ship().send().await.unwrap();
    parcel.ship().send().await.unwrap();
    world.advance(25 * HOUR).await;
    assert_eq!(world.state::<Counter>("shipped").value, 1);
    world.advance(24 * HOUR).await;
    assert_eq!(world.state::<Counter>("shipped").value, 2);
}
