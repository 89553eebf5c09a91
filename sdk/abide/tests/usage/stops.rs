//! Flows with timeouts and overlapping steps beside stops and leader moves, in virtual time.

use std::cell::RefCell;

use abide::prelude::*;
use abide::testing::cluster::{ClusterPlan, SimulatedCluster};
use abide::{Client, Registry};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};

use crate::SECOND;
use crate::rolling::Trio;

const STOP_WAIT: Duration = Duration::from_secs(20);
const SLOW: Duration = Duration::from_secs(15);
const HALF_SECOND: Duration = Duration::from_millis(500);

thread_local! {
    /// The steps that have begun, in order. A simulation runs on the thread of its test.
    static BEGUN: RefCell<Vec<String>> = RefCell::default();
}

async fn effect(id: String, length: Duration) -> Result<(), StepError> {
    BEGUN.with_borrow_mut(|begun| begun.push(id));
    sleep(length).await;
    Ok(())
}

fn begun() -> usize {
    BEGUN.with_borrow(Vec::len)
}

#[track_caller]
fn assert_none_repeated() {
    let mut ids = BEGUN.with_borrow(Clone::clone);
    ids.sort();
    let repeated: Vec<_> = ids.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| &pair[0]).collect();
    assert!(repeated.is_empty(), "{repeated:?}");
}

/// The way in which a flow limits the time of its short steps.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Deadline {
    None,
    TimeoutOfEach,
    RaceOfEach,
    TimeoutOfAll,
}

#[object]
struct Parcel {
    is_done: bool,
}

#[handlers]
impl Parcel {
    /// Runs a loop of short steps beside a slow one.
    async fn ship(&mut self, cx: &mut Flow, deadline: Deadline) -> Result<(), Terminal> {
        let shared: &Flow = cx;
        let stages = async {
            for stage in 0..12 {
                limited_step(shared, deadline, stage, HALF_SECOND).await?;
            }
            Ok::<(), Terminal>(())
        };
        let stages = async {
            match deadline {
                Deadline::TimeoutOfAll => shared.timeout(8 * SECOND, stages).await?,
                _ => stages.await,
            }
        };
        let customs = shared.run("customs", || effect(format!("{}/customs", shared.key()), SLOW));
        let (customs, stages) = shared.join(customs, stages).await;
        customs.and(stages)?;
        self.is_done = true;
        Ok(())
    }

    /// Runs steps of 2 to 3 s in eight lanes, so that some always overlap.
    async fn backfill(&mut self, cx: &mut Flow, deadline: Deadline) -> Result<(), Terminal> {
        let shared: &Flow = cx;
        let copy = |row: u32| limited_step(shared, deadline, row, 2 * SECOND + SECOND * (row * 37 % 100) / 100);
        stream::iter(0..160).map(copy).buffer_unordered(8).try_collect::<Vec<()>>().await?;
        self.is_done = true;
        Ok(())
    }

    /// The slow step ends only after the flow has renewed its lock twice.
    async fn export(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let shared: &Flow = cx;
        let export = shared.run("export", || async {
            while begun() < 2 {
                sleep(SECOND).await;
            }
            Ok(())
        });
        let renewals = async {
            for renewal in 0..2 {
                shared.sleep(5 * SECOND).await?;
                shared.run("renew", || effect(format!("renewal {renewal}"), HALF_SECOND)).await?;
            }
            Ok::<(), Terminal>(())
        };
        let (exported, renewed) = shared.join(export, renewals).await;
        exported.and(renewed)?;
        self.is_done = true;
        Ok(())
    }

    async fn scan(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let key = cx.key();
        let scan = cx.run("scan", || effect(key, SLOW));
        cx.timeout(SLOW + 2 * SECOND, scan).await??;
        self.is_done = true;
        Ok(())
    }

    async fn label(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        limited_step(cx, Deadline::TimeoutOfEach, 0, Duration::from_millis(10)).await
    }

    async fn weigh(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        for scale in 0..3 {
            limited_step(cx, Deadline::None, scale, 4 * SECOND).await?;
        }
        Ok(())
    }

    /// Runs steps one after the other, each within a timeout that a restart would use up.
    async fn sort(&mut self, cx: &mut Flow, step_ms: u64) -> Result<(), Terminal> {
        for bin in 0..6 {
            limited_step(cx, Deadline::TimeoutOfEach, bin, Duration::from_millis(step_ms)).await?;
        }
        self.is_done = true;
        Ok(())
    }

