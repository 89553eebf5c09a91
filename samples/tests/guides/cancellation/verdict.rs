//! An order that is served, withdrawn or late, whichever comes first.

use abide::prelude::*;
use abide::testing::World;

use super::HOUR;

#[object]
struct Books {
    paid: i32,
    charges: u32,
}

#[handlers]
impl Books {
    fn enter(&mut self, _cx: &mut Turn, amount: i32) {
        self.paid += amount;
        self.charges += u32::from(amount > 0);
    }
}

#[service]
struct Till;

#[handlers]
impl Till {
    fn charge(&self, cx: &mut Turn, order: String) {
        cx.object::<Books>(order).enter(1).send();
    }

    fn refund(&self, cx: &mut Turn, order: String) {
        cx.object::<Books>(order).enter(-1).send();
    }
}

// ANCHOR: verdict
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Verdict {
    Served,
    Withdrawn,
    Late,
}

#[workflow]
struct Order;

#[handlers]
impl Order {
    async fn run(&mut self, cx: &mut Flow) -> Result<Verdict, Terminal> {
        if let Some(early) = cx.promise("verdict").peek().await? {
            return Ok(early);
        }
        cx.service::<Till>().charge(cx.key()).await?;
        let verdict = match cx.timeout(HOUR, cx.promise("verdict")).await {
            Ok(verdict) => verdict?,
            Err(_) => propose(cx, Verdict::Late).await?,
        };
        if verdict != Verdict::Served {
            cx.service::<Till>().refund(cx.key()).send();
        }
        Ok(verdict)
    }

    async fn decide(&self, cx: &mut Flow, verdict: Verdict) -> Result<Verdict, Terminal> {
        propose(cx, verdict).await
    }
}

/// Returns the verdict that came first.
async fn propose(cx: &Flow, verdict: Verdict) -> Result<Verdict, Terminal> {
    match cx.promise("verdict").resolve(&verdict).await {
        Err(error) if error.is_cancelled() => Err(error),
        _ => cx.promise("verdict").await,
    }
}
// ANCHOR_END: verdict

#[abide::test(bind(Order, Till, Books))]
async fn order_withdrawn_before_it_arrives_is_never_charged(world: World) {
    let order = world.client().workflow::<Order>("a");
    assert_eq!(order.decide(Verdict::Withdrawn).await.unwrap(), Verdict::Withdrawn);
    assert_eq!(order.run().await.unwrap(), Verdict::Withdrawn);
    world.settle().await;
    assert_eq!(world.state::<Books>("a").charges, 0);
}

#[abide::test(bind(Order, Till, Books))]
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
        assert_eq!(world.state::<Books>(key).paid, i32::from(winner == Verdict::Served), "{key}");
    }
}
