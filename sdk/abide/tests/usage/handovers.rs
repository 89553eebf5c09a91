//! Planned moves of leaders beside flows.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::testing::cluster::{ClusterPlan, PartitionBuilds};
use abide::{Map, Registry};
use abide_model::id::{PartitionId, PartitionKey};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::SECOND;
use crate::rolling::{NODES, Trio};

const ALARMS: usize = 8;
const RINGS: u32 = 200;

#[object]
struct Alarm {
    rings: u32,
}

#[handlers]
impl Alarm {
    async fn ring(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("ring", || async { Ok(()) }).await?;
        self.rings += 1;
        if self.rings < RINGS {
            cx.object::<Self>(cx.key()).ring().set_timer("next", Duration::from_millis(1));
        }
        Ok(())
    }

    fn rings(&self, _cx: &Read) -> u32 {
        self.rings
    }
}

#[test]
fn named_timers_during_leader_moves_lose_no_handover() {
    Trio::run(Registry::builder().bind::<Alarm>().build(), async |trio| {
        let client = trio.client(0).await;
        for key in 0..ALARMS {
            client.object::<Alarm>(key.to_string()).ring().send().await.unwrap();
        }
        for turn in 1..=NODES * 2 {
            trio.lead(turn % NODES).await;
        }
        // A lease without its attempt expires in this time.
        trio.advance(10 * SECOND).await;
        assert_eq!(trio.engine(0).await.overview().now().await.problems, []);
        for key in 0..ALARMS {
            assert_eq!(client.object::<Alarm>(key.to_string()).rings().await.unwrap(), RINGS);
        }
    });
}

static RUNNING: AtomicU32 = AtomicU32::new(0);

#[object]
struct Press {}

#[handlers]
impl Press {
    #[handler(concurrency = 1)]
    async fn print(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("print", || async {
            RUNNING.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(20 * SECOND).await;
            Ok(())
        })
        .await
    }
}

#[test]
fn step_after_its_leader_has_moved_keeps_its_slot() {
    let mut plan = ClusterPlan::new(Registry::builder().bind::<Press>().build(), 1);
    plan.partitions = 2;
    Trio::run_planned(plan, async |trio| {
        trio.lead(0).await;
        let client = trio.client(0).await;
        let key_in = |partition| {
            let mut keys = (0..).map(|key: u32| key.to_string());
            keys.find(|key| PartitionId::of(PartitionKey::of(key), 2) == PartitionId(partition)).unwrap()
        };
        for partition in 0..2 {
            client.object::<Press>(key_in(partition)).print().send().await.unwrap();
        }
        trio.advance(SECOND).await;
        trio.cluster().hand_over_if(0, 1, |partition| partition == PartitionId(0));
        trio.advance(2 * SECOND).await;
        assert_eq!(RUNNING.load(Ordering::Relaxed), 1);
        trio.advance(20 * SECOND).await;
        assert_eq!(RUNNING.load(Ordering::Relaxed), 2);
    });
}

/// The keys whose step has begun, once for each start.
static BAKED: Mutex<Vec<String>> = Mutex::new(Vec::new());
const BAKING_TIME: Duration = Duration::from_secs(60);

#[object]
struct Oven {
    touches: u32,
}

#[handlers]
impl Oven {
    async fn bake(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let key = cx.key();
        cx.run("bake", || async {
            BAKED.lock().unwrap().push(key.clone());
            tokio::time::sleep(6 * SECOND).await;
            Ok(())
        })
        .await
    }

    /// Returns whether the step has ended before the timeout.
    async fn bake_within(&mut self, cx: &mut Flow, seconds: u32) -> Result<bool, Terminal> {
        let bake = cx.run("bake", || async {
            tokio::time::sleep(BAKING_TIME).await;
            Ok(())
        });
        Ok(cx.timeout(seconds * SECOND, bake).await.is_ok())
    }

    fn touch(&mut self, _cx: &mut Turn) {
        self.touches += 1;
    }
}

/// Returns a key that starts with `name` for each partition of the plan.
fn key_per_partition(name: &str, partitions: u32) -> Vec<String> {
    let key_in = |partition| {
        let mut keys = (0..).map(|number: u32| format!("{name}-{number}"));
        keys.find(|key| PartitionId::of(PartitionKey::of(key), partitions) == PartitionId(partition)).unwrap()
    };
    (0..partitions).map(key_in).collect()
}

fn ovens(seed: u64) -> ClusterPlan {
    let mut plan = ClusterPlan::new(Registry::builder().bind::<Oven>().build(), seed);
    plan.partitions = 4;
    plan
}

