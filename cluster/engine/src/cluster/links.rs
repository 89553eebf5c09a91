//! Judges this node's links to the others, from the status reports.
//!
//! | finding | sign | effect |
//! |---|---|---|
//! | broken link | Two nodes miss each other, while a third one hears the lower of them. | The higher one gives up its leaders. |
//! | flapping | The node has lost most of its peers twice in a short time. | The balancer gives it no leaders. |
//! | distant | Its round trip to a majority is several times that of another node. | The balancer gives it no leaders. |
//!
//! Partitions send messages from leader to leader, so all leaders must reach each other. One end of each broken link yields.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_model::id::NodeId;
use tokio::time::Instant;

use super::wire::{LinkReport, LinkStatus, NodeStatus};
use super::{Cluster, LastStatus, SILENCE_MAX};

/// Time for which a link must stay broken. The other nodes count a vanished one as running for about a second longer.
const BROKEN_TIME_MIN: Duration = Duration::from_secs(2);
/// Age from which a report does not prove that its sender hears a node. The sender may have vanished too.
const WITNESS_AGE_MAX: Duration = Duration::from_millis(500);
/// Time for which a repaired link must work before its node leads again.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// Silence from which the other nodes have elected new leaders.
const OUTAGE_TIME_MIN: Duration = Duration::from_secs(1);
/// A node flaps if its last two outages have ended within this time.
const FLAPPING_TIME: Duration = Duration::from_secs(60);
/// A round trip is the shortest of this many, because the others include the time in queues. They span about 5 s.
const SAMPLES_MAX: usize = 25;
/// Round trip below which no node is distant. The zones of one region are nearer.
const DISTANT_MIN: Duration = Duration::from_millis(20);
const DISTANT_FACTOR: u32 = 4;

pub(super) struct Links {
    began_at: Instant,
    history: Mutex<LinkHistory>,
}

#[derive(Default)]
struct LinkHistory {
    round_trips_us: BTreeMap<NodeId, VecDeque<u64>>,
    suspected_since: Option<Instant>,
    broken: Option<BrokenLink>,
    is_in_outage: bool,
    /// The ends of the last two outages, latest first.
    outages: [Option<Instant>; 2],
}

#[derive(Clone, Copy)]
struct BrokenLink {
    peer: NodeId,
    seen_at: Instant,
}

impl Links {
    pub(super) fn new() -> Self {
        Self { began_at: Instant::now(), history: Mutex::default() }
    }

    fn history(&self) -> MutexGuard<'_, LinkHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a sample of the round trip from the echo in a peer's report.
    pub(super) fn note(&self, own: NodeId, peer: NodeId, status: &NodeStatus) {
        let now_us = micros(self.began_at.elapsed());
        let sample = status.link_to(own).and_then(|link| now_us.checked_sub(link.echo_us?));
        let Some(sample) = sample else { return };
        let mut history = self.history();
        let samples = history.round_trips_us.entry(peer).or_default();
        samples.truncate(SAMPLES_MAX - 1);
        samples.push_front(sample);
    }
}

impl LinkHistory {
    fn follow_breaks(&mut self, suspect: Option<NodeId>, now: Instant) {
        self.suspected_since = suspect.map(|_| self.suspected_since.unwrap_or(now));
        if let Some((peer, since)) = suspect.zip(self.suspected_since)
            && now - since >= BROKEN_TIME_MIN
            && self.broken.replace(BrokenLink { peer, seen_at: now }).is_none()
        {
            tracing::warn!(%peer, "the link to a running node is broken, so this node gives up its leaders");
        }
        if let Some(BrokenLink { peer, .. }) = self.broken.take_if(|link| now - link.seen_at >= RECOVERY_TIME) {
            tracing::info!(%peer, "no link is broken any more; this node may lead again");
        }
    }

    fn follow_outages(&mut self, is_in_outage: bool, now: Instant) {
        if std::mem::replace(&mut self.is_in_outage, is_in_outage) && !is_in_outage {
            self.outages = [Some(now), self.outages[0]];
        }
    }
}

impl NodeStatus {
    /// Returns the link to `node`, if the reporting node hears it.
    #[must_use]
    pub fn link_to(&self, node: NodeId) -> Option<&LinkStatus> {
        self.links.as_ref()?.heard.iter().find(|link| link.node == node.0)
    }

