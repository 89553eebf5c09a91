//! The guide on cancellation.

mod withdrawal;

use std::collections::BTreeSet;
use std::error::Error;

use abide::prelude::*;
use abide::testing::World;

const HOUR: Duration = Duration::from_secs(60 * 60);

#[object]
struct Hotel {
    held: BTreeSet<String>,
}

#[handlers]
impl Hotel {
    fn hold(&mut self, _cx: &mut Turn, trip: String) {
        self.held.insert(trip);
    }

    fn release(&mut self, _cx: &mut Turn, trip: String) {
        self.held.remove(&trip);
    }
}

#[object]
struct Airline {
    tickets: u32,
}

#[handlers]
impl Airline {
    async fn issue(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(2 * HOUR).await?;
        self.tickets += 1;
        Ok(())
    }
}

#[object]
struct Trip {
    hotel: Option<String>,
}

#[handlers]
impl Trip {
    // ANCHOR: undo
    async fn book(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let result = self.reserve(cx, "ritz").await;
        if result.is_err()
            && let Some(hotel) = self.hotel.take()
        {
            cx.shield(cx.object::<Hotel>(hotel).release(cx.key())).await?;
        }
        result
    }

    // ANCHOR: helper
    #[abide::helper]
    async fn reserve(&mut self, cx: &Flow, hotel: &str) -> Result<(), Terminal> {
        self.hotel = Some(hotel.to_owned());
        cx.object::<Hotel>(hotel).hold(cx.key()).await?;
        cx.object::<Airline>("main").issue().await.or_terminal()
    }
    // ANCHOR_END: helper
    // ANCHOR_END: undo

    // ANCHOR: shield
    async fn move_to(&mut self, cx: &mut Flow, hotel: String) -> Result<(), Terminal> {
        cx.shield(self.swap_rooms(cx, hotel)).await
    }

    #[abide::helper]
    async fn swap_rooms(&mut self, cx: &Flow, hotel: String) -> Result<(), Terminal> {
        cx.object::<Hotel>(&hotel).hold(cx.key()).await?;
        if let Some(earlier) = self.hotel.replace(hotel) {
            cx.object::<Hotel>(earlier).release(cx.key()).await?;
        }
        Ok(())
    }
    // ANCHOR_END: shield

    // ANCHOR: timeout
    async fn fly_soon(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let ticket = cx.object::<Airline>("main").issue().send();
        let id = ticket.invocation_id().await?;
        match cx.timeout(HOUR, cx.attach(id)).await {
            Ok(result) => result,
            Err(elapsed) => {
                cx.cancel(id);
                Err(elapsed.into())
            }
        }
    }
    // ANCHOR_END: timeout

    async fn stop_waiting(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.timeout(HOUR, cx.object::<Airline>("main").issue()).await?.or_terminal()
    }
}

// ANCHOR: client
async fn cancel_booking(client: &Client, booking: InvocationId) -> Result<(), Box<dyn Error>> {
    client.invocation(booking).cancel().await?;
    Ok(())
}
// ANCHOR_END: client

#[object]
struct Cart {
    items: u32,
    reminders: u32,
}

#[handlers]
impl Cart {
    // ANCHOR: delayed
    /// Reminds the customer an hour after the last item.
    fn add(&mut self, cx: &mut Turn) {
        self.items += 1;
        cx.object::<Cart>(cx.key()).remind().set_timer("reminder", HOUR);
    }

    fn check_out(&mut self, cx: &mut Turn) {
        self.items = 0;
        cx.cancel_timer::<Cart>(cx.key(), "reminder");
    }
    // ANCHOR_END: delayed

    fn remind(&mut self, _cx: &mut Turn) {
        self.reminders += 1;
    }
}

/// Returns a booking that holds the hotel and waits for the airline.
async fn waiting_booking(world: &World) -> InvocationId {
    let booking = world.client().object::<Trip>("rome").book().send().await.unwrap();
    world.advance(HOUR).await;
    assert_eq!(world.state::<Hotel>("ritz").held.len(), 1);
    assert_eq!(world.state::<Trip>("rome").hotel.as_deref(), Some("ritz"));
    booking.id
}

