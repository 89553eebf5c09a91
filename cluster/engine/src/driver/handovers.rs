//! Moves leaders in a planned way: for the placement, for the active build, after a link has broken, and before a stop.
//!
//! A handover closes the partition, records its running attempts in the log, and then transfers the leadership. The
//! attempts finish their steps on this node (decision 0043). A leader with a slow or full disk waits only briefly
//! for the record, because that disk may hang.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::active_build::ActiveBuildRow;
use abide_model::command::{Body, Command};
use abide_model::handover::{DrainMode, Handover};
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::{NodeState, Ready};
use abide_model::view::View as _;
use abide_partition::{FollowerProgress, Input, Partition};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::builds::{self, LiveVoter};
use super::fatal::{Fatal, check_read};
use super::host::HostQueue;
use super::replicas::{BEHIND_MAX, REPORT_AGE_MAX, Replicas};
use super::shared::Shared;
use crate::cluster::{Cluster, LastStatus, node_of};

/// Time after which a leader whose successor has not taken over starts attempts again. It exceeds an election timeout.
const TRANSFER_TIME: Duration = Duration::from_secs(1);
/// Time for which a leader with a slow or full disk waits for its record. It delays the escape from a disk that hangs.
const URGENT_RECORD_TIME: Duration = Duration::from_millis(300);
/// Time after which a fenced leader activates its own build, because the partition would otherwise stay unavailable.
const FENCED_TIME_MAX: Duration = Duration::from_secs(5);

type Reports = BTreeMap<NodeId, LastStatus>;

struct Departure {
    term: u64,
    to: u64,
    phase: DeparturePhase,
    /// The time at which the leadership moves even if the record has not committed.
    deadline: Option<Instant>,
}

/// A ticket is the [`Partition::ticket`] of the record that must commit first.
enum DeparturePhase {
    Announcing {
        ticket: u64,
    },
    Transferring {
        since: Instant,
    },
    /// No step may start before the record has committed, because the next leader would not report its repetition.
    Withdrawing {
        ticket: u64,
    },
}

pub(super) struct Handovers {
    build: u64,
    departures: BTreeMap<PartitionId, Departure>,
    fenced_since: BTreeMap<PartitionId, Instant>,
    /// Set permanently when the node begins to stop. The senders are notified once no leadership is left to hand over.
    retiring: Option<Vec<oneshot::Sender<()>>>,
    /// Set once the stopping node has closed the partitions that it still leads.
    stays_closed: bool,
    cluster: Cluster,
}

impl Handovers {
    pub(super) fn new(shared: &Shared) -> Self {
        Self {
            build: shared.settings.build,
            departures: BTreeMap::new(),
            fenced_since: BTreeMap::new(),
            retiring: None,
            stays_closed: false,
            cluster: shared.cluster.clone(),
        }
    }

    pub(super) fn is_retiring(&self) -> bool {
        self.retiring.is_some()
    }

    /// Hands a partition to the replica `to`, if this node leads it.
    pub(super) fn begin(
        &mut self,
        partition: PartitionId,
        to: u64,
        replicas: &mut Replicas,
        attempts: &mut Attempts,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        let Some(term) = replicas.leadership(partition) else { return Ok(()) };
        if partition == PartitionId::META || !attempts.can_hand_over() {
            return replicas.handle(partition, Input::Transfer { replica: to });
        }
        if self.departures.get(&partition).is_some_and(|departure| departure.term == term) {
            return Ok(());
        }
        attempts.close(partition, replicas)?;
        let ticket = announce(partition, replicas, attempts)?;
        attempts.drain(DrainMode::NoNewSteps, host);
        let phase = DeparturePhase::Announcing { ticket };
        self.departures.insert(partition, Departure { term, to, phase, deadline: None });
        Ok(())
    }

    /// Like [`Handovers::begin`], but gives the record only [`URGENT_RECORD_TIME`]. If the next leader lacks the record, it
    /// starts the running attempts again.
    pub(super) fn begin_urgently(
        &mut self,
        partition: PartitionId,
        to: u64,
        replicas: &mut Replicas,
        attempts: &mut Attempts,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        self.begin(partition, to, replicas, attempts, host)?;
        let Some(departure) = self.departures.get_mut(&partition) else { return Ok(()) };
        departure.to = to;
        if !matches!(departure.phase, DeparturePhase::Announcing { .. }) {
            // An earlier transfer has failed, and its withdrawal would wait for the disk too.
            return replicas.handle(partition, Input::Transfer { replica: to });
        }

        let has_attempts = attempts.draining_partitions().contains(&partition);
        let wait = if has_attempts { URGENT_RECORD_TIME } else { Duration::ZERO };
        departure.deadline.get_or_insert_with(|| Instant::now() + wait);
        Ok(())
    }

