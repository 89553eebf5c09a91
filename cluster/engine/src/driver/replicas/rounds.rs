//! Read rounds, in which a quorum confirms the leader for linearizable reads.
//!
//! A read waits for the next round, because the round in flight may have begun before the read. One round runs at a
//! time and serves all reads that waited for it. The last round also bounds the replica's staleness. Status reports
//! cannot bound it, because they stay queued for as long as a process is paused.

use std::time::Duration;

use abide_model::id::{NodeId, PartitionId};
use abide_partition::Input;
use abide_storage::DISTINCT_STARTS;
use tokio::time::Instant;

use super::Replicas;
use crate::driver::fatal::Fatal;

/// Time after which an unanswered round restarts. A leader change drops pending rounds.
const ROUND_TIME: Duration = Duration::from_secs(1);

/// The numbered rounds of one replica.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    confirmed: u64,
    /// The latest round that a read waits for.
    wanted: u64,
    in_flight: Option<PendingRound>,
    /// The start of the last confirmed round. Everything acknowledged before it is applied here.
    as_of: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct PendingRound {
    number: u64,
    /// The name of its read. A restarted round keeps its number and gets a new name.
    name: u64,
    begun: Instant,
}

/// Generates read names that are unique across processes. A leader drops a name that is already pending from any
/// replica, and credits late answers to the name's current user.
#[derive(Debug)]
pub(super) struct ReadNames {
    node: u64,
    count: u64,
}

impl ReadNames {
    /// The low bits of a name. The node id fills the rest.
    const COUNT_BITS: u32 = 48;
    /// The bits that count within one process. The next byte identifies the start of the node.
    const BITS_OF_START: u32 = 40;

    pub(super) fn new(node: NodeId, start: u64) -> Self {
        let start = start % DISTINCT_STARTS;
        Self { node: u64::from(node.0) << Self::COUNT_BITS, count: start << Self::BITS_OF_START }
    }

    fn next(&mut self) -> u64 {
        self.count = self.count.wrapping_add(1);
        self.node | self.count & ((1 << Self::COUNT_BITS) - 1)
    }
}

impl Rounds {
    /// Requests and returns the round that a new read must wait for.
    pub(super) fn next(&mut self) -> u64 {
        let begun = self.in_flight.map_or(self.confirmed, |round| round.number);
        self.wanted = self.wanted.max(begun + 1);
        begun + 1
    }

    pub(super) fn is_confirmed(&self, round: u64) -> bool {
        round <= self.confirmed
    }

    /// Returns whether to begin a round: one is needed and none is in flight, or the one in flight was lost.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        match self.in_flight {
            Some(round) => now.duration_since(round.begun) >= ROUND_TIME,
            None => self.wanted > self.confirmed,
        }
    }

    /// Begins the round that is due under the name `read`.
    fn begin(&mut self, read: u64, now: Instant) {
        let number = self.in_flight.map_or(self.confirmed + 1, |round| round.number);
        self.in_flight = Some(PendingRound { number, name: read, begun: now });
    }

    /// Records a quorum's answer. Ignores the names of abandoned rounds.
    pub(super) fn confirmed(&mut self, read: u64) {
        if let Some(PendingRound { number, name, begun }) = self.in_flight
            && name == read
        {
            self.confirmed = number;
            self.as_of = Some(begun);
            self.in_flight = None;
        }
    }

    /// Returns whether the replica has everything that was acknowledged up to `bound` ago.
    pub(super) fn is_within(&self, bound: Duration) -> bool {
        self.as_of.is_some_and(|as_of| as_of.elapsed() <= bound)
    }

    /// Invalidates the round in flight after a leader change, so that it is requested again.
    pub(super) fn void(&mut self) {
        if let Some(round) = &mut self.in_flight
            && let Some(past) = round.begun.checked_sub(ROUND_TIME)
        {
            round.begun = past;
        }
    }
}