    /// Gives up on a signature that has not arrived 20 s after the first attempt to deliver.
    async fn deliver(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let shared: &Flow = cx;
        limited_step(shared, Deadline::None, 0, 12 * SECOND).await?;
        let signature = async {
            limited_step(shared, Deadline::None, 1, 12 * SECOND).await?;
            shared.signal::<()>("signature").await
        };
        self.is_done = shared.timeout(20 * SECOND, signature).await.is_err();
        Ok(())
    }

    fn is_done(&self, _cx: &Read) -> bool {
        self.is_done
    }
}

async fn limited_step(cx: &Flow, deadline: Deadline, number: u32, length: Duration) -> Result<(), Terminal> {
    let step = cx.run("stage", || effect(format!("{}/{number}", cx.key()), length));
    match deadline {
        Deadline::None | Deadline::TimeoutOfAll => step.await,
        Deadline::TimeoutOfEach => cx.timeout(length + 2 * SECOND, step).await?,
        Deadline::RaceOfEach => match cx.race(step, cx.sleep(length + 2 * SECOND)).await {
            Either::Left(result) => result,
            Either::Right(_) => Err(Terminal::new(408, "the sleep has won")),
        },
    }
}

/// Also forgets the steps of an earlier simulation.
fn registry() -> Registry {
    BEGUN.take();
    Registry::builder().bind::<Parcel>().build()
}

fn on_single_node(test: impl AsyncFnOnce(&SimulatedCluster)) {
    SimulatedCluster::run(ClusterPlan::new(registry(), 1), async |cluster| {
        cluster.add(Duration::ZERO);
        sleep(5 * SECOND).await;
        test(&cluster).await;
    });
}

async fn client_of(cluster: &SimulatedCluster) -> Client {
    cluster.ask(0, std::future::ready).await.unwrap()
}

async fn restart(cluster: &SimulatedCluster) -> Client {
    cluster.start(0);
    sleep(5 * SECOND).await;
    client_of(cluster).await
}

async fn is_done(client: &Client, key: &str) -> bool {
    client.object::<Parcel>(key).is_done().await.unwrap()
}

const DEADLINES: [Deadline; 3] = [Deadline::TimeoutOfEach, Deadline::RaceOfEach, Deadline::TimeoutOfAll];

#[test]
fn timeouts_beside_a_slow_step_survive_the_stop_of_their_leader() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(1).await;
        for deadline in DEADLINES {
            client.object::<Parcel>(format!("{deadline:?}")).ship(deadline).send().await.unwrap();
        }
        trio.advance(SECOND + SECOND / 4).await;
        trio.cluster().stop(0, STOP_WAIT).await;
        trio.advance(15 * SECOND).await;
        for deadline in DEADLINES {
            assert!(is_done(&client, &format!("{deadline:?}")).await, "{deadline:?}");
        }
        assert_none_repeated();
    });
}

#[test]
fn timeouts_beside_a_slow_step_survive_the_stop_of_a_single_node() {
    on_single_node(async |cluster| {
        let client = client_of(cluster).await;
        for deadline in DEADLINES {
            client.object::<Parcel>(format!("{deadline:?}")).ship(deadline).send().await.unwrap();
        }
        sleep(SECOND + SECOND / 4).await;
        cluster.stop(0, STOP_WAIT).await;
        let client = restart(cluster).await;
        sleep(15 * SECOND).await;
        for deadline in DEADLINES {
            assert!(is_done(&client, &format!("{deadline:?}")).await, "{deadline:?}");
        }
        assert_none_repeated();
    });
}

#[test]
fn overlapping_steps_after_a_leader_move_continue_on_the_new_leader() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(1).await;
        let deadlines = [Deadline::None, Deadline::TimeoutOfEach];
        for deadline in deadlines {
            client.object::<Parcel>(format!("{deadline:?}")).backfill(deadline).send().await.unwrap();
        }
        trio.advance(4 * SECOND).await;
        trio.lead(1).await;
        trio.advance(6 * SECOND).await;
        // Any step that still ran there would now run again.
        trio.cluster().kill(0);
        trio.advance(60 * SECOND).await;
        for deadline in deadlines {
            assert!(is_done(&client, &format!("{deadline:?}")).await, "{deadline:?}");
        }
        assert_none_repeated();
    });
}

#[test]
fn postponed_step_that_a_running_one_needs_starts_after_all() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(1).await;
        client.object::<Parcel>("a").export().send().await.unwrap();
        trio.advance(SECOND).await;
        trio.lead(1).await;
        trio.advance(80 * SECOND).await;
        assert!(is_done(&client, "a").await);
        assert_none_repeated();
    });
}

