//! One fault of a node, link, disk or zone at a time, with each node in a network namespace. Porcupine checks the history.
//!
//! The measurement reads `E2E_NODES` and `E2E_FAULTS`, as in `E2E_NODES=3 E2E_FAULTS=BrokenLink,HungDisk`.

mod clients;
mod porcupine;

use std::time::Duration;

use e2e::cluster::Plan;
use e2e::netns::{self, Network, Place};
use e2e::{Cluster, report, told, wait};
use tokio::time::sleep;

use crate::app;
use clients::{BalancedClients, ReadMode, Request};
use porcupine::{Linearizability, Porcupine};

const ZONES: usize = 3;
/// The founder, which also leads meta.
const VICTIM: usize = 0;
/// The other end of a broken link.
const PEER: usize = 1;
/// Twice the allowed delay, so that a request that waits for the repair exceeds it.
const FAULT_TIME: Duration = Duration::from_secs(10);
const DELAY_MAX: Duration = Duration::from_secs(5);
/// The time for which the load runs before the fault, and after its repair.
const CALM: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Freeze,
    Isolate,
    LoseInbound,
    LoseOutbound,
    Flap,
    BrokenLink,
    OneWayLink,
    DiskOf100Ms,
    DiskOf500Ms,
    HungDisk,
    Zone,
}

impl Fault {
    const ALL: [Self; 12] = [
        Self::Kill,
        Self::Freeze,
        Self::Isolate,
        Self::LoseInbound,
        Self::LoseOutbound,
        Self::Flap,
        Self::BrokenLink,
        Self::OneWayLink,
        Self::DiskOf100Ms,
        Self::DiskOf500Ms,
        Self::HungDisk,
        Self::Zone,
    ];

    /// Applies the fault, and repairs it after [`FAULT_TIME`].
    async fn apply(self, cluster: &mut Cluster) {
        let network = cluster.network.as_ref().unwrap();
        let slow_disk = |time| assert!(cluster.slow_disk(VICTIM, time), "slow disks need a C compiler");
        match self {
            Self::Kill => cluster.kill(VICTIM),
            Self::Freeze => cluster.pause(VICTIM),
            Self::Isolate => network.isolate(VICTIM),
            Self::LoseInbound => network.deafen(VICTIM),
            Self::LoseOutbound => network.mute(VICTIM),
            Self::Flap => return flap(network).await,
            Self::BrokenLink => {
                network.cut(VICTIM, PEER);
                network.cut(PEER, VICTIM);
            }
            Self::OneWayLink => network.cut(PEER, VICTIM),
            Self::DiskOf100Ms => slow_disk(Duration::from_millis(100)),
            Self::DiskOf500Ms => slow_disk(Duration::from_millis(500)),
            Self::HungDisk => slow_disk(Duration::from_hours(1)),
            Self::Zone => cut_zone(network, cluster.len()),
        }
        sleep(FAULT_TIME).await;
        match self {
            Self::Kill => drop(cluster.restart(VICTIM)),
            Self::Freeze => cluster.resume(VICTIM),
            Self::DiskOf100Ms | Self::DiskOf500Ms | Self::HungDisk => {
                assert!(cluster.slow_disk(VICTIM, Duration::ZERO))
            }
            _ => cluster.network.as_ref().unwrap().heal(),
        }
    }
}

async fn flap(network: &Network) {
    const ROUNDS: u32 = 3;
    let phase = FAULT_TIME / (2 * ROUNDS);
    for _ in 0..ROUNDS {
        network.isolate(VICTIM);
        sleep(phase).await;
        network.heal();
        sleep(phase).await;
    }
}

/// Cuts the victim's zone off. Its nodes still reach each other.
fn cut_zone(network: &Network, nodes: usize) {
    let (inside, outside): (Vec<_>, Vec<_>) = (0..nodes).partition(|place| place % ZONES == VICTIM % ZONES);
    for near in inside {
        for far in &outside {
            network.cut(near, *far);
            network.cut(*far, near);
        }
    }
}

