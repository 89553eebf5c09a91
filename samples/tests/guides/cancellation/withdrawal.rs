//! An order that is accepted, withdrawn or late, whichever comes first.

use abide::prelude::*;
use abide::testing::World;

use super::HOUR;

#[object]
struct Payment {
    is_paid: bool,
    charges: u32,
}

#[handlers]
impl Payment {
    fn charge(&mut self, _cx: &mut Turn) {
        self.is_paid = true;
        self.charges += 1;
    }

    fn refund_if_paid(&mut self, _cx: &mut Turn) {
        self.is_paid = false;
    }
}

#[object]
struct Kitchen {
    orders: Vec<String>,
}

#[handlers]
impl Kitchen {
    fn prepare(&mut self, _cx: &mut Turn, order: String) {
        self.orders.push(order);
    }
}

// ANCHOR: order
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
enum Stage {
    #[default]
    New,
    Waiting,
    Cooking,
    Withdrawn,
    Unanswered,
}

#[object]
struct Order {
    stage: Stage,
}

#[handlers]
impl Order {
    async fn place(&mut self, cx: &mut Flow) -> Result<Stage, Terminal> {
        if self.stage != Stage::New {
            return Ok(self.stage);
        }
        cx.object::<Payment>(cx.key()).charge().await?;
        self.stage = Stage::Waiting;
        cx.object::<Kitchen>("main").prepare(cx.key()).send();

        // Other handlers run during this wait, and `self` is current afterwards.
        let answer = cx.timeout(HOUR, cx.until(self, |order| order.stage != Stage::Waiting)).await;
        if !matches!(answer, Ok(Ok(()))) {
            self.stage = Stage::Unanswered;
        }
        if self.stage != Stage::Cooking {
            cx.object::<Payment>(cx.key()).refund_if_paid().send();
        }
        Ok(self.stage)
    }

    fn accept(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.advance(&[Stage::Waiting], Stage::Cooking)
    }

    fn withdraw(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.advance(&[Stage::New, Stage::Waiting], Stage::Withdrawn)
    }

    fn advance(&mut self, from: &[Stage], to: Stage) -> Result<(), Terminal> {
        if !from.contains(&self.stage) {
            return Err(Terminal::new(409, format!("the order is {:?}", self.stage)));
        }
        self.stage = to;
        Ok(())
    }
}
// ANCHOR_END: order

#[abide::test(bind(Order, Payment, Kitchen))]
async fn order_withdrawn_before_it_arrives_is_never_charged(world: World) {
    let order = world.client().object::<Order>("a");
    order.withdraw().await.unwrap();
    assert_eq!(order.place().await.unwrap(), Stage::Withdrawn);
    world.settle().await;
    assert_eq!(world.state::<Payment>("a").charges, 0);
    assert!(world.state::<Kitchen>("main").orders.is_empty());
}

#[abide::test(bind(Order, Payment, Kitchen), crash_at_every_commit)]
async fn order_with_several_answers_follows_the_first(world: World) {
    let cases = [
        ("accepted", HOUR / 2, true, Stage::Cooking),
        ("withdrawn", HOUR / 2, false, Stage::Withdrawn),
        ("late", 2 * HOUR, true, Stage::Unanswered),
    ];
    for (key, wait, is_kitchen_first, stage) in cases {
        let order = world.client().object::<Order>(key);
        order.place().send().await.unwrap();
        world.advance(wait).await;
        let is_accepted = is_kitchen_first && order.accept().await.is_ok();
        let is_withdrawn = order.withdraw().await.is_ok();
        assert!(order.accept().await.is_err());
        world.settle().await;
        assert_eq!([is_accepted, is_withdrawn], [stage == Stage::Cooking, stage == Stage::Withdrawn], "{key}");
        assert_eq!(world.state::<Order>(key).stage, stage);
        assert_eq!(world.state::<Payment>(key).is_paid, is_accepted, "{key}");
    }
}

#[abide::test(bind(Order, Payment, Kitchen), cancel_at_every_await)]
async fn order_cancelled_at_any_point_is_paid_only_if_accepted(world: World) {
    let order = world.client().object::<Order>("a");
    order.place().send().await.unwrap();
    world.advance(HOUR / 2).await;
    let is_accepted = order.accept().await.is_ok();
    world.settle().await;
    assert_eq!(world.state::<Payment>("a").is_paid, is_accepted);
}
