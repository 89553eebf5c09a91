//! Gains, loses and transfers leaderships.
//!
//! A slow disk has these effects:
//!
//! * The node hands its leaderships to voters with better disks, even while a sync hangs. Until then, its heartbeats
//!   postpone elections, which would cut off the running steps.
//! * It notices a new leader immediately and redirects waiting requests, although a replica with a write in flight
//!   cannot act yet.
//! * It lets other nodes campaign first and reports that it should not receive leaderships.
//! * It writes periodically to detect when the disk has recovered.

use std::time::Duration;

use abide_host::HostEvent;
use abide_model::id::PartitionId;
use abide_partition::{Input, Kind, Message};
use tokio::time::Instant;

use super::successor::{self, Successor};
use super::{LocalReplica, Replicas};
use crate::clock;
use crate::cluster::wire::GroupChange;
use crate::cluster::{LastStatus, node_of};
use crate::driver::disk::Disk;
use crate::driver::fatal::Fatal;
use crate::driver::host::HostQueue;

/// Maximum age of a usable report on a peer's disk. Nodes report five times a second.
pub(crate) const REPORT_AGE_MAX: Duration = Duration::from_secs(1);
/// Time for a successor to win its election before the transfer is repeated.
const ELECTION_TIME: Duration = Duration::from_secs(1);
/// Ticks between two heartbeats, as in raft-rs.
const HEARTBEAT_TICKS: u32 = 2;
/// Ticks of one write in which a leader still sends heartbeats. With the election timeout, they outlast a handover. The
/// followers then replace a leader that has found no successor.
const STALLED_TICKS_MAX: u32 = 12;

impl LocalReplica {
    /// Counts a tick of the write in flight, and sends a leader's heartbeats if they are due.
    pub(super) fn postpone_election(&mut self) -> Result<(), Fatal> {
        self.stalled_ticks = self.stalled_ticks.saturating_add(1);
        let is_due = self.stalled_ticks <= STALLED_TICKS_MAX && self.stalled_ticks.is_multiple_of(HEARTBEAT_TICKS);
        if is_due && self.leadership().is_some() { self.handle(Input::Heartbeat) } else { Ok(()) }
    }
}

impl Replicas {
    pub(crate) fn campaign_where_alone(&mut self) -> Result<(), Fatal> {
        let mut alone = self.open.values_mut().filter(|local| local.partition.is_alone());
        alone.try_for_each(|local| local.handle(Input::Campaign))
    }

    /// Makes the leaders send heartbeats without a tick, and returns their partitions. It omits a leader whose write
    /// hangs, because its followers should replace it.
    pub(crate) fn send_heartbeats(&mut self) -> Result<Vec<PartitionId>, Fatal> {
        let mut led = Vec::new();
        for (&id, local) in &mut self.open {
            if local.leadership().is_some() && !local.partition.is_alone() && local.stalled_ticks <= STALLED_TICKS_MAX {
                local.handle(Input::Heartbeat)?;
                led.push(id);
            }
        }
        Ok(led)
    }

    /// Announces a new leadership to the handler threads and the router.
    pub(crate) fn lead(&mut self, id: PartitionId, term: u64, host: &mut HostQueue) -> Result<(), Fatal> {
        tracing::info!(partition = %id, term, "leading");
        if let Some(local) = self.open.get_mut(&id) {
            // An earlier leader's clock may have been ahead, and the timers in the log are based on it.
            clock::raise(local.partition.log_time());
            if local.offered_term != Some(term) && !local.partition.is_alone() {
                self.metrics.failed_over(id);
            }
            local.leads_since = Some(Instant::now());
            local.deposed = None;
            local.handover_at = None;
            local.rounds.void();
        }
        host.broadcast(|| HostEvent::Leading { partition: id, leadership: term });
        // Flush before requests are routed here, because output under an older leadership is refused.
        host.flush();
        self.cluster.leads(id, term, Some(self.settings.node));
        // Join a cut that began while the partition had no leader.
        self.handle(id, Input::Cut { number: self.cluster.cut() })
    }

    /// Remembers a leader's request to succeed it, because the election that follows is no failover.
    pub(crate) fn note_transfer(&mut self, id: PartitionId, message: &Message) {
        if message.kind() == Kind::TimeoutNow
            && let Some(local) = self.open.get_mut(&id)
        {
            local.offered_term = message.term.checked_add(1);
        }
    }

