//! The guide on deleting and erasing.

use abide::prelude::*;
use abide::testing::World;

// ANCHOR: delete
#[object]
struct Ticket {
    text: String,
}

#[handlers]
impl Ticket {
    fn open(&mut self, _cx: &mut Turn, text: String) {
        self.text = text;
    }

    fn text(&self, _cx: &Read) -> String {
        self.text.clone()
    }

    fn discard(&mut self, cx: &mut Turn) {
        cx.delete();
    }
}
// ANCHOR_END: delete

// ANCHOR: erase
#[object]
struct Customer {
    tickets: u32,
}

#[handlers]
impl Customer {
    fn ask(&mut self, cx: &mut Turn, text: String) {
        self.tickets += 1;
        cx.object::<Ticket>(format!("{}.{}", cx.key(), self.tickets)).open(text).send();
    }

    fn forget(&mut self, cx: &mut Turn) {
        cx.erase_prefix::<Ticket>(format!("{}.", cx.key()));
        cx.erase();
    }
}
// ANCHOR_END: erase

// ANCHOR: test
#[abide::test(bind(Customer, Ticket), crash_at_every_commit)]
async fn forgotten_customer_leaves_no_ticket(world: World) {
    let ada = world.client().object::<Customer>("ada");
    ada.ask("Where is my parcel?".to_owned()).await.unwrap();
    ada.forget().await.unwrap();
    world.advance(Duration::from_secs(10)).await;
    assert_eq!(world.state::<Customer>("ada").tickets, 0);
    assert_eq!(world.state::<Ticket>("ada.1").text, "");
}
// ANCHOR_END: test

#[abide::test(bind(Ticket))]
async fn discarded_ticket_is_empty(world: World) {
    let ticket = world.client().object::<Ticket>("t");
    ticket.open("hello".to_owned()).await.unwrap();
    ticket.discard().await.unwrap();
    assert_eq!(world.state::<Ticket>("t").text, "");
}
