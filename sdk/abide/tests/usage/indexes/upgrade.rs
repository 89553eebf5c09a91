//! The rebuild of the time indexes that operators created with an earlier release.

use abide::Registry;
use abide::prelude::*;
use abide::testing::cluster::{ClusterPlan, SimulatedCluster};
use abide_model::command::Body;
use abide_model::id::PartitionId;
use abide_model::index::{IndexCommand, IndexDefinition, IndexField, IndexOrigin, ValueKind};
use tokio::time::sleep;

const PARTITIONS: u32 = 2;
/// Simulated time that covers a start and a rebuild.
const SETTLE: Duration = Duration::from_secs(60);

#[test]
fn earlier_time_index_after_an_interrupted_rebuild_is_replaced_and_stays_public() {
    let earlier = IndexDefinition {
        service: "Cart".into(),
        name: "by_at".into(),
        fields: vec![IndexField::new("at", ValueKind::Time)],
        ..IndexDefinition::default()
    };
    let upgraded = earlier.upgraded().unwrap();
    let added = IndexCommand::adding(earlier, IndexOrigin::OperatorPublic);
    let mut plan = ClusterPlan::new(Registry::builder().build(), 1);
    plan.partitions = PARTITIONS;
    SimulatedCluster::run(plan, async |cluster| {
        let node = cluster.add(Duration::ZERO);
        sleep(SETTLE).await;
        for (partition, command) in [(0, added.clone()), (1, added), (0, IndexCommand::upgrading(upgraded.clone()))] {
            let body = Body::Index(Box::new(command));
            let answer = cluster
                .with_engine(node, |engine| async move { engine.propose_in(PartitionId(partition), body).await });
            answer.await.unwrap().unwrap();
        }
        cluster.kill(node);
        cluster.start(node);
        sleep(SETTLE).await;
        let stored = cluster.with_engine(node, |engine| async move { engine.indexes().list().await }).await;
        let stored = stored.unwrap().unwrap().into_iter().map(|index| (index.definition, index.origin, index.ready));
        assert_eq!(stored.collect::<Vec<_>>(), [(upgraded, IndexOrigin::OperatorPublic, PARTITIONS)]);
    });
}