    /// Records that the replica follows `leader`. Returns whether it led until now.
    pub(crate) fn follow(&mut self, id: PartitionId, term: u64, leader: Option<u64>) -> bool {
        self.cluster.leads(id, term, leader.map(node_of));
        let led = self.open.get_mut(&id).and_then(|local| {
            local.rounds.void();
            local.proposed_at = None;
            local.deposed = None;
            local.handover_at = None;
            local.exports.clear();
            local.leads_since.take()
        });
        if led.is_some() {
            tracing::info!(partition = %id, term, "no longer leading");
            self.cluster.forget_leader(id, self.settings.node);
        }
        led.is_some()
    }

    /// Returns whether an unprocessed message reveals a newer leader, and routes requests there. A replica cannot
    /// process the message during a write, but its waiting requests can be redirected immediately.
    pub(crate) fn depose_early(&mut self, id: PartitionId, message: &Message) -> bool {
        let Some(local) = self.open.get_mut(&id).filter(|local| local.partition.is_writing()) else { return false };
        let Some(term) = local.partition.leading().filter(|_| local.deposed.is_none()) else { return false };
        // Only a leader sends these kinds.
        let is_from_leader = matches!(message.kind(), Kind::Append | Kind::Heartbeat);
        let is_newer = message.term > term;
        // The partition has not validated the message yet, so only a member may redirect requests.
        if !is_from_leader || !is_newer || !local.partition.members().contains(message.from) {
            return false;
        }
        local.deposed = Some(message.term);
        tracing::info!(partition = %id, leader = %node_of(message.from), term = message.term, "another node leads");
        self.cluster.leads(id, message.term, Some(node_of(message.from)));
        true
    }

    /// Changes the members of a group, if this node leads it.
    pub(crate) fn change_members(&mut self, change: GroupChange) -> Result<(), Fatal> {
        let partition = PartitionId(change.partition);
        if !self.leads(partition) {
            return Ok(());
        }
        let GroupChange { voters, learners, planned_at, .. } = change;
        self.handle(partition, Input::ChangeMembers { voters, learners, planned_at })
    }

    /// Returns the partitions whose leaders must leave a slow or almost full disk, each with its successor.
    pub(crate) fn check_disk(&mut self, disk: &mut Disk) -> Result<Vec<(PartitionId, u64)>, Fatal> {
        disk.record_wait();
        let mut moves = Vec::new();
        if self.cluster.space().is_low() {
            // A slow disk is better than a full one.
            moves.extend(self.choose_successors(Duration::MAX, "almost full"));
        }
        if let Some(healthy) = disk.take_health_change() {
            self.broadcast(|| Input::Yield(!healthy))?;
        }
        if disk.is_healthy() {
            return Ok(moves);
        }
        if disk.is_slow() {
            moves.extend(self.choose_successors(disk.delay(), "slow"));
        }
        // A voter has written before, so it has a hard state to write again.
        let idle = self.open.values_mut().find(|local| local.partition.is_voter() && !local.partition.is_writing());
        if let Some(local) = idle
            && disk.take_probe()
        {
            local.handle(Input::Probe)?;
        }
        Ok(moves)
    }

    /// Chooses a successor for each leadership in which a voter with the active build has a better disk.
    fn choose_successors(&mut self, own_delay: Duration, fault: &str) -> Vec<(PartitionId, u64)> {
        let reports = self.cluster.statuses();
        let mut moves = Vec::new();
        for (id, local) in &mut self.open {
            if local.leadership().is_none() || local.partition.is_alone() {
                continue;
            }
            let is_electing = local.handover_at.is_some_and(|at| at.elapsed() < ELECTION_TIME);
            if is_electing {
                continue;
            }
            let stats = local.partition.stats();
            let follows = |of: &&abide_partition::FollowerProgress| {
                of.active && of.matched > 0 && !of.snapshot && stats.members.voters.contains(&of.replica)
            };
            let candidates = stats.progress.iter().filter(follows).filter_map(|progress| {
                let report = reports.get(&node_of(progress.replica)).filter(|report| can_lead(report))?;
                if !local.partition.active_build().admits(report.status.handlers_build) {
                    return None;
                }
                Some(Successor {
                    replica: progress.replica,
                    matched: progress.matched,
                    delay: Duration::from_millis(report.status.disk_delay_ms),
                    leads: report.status.replicas.iter().filter(|replica| replica.leads).count(),
                })
            });
            let Some(candidate) = successor::choose(candidates, stats.last, own_delay) else { continue };
            if local.handover_at.replace(Instant::now()).is_none() {
                tracing::info!(partition = %id, to = %node_of(candidate), "transferring leadership: the disk is {fault}");
            }
            moves.push((*id, candidate));
        }
        moves
    }
}

fn can_lead(report: &LastStatus) -> bool {
    report.connected && report.at.elapsed() < REPORT_AGE_MAX && !report.status.stopping && !report.status.disk_low
}
