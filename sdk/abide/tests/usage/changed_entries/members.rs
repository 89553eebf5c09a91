//! Entries with members that the writing build does not know.

use abide::Map;
use abide::prelude::*;
use abide::testing::World;
use serde_json::{Value, json};

use crate::SECOND;

#[object(name = "Theatre")]
struct WideTheatre {
    seats: Map<u8, Value>,
}

#[handlers]
impl WideTheatre {
    fn swap(&mut self, _cx: &mut Turn, booking: Value) -> Option<Value> {
        self.seats.insert(1, booking)
    }
}

#[derive(Serialize, Deserialize)]
struct SeatHolder {
    #[serde(alias = "surname")]
    name: String,
}

#[derive(Serialize, Deserialize)]
struct SeatBooking {
    guest: SeatHolder,
    payer: SeatHolder,
}

#[object]
struct Theatre {
    seats: Map<u8, SeatBooking>,
}

#[handlers]
impl Theatre {
    async fn pass_on(&mut self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        let booking = self.seats.get(&1).unwrap();
        self.seats.insert(1, SeatBooking { guest: SeatHolder { name }, ..booking });
        cx.sleep(3_600 * SECOND).await
    }
}

#[abide::test(bind(WideTheatre))]
async fn overwritten_entry_keeps_unknown_members_only_in_unchanged_parts(world: World) {
    let wide = world.client().object::<WideTheatre>("t");
    let ada = json!({ "surname": "ada", "phone": 7 });
    wide.swap(json!({ "guest": ada, "payer": ada })).await.unwrap();
    world.deploy(World::builder().bind::<Theatre>().accept_loss("Theatre.seats")).await;
    world.client().object::<Theatre>("t").pass_on("bob".to_owned()).await.unwrap();
    world.deploy(World::builder().bind::<WideTheatre>()).await;
    let expected = json!({ "guest": { "name": "bob" }, "payer": { "name": "ada", "phone": 7 } });
    assert_eq!(wide.swap(json!({})).await.unwrap(), Some(expected));
}
