//! Flows that share a callee through an idempotency key.

use abide::prelude::*;
use abide::testing::World;

use super::{Ending, HOUR, MINUTE};

#[service]
struct Studio;

#[handlers]
impl Studio {
    async fn render(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(HOUR).await
    }

    async fn publish(&self, cx: &mut Flow, patience: Duration) -> Result<(), Terminal> {
        let call = cx.service::<Studio>().render().idempotency_key("video").call();
        Ok(cx.timeout(patience, call).await??)
    }
}

async fn publish(world: &World, patience: Duration) -> InvocationId {
    let sent = world.client().service::<Studio>().publish(patience).send().await.unwrap();
    world.settle().await;
    sent.id
}

#[test]
fn shared_callee_ends_only_with_its_creator() {
    for ending in [Ending::Cancel, Ending::Kill] {
        World::builder().bind::<Studio>().run(async move |world| {
            let creator = publish(&world, 2 * HOUR).await;
            let joiner = publish(&world, 2 * HOUR).await;
            publish(&world, MINUTE).await;
            ending.interrupt(&world, joiner).await;
            world.advance(2 * MINUTE).await;
            assert_eq!(world.unfinished().len(), 2, "{ending:?}");

            ending.interrupt(&world, creator).await;
            assert!(world.unfinished().is_empty(), "{ending:?}");
        });
    }
}