#[test]
fn single_node_that_waits_for_a_slow_step_answers_short_flows() {
    on_single_node(async |cluster| {
        let client = client_of(cluster).await;
        client.object::<Parcel>("slow").scan().send().await.unwrap();
        sleep(HALF_SECOND).await;
        let short_calls = async {
            for number in 0..13 {
                sleep(SECOND).await;
                client.object::<Parcel>(number.to_string()).label().await.unwrap();
            }
        };
        tokio::join!(cluster.stop(0, STOP_WAIT), short_calls);
        assert!(is_done(&restart(cluster).await, "slow").await);
        assert_none_repeated();
    });
}

#[test]
fn slow_steps_that_always_overlap_on_a_single_node_end_once_and_in_time() {
    // In the first case no such step has ended before the stop, so the node knows only their ages.
    for seconds_before in [1, 25] {
        on_single_node(async |cluster| {
            let client = client_of(cluster).await;
            let keys: Vec<_> = (0..seconds_before + 12).map(|number| number.to_string()).collect();
            let load = async {
                for key in &keys {
                    client.object::<Parcel>(key).scan().send().await.unwrap();
                    sleep(SECOND).await;
                }
            };
            let stop = async {
                sleep(SECOND * seconds_before - HALF_SECOND).await;
                cluster.stop(0, STOP_WAIT).await;
            };
            tokio::join!(load, stop);
            let client = restart(cluster).await;
            sleep(20 * SECOND).await;
            for key in &keys {
                assert!(is_done(&client, key).await, "{key} after {seconds_before} s");
            }
            assert_none_repeated();
        });
    }
}

#[test]
fn caller_of_a_stopping_node_gets_the_result_of_a_long_flow() {
    on_single_node(async |cluster| {
        let call = client_of(cluster).await.object::<Parcel>("a").weigh().into_future();
        let stop = async {
            sleep(HALF_SECOND).await;
            cluster.stop(0, STOP_WAIT).await;
        };
        tokio::join!(call, stop).0.unwrap();
        assert_none_repeated();
    });
    Trio::run(registry(), async |trio| {
        let call = trio.client(0).await.object::<Parcel>("b").weigh().into_future();
        let stop = async {
            sleep(HALF_SECOND).await;
            trio.cluster().stop(0, STOP_WAIT).await;
        };
        tokio::join!(call, stop).0.unwrap();
    });
    assert_none_repeated();
}

#[test]
fn single_node_with_endless_steps_stops_after_those_that_it_has() {
    on_single_node(async |cluster| {
        client_of(cluster).await.object::<Parcel>("a").backfill(Deadline::TimeoutOfEach).send().await.unwrap();
        sleep(10 * SECOND).await;
        let begun_at = Instant::now();
        cluster.stop(0, STOP_WAIT).await;
        assert!(begun_at.elapsed() < 7 * SECOND, "{:?} of virtual time", begun_at.elapsed());
        let client = restart(cluster).await;
        sleep(60 * SECOND).await;
        assert!(is_done(&client, "a").await);
        assert_none_repeated();
    });
}

#[test]
fn timeouts_of_steps_that_never_began_outlast_a_slow_restart() {
    on_single_node(async |cluster| {
        let client = client_of(cluster).await;
        // The flows start at many moments, so that the stop meets some between a timeout and its step.
        let keys: Vec<_> = (0..60).map(|number| number.to_string()).collect();
        for (number, key) in keys.iter().enumerate() {
            let step_ms = if number % 2 == 0 { 100 } else { 2_000 };
            client.object::<Parcel>(key).sort(step_ms).send().await.unwrap();
            sleep(Duration::from_millis(if number < 20 { 100 } else { 1 })).await;
        }
        cluster.stop(0, STOP_WAIT).await;
        sleep(60 * SECOND).await;
        let client = restart(cluster).await;
        sleep(15 * SECOND).await;
        for key in &keys {
            assert!(is_done(&client, key).await, "{key}");
        }
        assert_none_repeated();
    });
}

#[test]
fn deadline_around_a_postponed_step_and_a_signal_keeps_its_length() {
    on_single_node(async |cluster| {
        client_of(cluster).await.object::<Parcel>("a").deliver().send().await.unwrap();
        sleep(SECOND).await;
        cluster.stop(0, STOP_WAIT).await;
        assert_eq!(begun(), 1, "the second step is postponed");
        sleep(60 * SECOND).await;

        let client = restart(cluster).await;
        sleep(10 * SECOND).await;
        assert!(!is_done(&client, "a").await);
        sleep(10 * SECOND).await;
        assert!(is_done(&client, "a").await);
    });
}
