//! A shelf whose buyers wait for its restocking.

use abide::prelude::*;
use abide::testing::World;

// ANCHOR: stock
#[object]
struct Stock {
    count: u32,
}

#[handlers]
impl Stock {
    async fn take(&mut self, cx: &mut Flow, wanted: u32) -> Result<(), Terminal> {
        let hour = Duration::from_secs(3600);
        cx.timeout(hour, cx.until(self, move |stock| stock.count >= wanted)).await??;
        self.count -= wanted;
        Ok(())
    }

    fn add(&mut self, _cx: &mut Turn, count: u32) {
        self.count += count;
    }
}
// ANCHOR_END: stock

#[abide::test(bind(Stock), crash_at_every_commit)]
async fn buyer_waits_for_the_restocking_or_times_out(world: World) {
    let stock = world.client().object::<Stock>("lamp");
    stock.add(1).await.unwrap();
    stock.take(3).send().await.unwrap();
    stock.add(3).await.unwrap();
    assert_eq!(stock.take(2).await.or_terminal().unwrap_err().code, 408);
    assert_eq!(world.state::<Stock>("lamp").count, 1);
}
