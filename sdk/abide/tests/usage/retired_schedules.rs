//! Deploys that rename a declared schedule.

use abide::prelude::*;
use abide::testing::cluster::{ClusterPlan, PartitionBuilds};
use abide::testing::{World, WorldBuilder};
use abide::{Registry, Schedule};

use crate::SECOND;
use crate::rolling::Trio;

const MINUTE: Duration = Duration::from_secs(60);

#[object]
struct Billing {
    /// The schedule of each run.
    runs: Vec<String>,
}

#[handlers]
impl Billing {
    fn bill(&mut self, cx: &mut Turn) {
        let name = cx.headers().iter().find(|header| header.key == "x-abide-schedule");
        self.runs.push(name.unwrap().value.clone());
    }

    fn runs(&self, _cx: &Read) -> Vec<String> {
        self.runs.clone()
    }
}

fn each_minute(name: &str) -> Schedule {
    Schedule::cron(name, "* * * * *").call("Billing", "bill").key("all")
}

fn release(name: &str) -> WorldBuilder {
    World::builder().bind::<Billing>().schedule(each_minute(name))
}

#[abide::test(world = release("old"))]
async fn renamed_schedule_runs_once_per_time_also_after_a_rollback(world: World) {
    world.advance(MINUTE + 30 * SECOND).await;
    world.deploy(release("new")).await;
    world.advance(MINUTE).await;
    let old = world.schedule("old").unwrap();
    assert_eq!((old.status(), old.upcoming(world.now(), 1)), ("retired", Vec::new()));

    world.deploy(release("old")).await;
    world.advance(MINUTE).await;
    assert_eq!(world.state::<Billing>("all").runs, ["old", "new", "old"]);
}

#[test]
fn renamed_schedule_in_a_rolling_deploy_follows_the_active_build() {
    let code = |name| Registry::builder().bind::<Billing>().__declare_schedules([name]).build();
    let mut plan = ClusterPlan::new(code("old"), 1);
    plan.build = 1;
    plan.partition_builds = PartitionBuilds::One;

    Trio::run_planned(plan, async |trio| {
        let declare = async |node, name: &'static str| {
            let declared = trio
                .cluster()
                .with_engine(node, async move |engine| engine.schedules().declare(each_minute(name)).await);
            declared.await.unwrap().unwrap();
        };
        let upgrade = async |node| {
            trio.cluster().set_build(node, 2);
            trio.deploy(node, code("new")).await;
            trio.advance(5 * SECOND).await;
            declare(node, "new").await;
        };
        let runs_in_a_minute = async || {
            let billing = trio.client(0).await.object::<Billing>("all");
            let known = billing.runs().await.unwrap().len();
            trio.advance(MINUTE).await;
            billing.runs().await.unwrap().split_off(known)
        };
        trio.advance(2 * SECOND).await;
        declare(0, "old").await;

        upgrade(2).await;
        assert_eq!(runs_in_a_minute().await, ["old"]);
        upgrade(1).await;
        assert_eq!(runs_in_a_minute().await, ["new"]);
    });
}