impl Replicas {
    /// Returns the round that a read must wait for, or 0 if no other replica can lead.
    pub(crate) fn next_round(&mut self, partition: PartitionId) -> u64 {
        let Some(local) = self.open.get_mut(&partition) else { return 0 };
        if local.partition.is_alone() && local.partition.leading().is_some() { 0 } else { local.rounds.next() }
    }

    pub(crate) fn begin_rounds(&mut self) -> Result<(), Fatal> {
        let now = Instant::now();
        for local in self.open.values_mut().filter(|local| local.rounds.is_due(now)) {
            let read = self.read_names.next();
            local.rounds.begin(read, now);
            local.handle(Input::Read { context: read })?;
        }
        Ok(())
    }

    pub(crate) fn confirm_round(&mut self, id: PartitionId, context: u64) {
        if let Some(local) = self.open.get_mut(&id) {
            local.rounds.confirmed(context);
        }
    }

    /// Returns whether the replica has applied the proposals up to `ticket` and a quorum has confirmed `round`.
    pub(crate) fn has_reached(&self, id: PartitionId, ticket: u64, round: u64) -> bool {
        self.open
            .get(&id)
            .is_some_and(|local| ticket <= local.partition.applied_ticket() && local.rounds.is_confirmed(round))
    }

    /// Returns whether the replica is known to be at most `bound` out of date.
    pub(crate) fn is_within(&self, id: PartitionId, bound: Duration) -> bool {
        self.open.get(&id).is_some_and(|local| local.rounds.is_within(bound))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_during_a_round_waits_for_the_next() {
        let mut rounds = Rounds::default();
        let now = Instant::now();
        assert!(!rounds.is_due(now), "no read waits");
        let first = rounds.next();
        assert!(rounds.is_due(now));
        rounds.begin(1, now);
        let second = rounds.next();
        assert_eq!((first, second), (1, 2));
        assert!(!rounds.is_due(now), "one at a time");
        rounds.confirmed(1);
        assert!(rounds.is_confirmed(first) && !rounds.is_confirmed(second));
        assert!(rounds.is_due(now));
        rounds.begin(2, now);
        rounds.confirmed(1);
        assert!(!rounds.is_confirmed(second), "an old name");
        rounds.confirmed(2);
        assert!(rounds.is_confirmed(second));
        assert!(!rounds.is_due(now));
    }

    #[tokio::test(start_paused = true)]
    async fn lost_round_restarts() {
        let mut rounds = Rounds::default();
        tokio::time::advance(ROUND_TIME * 2).await;
        let round = rounds.next();
        rounds.begin(1, Instant::now());
        assert!(!rounds.is_due(Instant::now()));
        rounds.void();
        assert!(rounds.is_due(Instant::now()));
        rounds.begin(2, Instant::now());
        assert!(!rounds.is_due(Instant::now()));
        rounds.confirmed(1);
        assert!(!rounds.is_confirmed(round), "the lost one");
        rounds.confirmed(2);
        assert!(rounds.is_confirmed(round));
    }

    #[tokio::test(start_paused = true)]
    async fn staleness_counts_from_the_start_of_the_last_round() {
        let mut rounds = Rounds::default();
        let bound = Duration::from_millis(500);
        assert!(!rounds.is_within(bound), "nothing is known");
        rounds.next();
        rounds.begin(1, Instant::now());
        tokio::time::advance(bound).await;
        assert!(!rounds.is_within(bound), "nothing is confirmed");
        rounds.confirmed(1);
        assert!(rounds.is_within(bound));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!rounds.is_within(bound));
    }

    #[test]
    fn read_names_are_unique_across_nodes_and_starts() {
        let start = 1_795_793_963_970;
        let mut names = [(1, start), (1, start + 1), (2, start), (3, start)]
            .map(|(node, start)| ReadNames::new(NodeId(node), start));
        let given: std::collections::BTreeSet<u64> =
            names.iter_mut().flat_map(|names| (0..1_000).map(|_| names.next()).collect::<Vec<_>>()).collect();
        assert_eq!(given.len(), 4_000);
    }
}
