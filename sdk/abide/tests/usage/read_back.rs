//! A restart does not change acknowledged state. `serde_attributes` has the property test.

mod conversions;
mod deploys;
mod meanings;
mod refusals;
mod saves;

use abide::IndexValue;
use abide::Map;
use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;

/// The names sort in the reverse order of the variants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IndexValue)]
enum ReviewStage {
    #[default]
    Pending,
    Declined,
    Accepted,
}

#[workflow]
struct Review {
    #[index(public)]
    stage: ReviewStage,
}

#[handlers]
impl Review {
    async fn run(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.stage = ReviewStage::Pending;
        cx.sleep(60 * SECOND).await?;
        self.stage = ReviewStage::Accepted;
        Ok(())
    }
}

#[abide::test(bind(Review))]
async fn waiting_workflow_with_only_defaults_is_in_its_index(world: World) {
    let client = world.client();
    let pending = async || client.count(Review::by_stage().eq(ReviewStage::Pending)).await.unwrap().count;
    client.workflow::<Review>("a").run().send().await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(pending().await, 1);
    world.crash().await;
    assert_eq!(pending().await, 1);
    world.advance(60 * SECOND).await;
    assert_eq!(pending().await, 0);
}

#[object]
struct StageSet {
    stages: Map<ReviewStage, ()>,
}

impl StageSet {
    fn between(&self, [first, last]: [ReviewStage; 2]) -> Vec<ReviewStage> {
        self.stages.range(first..=last).map(|(stage, ())| stage).collect()
    }
}

#[handlers]
impl StageSet {
    fn add(&mut self, _cx: &mut Turn, stages: [ReviewStage; 3]) {
        self.stages.extend(stages.map(|stage| (stage, ())));
    }

    fn in_read(&self, _cx: &Read, bounds: [ReviewStage; 2]) -> Vec<ReviewStage> {
        self.between(bounds)
    }

    async fn in_flow(&mut self, cx: &mut Flow, bounds: [ReviewStage; 2]) -> Result<Vec<ReviewStage>, Terminal> {
        let stages = self.between(bounds);
        cx.sleep(60 * SECOND).await?;
        Ok(stages)
    }
}

#[abide::test(bind(StageSet))]
async fn enum_range_follows_the_order_in_which_its_bounds_ascend(world: World) {
    let declared = [ReviewStage::Pending, ReviewStage::Declined, ReviewStage::Accepted];
    let stored = [ReviewStage::Accepted, ReviewStage::Declined, ReviewStage::Pending];
    let set = world.client().object::<StageSet>("a");
    set.add(declared).await.unwrap();
    for order in [declared, stored] {
        assert_eq!(set.in_read([order[0], order[2]]).await.unwrap(), order);
        assert_eq!(set.in_flow([order[0], order[1]]).await.unwrap(), order[..2]);
    }
}
