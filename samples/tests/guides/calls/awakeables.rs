//! The section on completing an awakeable from a turn.

use abide::prelude::*;
use abide::testing::World;

// ANCHOR: rank
#[object]
struct TaxiRank {
    waiting: Vec<AwakeableId>,
}

#[handlers]
impl TaxiRank {
    fn enqueue(&mut self, _cx: &mut Turn, rider: AwakeableId) {
        self.waiting.push(rider);
    }

    fn arrive(&mut self, cx: &mut Turn, taxi: String) -> Result<(), Terminal> {
        if self.waiting.is_empty() {
            return Err(Terminal::new(404, "no rider waits"));
        }
        cx.resolve_awakeable(self.waiting.remove(0), &taxi);
        Ok(())
    }
}

#[service]
struct Trips;

#[handlers]
impl Trips {
    async fn hail(&self, cx: &mut Flow) -> Result<String, Terminal> {
        let (id, taxi) = cx.awakeable::<String>();
        cx.object::<TaxiRank>("station").enqueue(id).send();
        taxi.await
    }
}
// ANCHOR_END: rank

#[object]
struct Dispatcher {}

#[handlers]
impl Dispatcher {
    fn turn_away(&mut self, cx: &mut Turn, rider: String) {
        cx.reject_awakeable(rider.parse().unwrap(), "the rank is closed");
    }

    fn promise_and_fail(&mut self, cx: &mut Turn, rider: AwakeableId) -> Result<(), Terminal> {
        cx.resolve_awakeable(rider, &"ghost");
        Err(Terminal::new(409, "the taxi has broken down"))
    }

    fn send_nan(&mut self, cx: &mut Turn, rider: AwakeableId) {
        cx.resolve_awakeable(rider, &f64::NAN);
    }
}

/// Starts a trip, and returns it with the id that the rank has stored.
async fn hail(world: &World) -> (InvocationId, AwakeableId) {
    let trip = world.client().service::<Trips>().hail().send().await.unwrap();
    world.advance(Duration::from_secs(600)).await;
    (trip.id, *world.state::<TaxiRank>("station").waiting.last().unwrap())
}

#[abide::test(bind(TaxiRank, Trips), crash_at_every_commit)]
async fn stored_ids_over_crashes_give_each_rider_one_taxi(world: World) {
    let client = world.client();
    let (first, _) = hail(&world).await;
    let (second, _) = hail(&world).await;
    for (trip, taxi) in [(first, "red"), (second, "blue")] {
        client.object::<TaxiRank>("station").arrive(taxi.into()).await.unwrap();
        world.settle().await;
        assert_eq!(client.invocation(trip).attach::<String>().await.unwrap(), taxi);
    }
}

#[abide::test(bind(TaxiRank, Trips, Dispatcher))]
async fn turn_without_a_change_rejects_the_awakeable(world: World) {
    let client = world.client();
    let (trip, rider) = hail(&world).await;
    client.object::<Dispatcher>("a").turn_away(rider.to_string()).await.unwrap();
    let error = client.invocation(trip).attach::<String>().await.unwrap_err();
    assert!(error.to_string().contains("the rank is closed"), "{error}");
}

#[abide::test(bind(TaxiRank, Trips, Dispatcher))]
async fn failed_turn_or_forged_id_leaves_the_awakeable_open(world: World) {
    let client = world.client();
    let (trip, rider) = hail(&world).await;
    let rank = client.object::<TaxiRank>("station");
    let dispatcher = client.object::<Dispatcher>("a");
    assert_eq!(dispatcher.promise_and_fail(rider).await.unwrap_err().code(), 409);
    assert_eq!(dispatcher.send_nan(rider).await.unwrap_err().code(), 500);
    client.transaction((rank.arrive("ghost".into()), dispatcher.promise_and_fail(rider))).await.unwrap_err();

    let without_token = AwakeableId { token: None, ..rider };
    dispatcher.turn_away(without_token.to_string()).await.unwrap();
    let cancellation = AwakeableId { signal: 1, ..without_token };
    dispatcher.turn_away(cancellation.to_string()).await.unwrap();
    world.settle().await;

    client.transaction((rank.arrive("red".into()), dispatcher.turn_away(without_token.to_string()))).await.unwrap();
    assert_eq!(client.invocation(trip).attach::<String>().await.unwrap(), "red");
}