    /// Transfers the leaderships whose record has committed or is overdue, and withdraws the handovers that have failed.
    pub(super) fn advance(&mut self, replicas: &mut Replicas, attempts: &mut Attempts) -> Result<(), Fatal> {
        self.departures.retain(|id, departure| replicas.leadership(*id) == Some(departure.term));
        let mut ended = Vec::new();
        for (&id, departure) in &mut self.departures {
            let applied = replicas.partition(id).applied_ticket();
            let is_overdue = departure.deadline.is_some_and(|deadline| Instant::now() >= deadline);
            match departure.phase {
                DeparturePhase::Announcing { ticket } if applied >= ticket || is_overdue => {
                    departure.phase = DeparturePhase::Transferring { since: Instant::now() };
                    replicas.handle(id, Input::Transfer { replica: departure.to })?;
                }
                DeparturePhase::Transferring { since } if since.elapsed() >= TRANSFER_TIME => {
                    if !self.stays_closed {
                        let withdrawal = Handover { draining: Vec::new(), is_withdrawn: true };
                        replicas.propose(id, Command::new(Body::Handover(withdrawal)))?;
                    }
                    departure.phase = DeparturePhase::Withdrawing { ticket: replicas.partition(id).ticket() };
                }
                DeparturePhase::Withdrawing { ticket } if applied >= ticket => ended.push(id),
                _ => {}
            }
        }
        for id in ended {
            self.departures.remove(&id);
            if !self.stays_closed {
                attempts.reopen(id);
            }
        }
        Ok(())
    }

    pub(super) fn retire(&mut self, done: oneshot::Sender<()>) {
        self.retiring.get_or_insert_default().push(done);
    }

    /// Closes the partitions that a stopping node still leads.
    pub(super) fn close_all(&mut self, replicas: &Replicas, attempts: &mut Attempts) -> Result<(), Fatal> {
        self.stays_closed = true;
        replicas.ids().into_iter().try_for_each(|id| attempts.close(id, replicas))
    }

    /// Closes a partition whose election this node has won after [`Handovers::close_all`].
    pub(super) fn close_if_stopping(
        &self,
        id: PartitionId,
        replicas: &mut Replicas,
        attempts: &mut Attempts,
    ) -> Result<(), Fatal> {
        if !self.stays_closed {
            return Ok(());
        }
        attempts.close(id, replicas)?;
        // The voters may stop too, so a later record might find no quorum.
        if id != PartitionId::META && replicas.leads(id) && attempts.can_hand_over() {
            announce(id, replicas, attempts)?;
        }
        Ok(())
    }

    /// Announces the end of the leaderships that [`Handovers::close_all`] has closed. Returns the partitions with
    /// attempts, which count as lost unless that record commits.
    pub(super) fn announce_stop(replicas: &mut Replicas, attempts: &mut Attempts) -> Result<Vec<PartitionId>, Fatal> {
        let mut with_attempts = Vec::new();
        for id in replicas.ids() {
            if id != PartitionId::META && replicas.leads(id) && attempts.can_hand_over() {
                announce(id, replicas, attempts)?;
                if check_read(id, replicas.view(id).has_rows::<Ready>())? {
                    with_attempts.push(id);
                }
            }
        }
        Ok(with_attempts)
    }

    /// Begins the handovers that a stop, a deploy or a broken link needs.
    pub(super) fn tick(
        &mut self,
        replicas: &mut Replicas,
        attempts: &mut Attempts,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        self.fenced_since.retain(|id, _| replicas.get(*id).is_some_and(Partition::is_fenced));
        let needs_check = |partition: &Partition| {
            partition.is_fenced()
                || (partition.leading().is_some() && (!partition.is_alone() || partition.active_build().build != 0))
        };
        let led: Vec<_> = replicas.iter().filter(|(_, partition)| needs_check(partition)).map(|(id, _)| id).collect();
        let reports = if led.is_empty() { Reports::new() } else { self.cluster.statuses() };
        let mut is_moving = false;
        for id in led {
            self.follow_builds(id, &reports, replicas)?;
            let partition = replicas.partition(id);
            if !self.is_retiring() && partition.admits_own_build() && !self.cluster.has_broken_link() {
                continue;
            }
            let Some(to) = self.successor(partition, &reports) else { continue };
            is_moving = true;
            if partition.is_fenced() {
                replicas.handle(id, Input::Transfer { replica: to })?;
            } else {
                self.begin(id, to, replicas, attempts, host)?;
            }
        }
        if let Some(waiting) = self.retiring.as_mut().filter(|_| !is_moving) {
            for done in waiting.drain(..) {
                let _ = done.send(());
            }
        }
        Ok(())
    }

