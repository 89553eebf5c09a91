//! A cluster whose row has a level below the floor, because it rises only while all nodes run.

use abide_model::codec;
use abide_model::hold::HoldScope;
use abide_model::table::{Applied, Holds};
use abide_model::view::View as _;
use abide_sdk::Registry;

use crate::headless::{Counter, Headless};

const OLD_LEVEL: u32 = 12;

#[tokio::test]
async fn node_with_an_old_row_runs_at_the_floor() {
    let floor = u32::from(codec::FLOOR);
    let node = Headless::founded_at(Registry::builder().bind::<Counter>().build(), OLD_LEVEL).await;
    let engine = &node.engine;

    // The meta group stores pauses only from level 14.
    engine.holds().pause(HoldScope::parse("Counter/a/*").unwrap(), String::new()).await.unwrap();

    let holds = engine.access().read_meta(|view| view.get::<Holds>(&())).await.unwrap().unwrap();
    assert_eq!(holds.holds.len(), 1);
    let applied = engine.access().read_meta(|view| view.get::<Applied>(&())).await.unwrap().unwrap();
    assert_eq!(applied.entry_version, floor);
    assert_eq!((engine.cluster().wanted().cluster.features, engine.cluster().level().0), (OLD_LEVEL, floor));
    node.stop().unwrap();
}
