//! `buffer_unordered` in a flow, which the guide on calls allows.

use abide::prelude::*;
use abide::testing::World;
use futures_util::stream::{self, StreamExt as _};

#[object]
struct Sorter {
    arrived: Vec<u64>,
}

#[handlers]
impl Sorter {
    fn arrive(&mut self, _cx: &mut Turn, seconds: u64) {
        self.arrived.push(seconds);
    }

    /// Returns the jobs in the order of their ends. Each end sends a message, so a replay in another order mismatches.
    async fn sort(&self, cx: &mut Flow, jobs: Vec<u64>) -> Result<Vec<u64>, Terminal> {
        let cx = &*cx;
        let work = async |seconds: u64| {
            let step = || async move {
                tokio::time::sleep(Duration::from_secs(seconds % 4)).await;
                Ok(())
            };
            cx.run(&format!("job {seconds}"), step).await?;
            cx.sleep(Duration::from_secs(seconds / 10 * 10)).await?;
            cx.object::<Self>(seconds.to_string()).arrive(seconds).await?;
            Ok::<_, Terminal>(seconds)
        };

        let mut ends = stream::iter(jobs).map(work).buffer_unordered(3);
        let mut order = Vec::new();
        while let Some(seconds) = ends.next().await {
            let seconds = seconds?;
            cx.object::<Self>("all").arrive(seconds).send();
            order.push(seconds);
        }
        Ok(order)
    }
}

#[abide::test(bind(Sorter), crash_at_every_commit)]
async fn buffer_unordered_over_crashes_replays_in_its_recorded_order(world: World) {
    let order = world.client().object::<Sorter>("a").sort(vec![93, 4, 8, 41, 2, 45]).await.unwrap();
    world.settle().await;
    assert_eq!((order.len(), order.last()), (6, Some(&93)));
    assert_eq!(world.state::<Sorter>("all").arrived, order);
}
