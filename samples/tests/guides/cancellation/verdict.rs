//! An order that is served, withdrawn or late, whichever comes first.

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

// ANCHOR: verdict
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Verdict {
    Served,
    Withdrawn,
    Late,
    Failed,
}

#[workflow]
struct Order;

#[handlers]
impl Order {
    async fn run(&mut self, cx: &mut Flow) -> Result<Verdict, Terminal> {
        // An error or an operator's cancellation must also end in a verdict and a refund.
        let proposal = charge_and_wait(cx).await.unwrap_or(Verdict::Failed);
        let verdict = cx.shield(propose(cx, proposal)).await?;
        if verdict != Verdict::Served {
            cx.object::<Payment>(cx.key()).refund_if_paid().send();
        }
        Ok(verdict)
    }

    async fn decide(&self, cx: &mut Flow, verdict: Verdict) -> Result<Verdict, Terminal> {
        cx.shield(propose(cx, verdict)).await
    }
}

async fn charge_and_wait(cx: &Flow) -> Result<Verdict, Terminal> {
    if let Some(early) = cx.promise("verdict").peek().await? {
        return Ok(early);
    }
    cx.object::<Payment>(cx.key()).charge().await?;
    // The kitchen learns of the order only now, so it never serves one whose charge fails.
    cx.object::<Kitchen>("main").prepare(cx.key().to_owned()).send();
    cx.timeout(HOUR, cx.promise("verdict")).await.unwrap_or(Ok(Verdict::Late))
}

/// Returns the verdict that came first.
async fn propose(cx: &Flow, verdict: Verdict) -> Result<Verdict, Terminal> {
    match cx.promise("verdict").resolve(&verdict).await {
        Ok(()) => Ok(verdict),
        Err(_) => cx.promise("verdict").await,
    }
}
// ANCHOR_END: verdict

#[abide::test(bind(Order, Payment, Kitchen))]
async fn order_withdrawn_before_it_arrives_is_never_charged(world: World) {
    let order = world.client().workflow::<Order>("a");
    assert_eq!(order.decide(Verdict::Withdrawn).await.unwrap(), Verdict::Withdrawn);
    assert_eq!(order.run().await.unwrap(), Verdict::Withdrawn);
    world.settle().await;
    assert_eq!(world.state::<Payment>("a").charges, 0);
    assert!(world.state::<Kitchen>("main").orders.is_empty());
}

#[abide::test(bind(Order, Payment, Kitchen))]
async fn order_with_several_verdicts_follows_the_first(world: World) {
    let cases = [
        ("served", HOUR / 2, [Verdict::Served, Verdict::Withdrawn], Verdict::Served),
        ("withdrawn", HOUR / 2, [Verdict::Withdrawn, Verdict::Served], Verdict::Withdrawn),
        ("late", 2 * HOUR, [Verdict::Served, Verdict::Withdrawn], Verdict::Late),
    ];
    for (key, wait, proposals, winner) in cases {
        let order = world.client().workflow::<Order>(key);
        order.run().send().await.unwrap();
        world.advance(wait).await;
        for proposal in proposals {
            assert_eq!(order.decide(proposal).await.unwrap(), winner);
        }
        world.settle().await;
        assert_eq!(world.state::<Payment>(key).is_paid, winner == Verdict::Served, "{key}");
    }
}

#[abide::test(bind(Order, Payment, Kitchen), cancel_at_every_await)]
async fn order_cancelled_at_any_point_is_paid_only_if_served(world: World) {
    let order = world.client().workflow::<Order>("a");
    order.run().send().await.unwrap();
    world.advance(HOUR / 2).await;
    let verdict = order.decide(Verdict::Served).await.unwrap();
    world.settle().await;
    assert_eq!(world.state::<Payment>("a").is_paid, verdict == Verdict::Served);
}