#[abide::test(bind(Trip, Hotel, Airline))]
async fn cancelled_flow_cleans_up_and_cancels_its_callee(world: World) {
    let booking = waiting_booking(&world).await;
    cancel_booking(&world.client(), booking).await.unwrap();
    assert_eq!(world.client().invocation(booking).attach::<()>().await.unwrap_err().code(), 409);
    world.advance(3 * HOUR).await;
    assert!(world.state::<Hotel>("ritz").held.is_empty());
    assert_eq!(world.state::<Airline>("main").tickets, 0);
}

#[abide::test(bind(Trip, Hotel, Airline))]
async fn killed_flow_skips_its_clean_up(world: World) {
    let booking = waiting_booking(&world).await;
    world.client().invocation(booking).kill().await.unwrap();
    world.advance(3 * HOUR).await;
    assert_eq!(world.state::<Hotel>("ritz").held.len(), 1);
    assert_eq!(world.state::<Airline>("main").tickets, 0);
}

// ANCHOR: test
#[abide::test(bind(Trip, Hotel, Airline), cancel_at_every_await)]
async fn room_is_held_only_for_a_booked_trip(world: World) {
    let result = world.client().object::<Trip>("rome").book().await;
    world.settle().await;
    assert_eq!(world.state::<Hotel>("ritz").held.contains("rome"), result.is_ok());
    assert_eq!(world.state::<Trip>("rome").hotel.is_some(), result.is_ok());
}
// ANCHOR_END: test

#[abide::test(bind(Trip, Hotel), crash_at_every_commit, cancel_at_every_await)]
async fn shielded_move_holds_exactly_one_room(world: World) {
    for hotel in ["ritz", "savoy"] {
        world.client().object::<Trip>("rome").move_to(hotel.to_owned()).await.unwrap();
    }
    assert_eq!(["ritz", "savoy"].map(|hotel| world.state::<Hotel>(hotel).held.len()), [0, 1]);
}

#[abide::test(bind(Trip, Airline))]
async fn timeout_alone_leaves_the_callee_running(world: World) {
    assert_eq!(world.client().object::<Trip>("rome").stop_waiting().await.unwrap_err().code(), 408);
    world.advance(3 * HOUR).await;
    assert_eq!(world.state::<Airline>("main").tickets, 1);
}

#[abide::test(bind(Trip, Airline))]
async fn timeout_with_cancel_stops_the_callee(world: World) {
    assert_eq!(world.client().object::<Trip>("rome").fly_soon().await.unwrap_err().code(), 408);
    world.advance(3 * HOUR).await;
    assert_eq!(world.state::<Airline>("main").tickets, 0);
}

#[abide::test(bind(Trip, Airline))]
async fn cancelled_flow_leaves_its_sends_running(world: World) {
    let flight = world.client().object::<Trip>("rome").fly_soon().send().await.unwrap();
    world.advance(HOUR / 2).await;
    cancel_booking(&world.client(), flight.id).await.unwrap();
    world.advance(3 * HOUR).await;
    assert_eq!(world.state::<Airline>("main").tickets, 1);
}

#[abide::test(bind(Cart))]
async fn cancelled_delayed_message_never_runs(world: World) {
    let cart = world.client().object::<Cart>("ada");
    cart.add().await.unwrap();
    world.advance(HOUR / 2).await;
    cart.add().await.unwrap();
    world.advance(2 * HOUR).await;
    assert_eq!(world.state::<Cart>("ada").reminders, 1);
}

#[abide::test(bind(Cart))]
async fn only_abandoned_carts_get_a_reminder(world: World) {
    let cart = world.client().object::<Cart>("ada");
    for pause in [2 * HOUR, 2 * HOUR, HOUR / 2] {
        cart.add().await.unwrap();
        world.advance(pause).await;
        cart.check_out().await.unwrap();
    }
    world.advance(2 * HOUR).await;
    assert_eq!(world.state::<Cart>("ada").reminders, 2);
}
