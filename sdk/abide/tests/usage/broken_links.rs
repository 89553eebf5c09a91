//! Calls between objects while two nodes cannot reach each other.

use abide::Registry;
use abide::prelude::*;
use abide::testing::cluster::ClusterPlan;

use crate::SECOND;
use crate::rolling::Trio;

const KEYS: usize = 8;

#[object]
struct Cell {}

#[handlers]
impl Cell {
    async fn ask(&mut self, cx: &mut Flow, other: String) -> Result<(), Terminal> {
        Ok(cx.object::<Self>(other).answer().await?)
    }

    fn answer(&mut self, _cx: &mut Turn) {}
}

#[test]
fn calls_between_objects_with_a_broken_link_complete() {
    let mut plan = ClusterPlan::new(Registry::builder().bind::<Cell>().build(), 1);
    plan.partitions = 3;
    Trio::run_planned(plan, async |trio| {
        for node in [1, 2] {
            // The first node has founded the cluster, and leads all partitions.
            trio.cluster().hand_over_if(0, node, |partition| partition.0 as usize == node);
        }
        trio.advance(2 * SECOND).await;
        trio.cluster().cut(0, 1, true);
        trio.cluster().cut(1, 0, true);

        let client = trio.client(2).await;
        for (caller, callee) in (0..KEYS).flat_map(|caller| (0..KEYS).map(move |callee| (caller, KEYS + callee))) {
            let call = client.object::<Cell>(caller.to_string()).ask(callee.to_string());
            tokio::time::timeout(6 * SECOND, call).await.expect("the call hangs").unwrap();
        }
        let reports = trio.engine(2).await.cluster().statuses();
        assert_eq!(reports.values().filter(|report| report.status.cut_off_from().is_some()).count(), 1);
    });
}
