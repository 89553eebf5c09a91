//! Injects temporary faults into a cluster.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::random::Random;

/// Extra time per sync on a slow disk.
const SLOW: Duration = Duration::from_millis(500);
/// Offset of a wrong clock.
const AHEAD: Duration = Duration::from_secs(3_600);

/// Single-node faults target a partition leader, except for [`Fault::KillAny`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `kill -9` of a leader's node, and a restart.
    KillLeader,
    /// `kill -9` of any node, and a restart.
    KillAny,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// Drops all peer traffic of the node. Clients still reach it.
    Isolate,
    /// Drops inbound peer traffic.
    Deafen,
    /// Drops outbound peer traffic.
    Mute,
    SlowDisk,
    /// Kills a leader and restarts it with its clock an hour ahead, then corrects the clock while it runs.
    ClockAhead,
    /// Makes the bucket unavailable while snapshots are due.
    BucketDown,
    /// SIGTERM and a restart of every node, one after another.
    RollingRestart,
    /// Drains a node until it leads nothing, then reactivates it.
    Drain,
    /// Adds a node, which causes replicas to move.
    Join,
}

/// The result of one fault injection.
#[derive(Clone, Copy, Debug)]
pub struct Blow {
    pub victim: Option<usize>,
    /// Time from the end of the fault until the cluster was healthy.
    pub recovery: Duration,
}

impl Fault {
    pub const ALL: [Self; 12] = [
        Self::KillLeader,
        Self::KillAny,
        Self::Pause,
        Self::Isolate,
        Self::Deafen,
        Self::Mute,
        Self::SlowDisk,
        Self::ClockAhead,
        Self::BucketDown,
        Self::RollingRestart,
        Self::Drain,
        Self::Join,
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "kill-leader",
            Self::KillAny => "kill-any",
            Self::Pause => "pause-leader",
            Self::Isolate => "isolate-leader",
            Self::Deafen => "leader-hears-nothing",
            Self::Mute => "leader-is-not-heard",
            Self::SlowDisk => "slow-disk-of-leader",
            Self::ClockAhead => "clock-ahead-at-restart",
            Self::BucketDown => "s3-down",
            Self::RollingRestart => "rolling-restart",
            Self::Drain => "drain-leader",
            Self::Join => "node-joins",
        }
    }

    #[must_use]
    pub fn duration(self) -> Duration {
        match self {
            Self::KillLeader | Self::KillAny => Duration::from_secs(2),
            Self::Pause | Self::Isolate | Self::Deafen | Self::Mute | Self::SlowDisk | Self::ClockAhead => {
                Duration::from_secs(5)
            }
            Self::BucketDown => Duration::from_secs(20),
            Self::RollingRestart | Self::Drain | Self::Join => Duration::ZERO,
        }
    }

    #[must_use]
    pub fn is_possible(self, cluster: &Cluster) -> bool {
        match self {
            Self::Isolate | Self::Deafen | Self::Mute => cluster.network.is_some(),
            Self::SlowDisk => cluster.slow_disk(0, Duration::ZERO),
            Self::ClockAhead => cluster.clock_ahead(0, Duration::ZERO),
            Self::BucketDown => cluster.bucket.is_some(),
            Self::KillLeader | Self::KillAny | Self::Pause | Self::RollingRestart | Self::Drain | Self::Join => true,
        }
    }

    /// Injects the fault, ends it and waits until the cluster is healthy.
    pub async fn strike(self, cluster: &mut Cluster, random: &mut Random) -> Blow {
        let victim = match self {
            Self::RollingRestart | Self::BucketDown | Self::Join => None,
            Self::KillAny => Some(random.one_of(&cluster.running())),
            _ => {
                let partitions = cluster.partitions().await;
                Some(cluster.leader_of(&random.one_of(&partitions)).await)
            }
        };
        match (self, victim) {
            (Self::Join, _) => {
                cluster.refill();
            }
            (Self::BucketDown, _) => {
                bucket(cluster).set_fault(Some(test_s3::Fault::Refused));
                tokio::time::sleep(self.duration()).await;
                bucket(cluster).set_fault(None);
            }
            (_, None) => {
                for place in cluster.running() {
                    cluster.stop(place);
                    cluster.restart(place);
                    cluster.wait_healthy().await;
                }
            }
            (Self::Drain, Some(victim)) => cluster.relieve(victim).await,
            (_, Some(victim)) => {
                self.begin(cluster, victim);
                tokio::time::sleep(self.duration()).await;
                self.end(cluster, victim);
            }
        }
        let recovery = cluster.wait_healthy().await;
        Blow { victim, recovery }
    }

    fn begin(self, cluster: &mut Cluster, victim: usize) {
        match self {
            Self::KillLeader | Self::KillAny => cluster.kill(victim),
            Self::Pause => cluster.pause(victim),
            Self::Isolate => network(cluster).isolate(victim),
            Self::Deafen => network(cluster).deafen(victim),
            Self::Mute => network(cluster).mute(victim),
            Self::SlowDisk => assert!(cluster.slow_disk(victim, SLOW), "disks cannot be made slow"),
            Self::ClockAhead => {
                cluster.kill(victim);
                assert!(cluster.clock_ahead(victim, AHEAD), "clocks cannot be made wrong");
                cluster.restart(victim);
            }
            Self::BucketDown | Self::RollingRestart | Self::Drain | Self::Join => {}
        }
    }

    fn end(self, cluster: &mut Cluster, victim: usize) {
        match self {
            Self::KillLeader | Self::KillAny => {
                cluster.restart(victim);
            }
            Self::Pause => cluster.resume(victim),
            Self::Isolate | Self::Deafen | Self::Mute => network(cluster).heal(),
            Self::SlowDisk => assert!(cluster.slow_disk(victim, Duration::ZERO), "disks cannot be made slow"),
            Self::ClockAhead => assert!(cluster.clock_ahead(victim, Duration::ZERO), "clocks cannot be made wrong"),
            Self::BucketDown | Self::RollingRestart | Self::Drain | Self::Join => {}
        }
    }

    /// Reverts any lasting change to the cluster.
    pub async fn undo(self, cluster: &mut Cluster) {
        if self == Self::Join {
            let newest = cluster.running().into_iter().max().expect("there are nodes");
            let id = cluster.drain(newest).await;
            cluster.remove(newest, &id).await;
            cluster.wait_healthy().await;
        }
    }
}

fn network(cluster: &Cluster) -> &crate::netns::Network {
    cluster.network.as_ref().expect("the cluster has a network of its own")
}

fn bucket(cluster: &Cluster) -> &test_s3::TestS3 {
    cluster.bucket.as_ref().expect("the cluster keeps snapshots in a bucket")
}