    /// Returns the peer to which the node has a broken link, if it gives up its leaders for that.
    #[must_use]
    pub fn cut_off_from(&self) -> Option<NodeId> {
        self.links.as_ref()?.cut_off_from.map(NodeId)
    }

    /// Returns the time in which the node reaches a majority of the nodes that it hears.
    fn majority_round_trip(&self) -> Option<Duration> {
        let mut times: Vec<u64> = self.links.as_ref()?.heard.iter().filter_map(|link| link.round_trip_us).collect();
        times.sort_unstable();
        times.get(times.len().checked_sub(1)? / 2).copied().map(Duration::from_micros)
    }
}

impl Cluster {
    /// Updates the findings, and returns this node's report. Call it several times a second.
    pub(crate) fn review_links(&self) -> LinkReport {
        let now = Instant::now();
        let own = self.node();
        let contacts = self.contacts();
        let mut peers = self.statuses();
        peers.retain(|node, _| *node != own && contacts.contains(node));
        let heard = || peers.iter().filter(|(_, report)| report.is_alive(now));
        let is_linked = |node: NodeId| {
            let is_current = |report: &LastStatus| report.is_alive(now) && report.silent(now) < OUTAGE_TIME_MIN;
            peers.get(&node).is_some_and(|report| is_current(report) && report.status.link_to(own).is_some())
        };
        let witnesses = || heard().filter(|(_, report)| report.silent(now) < WITNESS_AGE_MAX);
        let is_running = |node: NodeId| witnesses().any(|(_, report)| report.status.link_to(node).is_some());
        // A restarted node reports before its new address resolves everywhere. It needs no link until it leads.
        let is_idle = |node: NodeId| {
            let recent = peers.get(&node).filter(|report| report.silent(now) < SILENCE_MAX);
            recent.is_some_and(|report| report.status.replicas.iter().all(|replica| !replica.leads))
        };
        let mut lower = contacts.iter().copied().filter(|node| *node < own);
        let suspect = lower.find(|node| !is_linked(*node) && !is_idle(*node) && is_running(*node));
        let missed = peers.values().filter(|report| report.silent(now) >= OUTAGE_TIME_MIN).count();

        let mut history = self.0.links.history();
        history.follow_breaks(suspect, now);
        history.follow_outages(missed * 2 > peers.len(), now);
        history.round_trips_us.retain(|node, _| peers.contains_key(node));
        let link = |(node, report): (&NodeId, &LastStatus)| LinkStatus {
            node: node.0,
            echo_us: report.status.links.as_ref().map(|links| links.sent_us.saturating_add(micros(report.silent(now)))),
            round_trip_us: history.round_trips_us.get(node).and_then(|samples| samples.iter().copied().min()),
        };
        LinkReport {
            sent_us: micros(now - self.0.links.began_at),
            heard: heard().map(link).collect(),
            cut_off_from: history.broken.map(|link| link.peer.0),
            is_flapping: history.outages[1].is_some_and(|at| now - at < FLAPPING_TIME),
        }
    }

    pub(crate) fn has_broken_link(&self) -> bool {
        self.cut_off_from().is_some()
    }

    pub(super) fn cut_off_from(&self) -> Option<NodeId> {
        self.0.links.history().broken.map(|link| link.peer)
    }
}

/// Returns the live nodes that flap or are distant.
pub(crate) fn poorly_linked(reports: &BTreeMap<NodeId, LastStatus>, now: Instant) -> impl Iterator<Item = NodeId> {
    let alive = reports.iter().filter(move |(_, report)| report.is_alive(now));
    let shortest = alive.clone().filter_map(|(_, report)| report.status.majority_round_trip()).min();
    let distant = DISTANT_MIN.max(shortest.unwrap_or_default().saturating_mul(DISTANT_FACTOR));
    let is_poor = move |status: &NodeStatus| {
        status.links.as_ref().is_some_and(|links| links.is_flapping) || status.majority_round_trip() >= Some(distant)
    };
    alive.filter(move |(_, report)| is_poor(&report.status)).map(|(node, _)| *node)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