    /// Proposes another active build, if the voters' builds demand one.
    fn follow_builds(&mut self, id: PartitionId, reports: &Reports, replicas: &mut Replicas) -> Result<(), Fatal> {
        let partition = replicas.partition(id);
        let active = partition.active_build();
        let voters = partition.members().voters;
        let mut wanted = if id == PartitionId::META || partition.is_alone() {
            Some(ActiveBuildRow::default())
        } else if !self.cluster.has_meta_tables() {
            // The setting is unknown, so the partition keeps its active build.
            None
        } else if self.cluster.wanted().runs_one_build() {
            builds::choose(active, &self.live_voters(id, &voters, reports), voters.len(), self.build)
        } else {
            Some(ActiveBuildRow::default())
        };
        if partition.is_fenced()
            && self.fenced_since.entry(id).or_insert_with(Instant::now).elapsed() >= FENCED_TIME_MAX
        {
            tracing::warn!(partition = %id, "running this node's build, because no node with the active one takes over");
            wanted = Some(ActiveBuildRow { build: self.build, previous: active.build, voters });
        }
        let Some(row) = wanted.filter(|row| row.build != active.build) else { return Ok(()) };
        if active.build != 0 {
            tracing::info!(partition = %id, build = format_args!("{:016x}", row.build), "switching to another build");
        }
        replicas.handle(id, Input::Activate(row))
    }

    fn live_voters(&self, id: PartitionId, voters: &[u64], reports: &Reports) -> Vec<LiveVoter> {
        let wanted = self.cluster.wanted();
        let placement = wanted.placements.get(&id);
        let live = voters.iter().filter_map(|replica| {
            let node = node_of(*replica);
            let is_recent = |report: &&LastStatus| report.connected && report.at.elapsed() < REPORT_AGE_MAX;
            let status = &reports.get(&node).filter(is_recent)?.status;
            let is_active = wanted.nodes.get(&node).is_none_or(|row| row.state() == NodeState::Active);
            let is_wanted = placement.is_none_or(|row| row.on(node) == Some(ReplicaId::from_u64(*replica)));
            Some(LiveVoter {
                replica: *replica,
                build: status.handlers_build,
                is_leaving: status.stopping || !is_active || !is_wanted,
                is_pinned: placement.is_some_and(|row| row.pinned_node() == Some(node)) && !status.avoids_leading(),
            })
        });
        live.collect()
    }

    /// Returns the best voter on a running node. It must have the active build, unless this node is stopping.
    fn successor(&self, partition: &Partition, reports: &Reports) -> Option<u64> {
        let stats = partition.stats();
        let rank = |progress: &FollowerProgress| {
            let node = node_of(progress.replica);
            // A node that stops as well would hand the leadership back.
            let status = &reports.get(&node).filter(|report| report.connected && !report.status.stopping)?.status;
            let has_build = partition.active_build().admits(status.handlers_build);
            let is_near = !progress.snapshot && progress.matched.saturating_add(BEHIND_MAX) >= stats.last;
            let planned = self.departures.values().filter(|departure| node_of(departure.to) == node).count();
            let leads = status.replicas.iter().filter(|replica| replica.leads).count() + planned;
            let rank = (has_build, is_near, !status.avoids_leading(), Reverse(leads), progress.matched);
            // A transfer to a lagging voter stalls the partition, so a leader that can serve waits for it.
            let is_ready = has_build && is_near;
            // A node that gives its own leaders away would be no better than one with a broken link.
            let would_stay = !partition.admits_own_build() || !status.avoids_leading();
            let is_fit = if partition.is_fenced() { has_build } else { self.is_retiring() || (is_ready && would_stay) };
            is_fit.then_some((rank, progress.replica))
        };
        let voters = stats
            .progress
            .iter()
            .filter(|progress| progress.active && stats.members.voters.contains(&progress.replica));
        voters.filter_map(rank).max().map(|(_, replica)| replica)
    }
}

/// Lets the running attempts of a closed partition outlast the leadership. Returns the ticket of the record.
fn announce(partition: PartitionId, replicas: &mut Replicas, attempts: &mut Attempts) -> Result<u64, Fatal> {
    let draining = attempts.hand_over(partition, replicas)?;
    replicas.propose(partition, Command::new(Body::Handover(Handover { draining, is_withdrawn: false })))?;
    Ok(replicas.partition(partition).ticket())
}
