//! The guide to eager steps.

use abide::prelude::*;
use abide::testing::World;

async fn fetch(path: String) -> Result<usize, StepError> {
    tokio::time::sleep(Duration::from_millis(1)).await;
    Ok(path.len())
}

async fn publish(_total: usize) -> Result<(), StepError> {
    tokio::time::sleep(Duration::from_millis(1)).await;
    Ok(())
}

#[service]
struct Quotes;

#[handlers]
impl Quotes {
    // ANCHOR: reads
    #[handler(eager_steps = true)]
    async fn quote(&self, cx: &mut Flow, item: String) -> Result<usize, Terminal> {
        let price = cx.run("price", || fetch(format!("/prices/{item}"))).await?;
        let shipping = cx.run("shipping", || fetch(format!("/shipping/{price}"))).await?;
        let tax = cx.run("tax", || fetch(format!("/taxes/{}", price + shipping))).await?;
        Ok(price + shipping + tax)
    }
    // ANCHOR_END: reads

    #[handler(eager_steps = true)]
    async fn offer(&self, cx: &mut Flow, item: String) -> Result<usize, Terminal> {
        // ANCHOR: save
        let total = self.quote(cx, item).await?;
        // Every execution of the next step gets the same total.
        cx.save().await?;
        cx.run("publish", || publish(total)).await?;
        // ANCHOR_END: save
        Ok(total)
    }
}

#[abide::test(bind(Quotes), crash_at_every_commit)]
async fn offer_survives_crashes(world: World) {
    assert_eq!(world.client().service::<Quotes>().offer("tea".into()).await.unwrap(), 32);
}