#[test]
fn one_slow_sync_repeats_no_step() {
    for seed in 1..=3 {
        let plan = ovens(seed);
        let keys = key_per_partition(&format!("slow-{seed}"), plan.partitions);
        let others = key_per_partition("other", plan.partitions);
        Trio::run_planned(plan, async |trio| {
            trio.lead(0).await;
            let client = trio.client(1).await;
            let calls = join_all(keys.iter().map(|key| client.object::<Oven>(key).bake().into_future()));
            let stall = async {
                trio.advance(SECOND).await;
                trio.cluster().slow_disk(0, Duration::from_secs(3_600));
                // Two partitions write during the sync, and the others are idle.
                let writes = join_all(others[..2].iter().map(|key| client.object::<Oven>(key).touch().into_future()));
                let recover = async {
                    trio.advance(Duration::from_millis(650)).await;
                    trio.cluster().slow_disk(0, Duration::ZERO);
                };
                tokio::join!(writes, recover).0
            };
            let (calls, writes) = tokio::join!(calls, stall);
            assert!(calls.iter().all(Result::is_ok) && writes.iter().all(Result::is_ok), "{calls:?} {writes:?}");
        });
        for key in &keys {
            assert_eq!(BAKED.lock().unwrap().iter().filter(|baked| *baked == key).count(), 1, "{key}");
        }
    }
}

#[test]
fn hung_disk_loses_its_leaders_and_no_timeout() {
    let plan = ovens(1);
    let keys = key_per_partition("hung", plan.partitions);
    let others = key_per_partition("other", plan.partitions);
    Trio::run_planned(plan, async |trio| {
        trio.lead(0).await;
        let client = trio.client(1).await;
        let calls = join_all(keys.iter().map(|key| client.object::<Oven>(key).bake_within(4).into_future()));
        let hang = async {
            trio.advance(SECOND).await;
            trio.cluster().slow_disk(0, Duration::from_secs(3_600));
            // The record of the handover reaches the followers only in the partitions that are idle.
            let writes = join_all(others[..2].iter().map(|key| client.object::<Oven>(key).touch().into_future()));
            timeout(SECOND, writes).await.expect("the leaders leave within a second of virtual time")
        };
        let both = timeout(10 * SECOND, async { tokio::join!(calls, hang) });
        let (calls, writes) = both.await.expect("the timeouts end the flows");
        assert!(writes.iter().all(Result::is_ok), "{writes:?}");
        assert!(calls.iter().all(|in_time| matches!(in_time, Ok(false))), "{calls:?}");
    });
}

macro_rules! shelf {
    ($module:ident, $member:ident) => {
        mod $module {
            use super::*;

            #[object]
            pub(super) struct Shelf {
                books: Map<u32, Book>,
            }

            #[derive(Clone, Serialize, Deserialize)]
            struct Book {
                #[serde(default, alias = "copies")]
                $member: u32,
            }

            #[handlers]
            impl Shelf {
                pub(super) fn put(&mut self, _cx: &mut Turn, count: u32) {
                    self.books.insert(0, Book { $member: count });
                }

                pub(super) async fn count(&self, cx: &mut Flow) -> Result<u32, Terminal> {
                    cx.run("walk", || async {
                        WALKS.fetch_add(1, Ordering::Relaxed);
                        tokio::time::sleep(15 * SECOND).await;
                        Ok(())
                    })
                    .await?;
                    Ok(self.books.get(&0).map_or(0, |book| book.$member))
                }
            }
        }
    };
}

static WALKS: AtomicU32 = AtomicU32::new(0);
shelf!(old, copies);
shelf!(new, volumes);

fn one_build_of_shelves() -> ClusterPlan {
    let mut plan = ClusterPlan::new(Registry::builder().bind::<old::Shelf>().build(), 1);
    plan.build = 1;
    plan.partition_builds = PartitionBuilds::One;
    plan
}

#[test]
fn partitions_have_an_active_build_unless_the_setting_is_mixed() {
    for builds in [PartitionBuilds::Unset, PartitionBuilds::One, PartitionBuilds::Mixed] {
        let mut plan = one_build_of_shelves();
        plan.partition_builds = builds;

        Trio::run_planned(plan, async |trio| {
            trio.advance(2 * SECOND).await;
            let view = trio.cluster().known(0).unwrap();
            let reports = view.statuses();
            let mut replicas = reports.values().flat_map(|report| &report.status.replicas);
            let has_active_build = replicas.any(|replica| replica.active_build == 1);
            assert_eq!(has_active_build, builds != PartitionBuilds::Mixed, "{builds:?}");
        });
    }
}

#[test]
fn shared_flow_of_the_old_build_reads_no_entry_of_the_new_one() {
    Trio::run_planned(one_build_of_shelves(), async |trio| {
        trio.cluster().hand_over(1, 0);
        trio.cluster().hand_over(2, 0);
        trio.advance(SECOND).await;
        let client = trio.client(0).await;
        client.object::<old::Shelf>("a").put(1).await.unwrap();
        let deploy = async {
            for node in [1, 2] {
                trio.advance(SECOND).await;
                trio.cluster().set_build(node, 2);
                trio.deploy(node, Registry::builder().bind::<new::Shelf>().build()).await;
                trio.advance(2 * SECOND).await;
            }
            trio.client(1).await.object::<new::Shelf>("a").put(7).await.unwrap();
        };
        let (count, ()) = tokio::join!(client.object::<old::Shelf>("a").count().into_future(), deploy);
        assert_eq!((count.unwrap(), WALKS.load(Ordering::Relaxed)), (7, 1));
    });
}
