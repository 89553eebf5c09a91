//! Three simulated nodes for tests of rolling deploys.

use std::future::ready;

use abide::prelude::*;
use abide::testing::CheckReport;
use abide::testing::cluster::{ClusterPlan, IncompatibleTypes, SimulatedCluster};
use abide::{Client, Registry};
use abide_node::engine::Engine;
use tokio::time::{sleep, timeout};

use crate::SECOND;

pub(crate) const NODES: usize = 3;
const SEED: u64 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The virtual time after which a test counts as stuck.
const TEST_TIMEOUT: Duration = Duration::from_mins(20);

/// A cluster whose nodes are numbered from 0. Every node has a replica of each partition.
pub(crate) struct Trio(SimulatedCluster);

impl Trio {
    /// Starts the nodes with `registry`, and runs `test` once node 0 leads all partitions.
    pub(crate) fn run<T>(registry: Registry, test: impl AsyncFnOnce(Self) -> T) -> T {
        Self::run_seeded(registry, SEED, test)
    }

    /// Like [`Trio::run`], with another seed for the timing of disks, links and elections.
    pub(crate) fn run_seeded<T>(registry: Registry, seed: u64, test: impl AsyncFnOnce(Self) -> T) -> T {
        Self::run_planned(ClusterPlan::new(registry, seed), async |trio| {
            trio.lead(0).await;
            test(trio).await
        })
    }

    /// Runs `test` once all nodes have their replicas. No leader is pinned.
    pub(crate) fn run_planned<T>(plan: ClusterPlan, test: impl AsyncFnOnce(Self) -> T) -> T {
        SimulatedCluster::run(plan, async |cluster| {
            let start_and_test = async {
                for _ in 0..NODES {
                    cluster.add(Duration::ZERO);
                }
                while !cluster.is_whole() {
                    sleep(POLL_INTERVAL).await;
                }
                test(Self(cluster)).await
            };
            timeout(TEST_TIMEOUT, start_and_test).await.expect("the test is stuck")
        })
    }

    pub(crate) fn cluster(&self) -> &SimulatedCluster {
        &self.0
    }

    /// Returns a client of the node's current process. It does not retry, and it ends with that process.
    pub(crate) async fn client(&self, node: usize) -> Client {
        self.0.ask(node, ready).await.unwrap()
    }

    /// Returns the engine of the node's current process.
    pub(crate) async fn engine(&self, node: usize) -> Engine {
        self.0.with_engine(node, ready).await.unwrap()
    }

    /// Runs the check before a deploy of `registry` on a node.
    pub(crate) async fn check(&self, node: usize, registry: Registry) -> CheckReport {
        let check = move |engine: Engine| async move { abide_node::check_registry(&engine, registry).await };
        self.0.with_engine(node, check).await.unwrap().unwrap()
    }

    /// Restarts a node with other code, and returns once it serves. Call [`Trio::lead`] next to choose the leader.
    pub(crate) async fn deploy(&self, node: usize, registry: Registry) {
        self.0.deploy(node, registry);
        while self.0.known(node).is_none() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`Trio::deploy`], for a plan with `admits_types`.
    pub(crate) async fn try_deploy(&self, node: usize, registry: Registry) -> Result<(), IncompatibleTypes> {
        self.0.deploy(node, registry);
        self.admission(node).await
    }

    /// Waits until the cluster has admitted or refused the stored types of a node's process.
    pub(crate) async fn admission(&self, node: usize) -> Result<(), IncompatibleTypes> {
        while self.0.with_engine(node, |engine| ready(engine.holds().awaits_admission())).await != Ok(false) {
            self.0.refusal(node).map_or(Ok(()), Err)?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Moves all leaders to a node and keeps them there.
    pub(crate) async fn lead(&self, node: usize) {
        self.0.lead_all(node).await;
    }

    /// Advances virtual time. Every simulated second costs processor time, so prefer seconds to hours.
    pub(crate) async fn advance(&self, span: Duration) {
        sleep(span).await;
    }
}

mod old {
    use super::*;

    #[object]
    pub(crate) struct Diary {
        builds: Vec<u8>,
    }

    #[handlers]
    impl Diary {
        pub(crate) fn sign(&mut self, _cx: &mut Turn) -> Vec<u8> {
            self.builds.push(1);
            self.builds.clone()
        }
    }
}

mod new {
    use super::*;

    #[object]
    pub(crate) struct Diary {
        builds: Vec<u8>,
    }

    #[handlers]
    impl Diary {
        pub(crate) fn sign(&mut self, _cx: &mut Turn) -> Vec<u8> {
            self.builds.push(2);
            self.builds.clone()
        }
    }
}

#[test]
fn rolling_deploy_with_failover_and_rollback_runs_code_of_leader() {
    let old = || Registry::builder().bind::<old::Diary>().build();
    let new = || Registry::builder().bind::<new::Diary>().build();
    Trio::run(old(), async |trio| {
        // Node 2 never restarts, and forwards each call to the leader.
        let client = trio.client(2).await;
        let assert_signed = async |expected: &[u8]| {
            for key in ["a", "b", "c", "d"] {
                assert_eq!(client.object::<old::Diary>(key).sign().await.unwrap(), expected, "{key}");
            }
        };
        assert_signed(&[1]).await;
        trio.deploy(1, new()).await;
        trio.lead(1).await;
        // The controller has time to balance the leaders, but must leave them.
        trio.advance(SECOND * 15).await;
        assert_signed(&[1, 2]).await;
        trio.lead(0).await;
        assert_signed(&[1, 2, 1]).await;
        trio.lead(1).await;
        trio.deploy(1, old()).await;
        trio.lead(1).await;
        assert_signed(&[1, 2, 1, 1]).await;
        assert_eq!(trio.engine(1).await.cluster().wanted().nodes.len(), NODES);
    });
}