#[test]
#[ignore = "takes ten minutes, and needs a quiet machine"]
fn each_fault_delays_requests_by_at_most_5_s() {
    in_namespaces("each_fault_delays_requests_by_at_most_5_s", async |porcupine| {
        reject_planted_fault(porcupine).await;
        let sizes = told("E2E_NODES").map_or(vec![3, 5], |nodes| vec![nodes]);
        let named = |name: &str| Fault::ALL.into_iter().find(|fault| format!("{fault:?}") == name).expect(name);
        let faults =
            told("E2E_FAULTS").map_or(Fault::ALL.into(), |names: String| Vec::from_iter(names.split(',').map(named)));
        let mut failed = Vec::new();
        for fault in faults {
            for nodes in &sizes {
                let history = trial(fault, *nodes, ReadMode::Linear).await;
                let verdict = porcupine.check(&history);
                let slowest = history.iter().max_by_key(|request| request.delay()).unwrap();
                let line = format!(
                    "{fault:?} on {nodes} nodes: {verdict:?}, {} requests, the slowest took {:.1?} ({:?} through {:?})",
                    history.len(),
                    slowest.delay(),
                    slowest.kind,
                    slowest.places,
                );
                report(&line);
                if verdict != Linearizability::Ok || slowest.delay() > DELAY_MAX {
                    failed.push(line);
                }
            }
        }
        assert!(failed.is_empty(), "{failed:#?}");
    });
}

#[test]
fn history_with_a_broken_link_is_accepted_and_a_planted_fault_is_not() {
    in_namespaces("history_with_a_broken_link_is_accepted_and_a_planted_fault_is_not", async |porcupine| {
        reject_planted_fault(porcupine).await;
        let history = trial(Fault::BrokenLink, 3, ReadMode::Linear).await;
        assert_eq!(porcupine.check(&history), Linearizability::Ok);
    });
}

async fn reject_planted_fault(porcupine: &Porcupine) {
    let history = trial(Fault::Isolate, 3, ReadMode::Stale).await;
    assert_eq!(porcupine.check(&history), Linearizability::Illegal);
    report("stale reads from an isolated node: rejected");
}

fn in_namespaces(test: &str, run: impl AsyncFnOnce(&Porcupine)) {
    let Some(porcupine) = Porcupine::find() else { return };
    if netns::enter(&format!("single_faults::{test}")) == Place::Inside {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(run(&porcupine));
    }
}

/// Uses a new cluster, because an earlier fault would keep leaders away from the victim.
async fn trial(fault: Fault, nodes: usize, reads: ReadMode) -> Vec<Request> {
    let plan = Plan::new(app("register")).env("ABIDE_PARTITIONS", "10");
    let mut cluster = plan.faulty_machines().zones(ZONES).network(Network::new(nodes)).start(nodes).await;
    until_settled(&cluster).await;
    let clients = BalancedClients::start(&cluster, reads);
    sleep(CALM).await;
    fault.apply(&mut cluster).await;
    sleep(CALM).await;
    let history = clients.stop().await;
    cluster.check_alive();
    history
}

/// Waits until each node leads a partition, and each partition has a voter in each zone.
async fn until_settled(cluster: &Cluster) {
    wait::within(wait::PATIENCE * 4, Duration::from_millis(200), "the cluster has settled", || async {
        let status = cluster.status().await;
        let place = |replica: &String| cluster.place(&status, replica.split('.').next()?);
        let partitions = || status.partitions.iter().filter(|partition| partition.id != "meta");
        let leads = |node| partitions().any(|partition| partition.leader.as_ref().and_then(place) == Some(node));
        let is_spread = partitions().all(|partition| {
            let zones = || partition.members.voters.iter().filter_map(place).map(|place| place % ZONES);
            partition.members.learners.is_empty() && (0..ZONES).all(|zone| zones().any(|found| found == zone))
        });
        if is_spread && (0..cluster.len()).all(leads) { Ok(()) } else { Err(status) }
    })
    .await;
}
