//! Orders that already waited for their ticket when the shop got the turn `ship`.

use abide::prelude::*;
use abide::testing::World;
use samples::checkout::{self, Cart, Charge, CheckoutError, Confirmation, Receipt, Reservation, Status, Stock};

use super::{cart, levels, open, shop, status};

/// Stands in for the shop's payments, whose provider only the sample can create.
#[service]
struct Payments;

#[handlers]
impl Payments {
    #[handler(private, retention = "30d")]
    async fn charge(&self, _cx: &mut Flow, charge: Charge) -> Receipt {
        Receipt { order: charge.order, amount: charge.amount }
    }
}

#[object]
struct Order {
    status: Status,
}

#[handlers]
impl Order {
    /// Writes the journal of the previous release, up to its wait.
    async fn place(&mut self, cx: &mut Flow, cart: Cart) -> Result<Confirmation, CheckoutError> {
        let line = &cart.lines[0];
        let wanted = Reservation { order: cx.key(), quantity: line.quantity };
        let amount = cx.object::<Stock>(&line.item).reserve(wanted).await?;

        let charge = Charge { order: cx.key(), amount };
        let payment = cx.service::<Payments>().charge(charge).idempotency_key(cx.key()).send();
        let receipt: Receipt = cx.attach(payment.invocation_id().await?).await?;

        let (ticket, packed) = cx.awakeable::<String>();
        self.status = Status::Packing { ticket: ticket.to_string() };
        let packed = cx.timeout(Duration::from_secs(3 * 24 * 60 * 60), packed).await;
        let tracking = packed.map_err(|_elapsed| CheckoutError::NotPacked)??;
        Ok(Confirmation { charged: receipt.amount, tracking })
    }
}

#[test]
fn order_that_waits_for_its_ticket_completes_after_the_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    World::builder().bind::<Stock>().bind::<Payments>().bind::<Order>().run(async |world| {
        let client = open(&world, dir.path()).await;
        let placed = client.object::<Order>("o-1").place(cart(&[("lamp", 2)])).send().await.unwrap();
        world.advance(Duration::from_secs(60)).await;
        world.deploy(shop(dir.path())).await;

        let Status::Packing { ticket } = status(&client, "o-1").await else { panic!("the order has no ticket") };
        world.resolve_awakeable(ticket.parse().unwrap(), &"parcel-7").await.unwrap();
        let confirmation: Confirmation = client.invocation(placed.id).attach().await.unwrap();
        assert_eq!(confirmation, Confirmation { charged: 4_000, tracking: "parcel-7".to_owned() });

        world.settle().await;
        assert_eq!(levels(&client, "lamp").await, (3, 0));
        let late = client.object::<checkout::Order>("o-1").withdraw("too late".to_owned()).await;
        assert_eq!(late.unwrap_err().code(), 409);
    });
}
