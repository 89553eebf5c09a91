//! The archive's task. It begins cuts periodically and on demand, and saves their states.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use tokio::time::Instant;

use super::backoff::Backoff;
use super::due::Rules;
use super::upload::NotSaved;
use super::{Archive, SaveRequest, SaveRequests, newest};
use crate::clock;
use crate::cluster::Route;
use crate::cluster::wire::SavedPartition;
use crate::driver::PeerInput;
use crate::shutdown::Stop;

/// How often it is looked whether a cut is due.
const INTERVAL: Duration = Duration::from_secs(1);
/// A cut that was heard of so short a time ago is still bringing its states: no other one is begun.
const CUT_PAUSE: Duration = Duration::from_secs(3);
/// How long a state may wait for a store that fails. It holds back space in the state store.
const HOLD_MAX: Duration = Duration::from_mins(10);
/// How long an order waits for the states that it is about: a checkpoint may be in their way, perhaps on a slow disk.
const ORDER_PATIENCE: Duration = Duration::from_secs(60);
/// How long it waits before it begins another cut: leadership may have changed in the middle of the one before.
const ORDER_PAUSE: Duration = Duration::from_secs(5);

/// State that the keeper carries from one check to the next.
#[derive(Default)]
pub(super) struct KeeperState {
    /// The partitions that this node leads, and whether it has queried the store for each since it became leader.
    learned: BTreeMap<PartitionId, bool>,
    /// The last cut that was heard of, and when.
    heard: Option<(u64, Instant)>,
    /// The cut and the outcome of each partition's last save.
    outcomes: BTreeMap<PartitionId, (u64, SavedPartition)>,
    backoff: Backoff,
}

impl KeeperState {
    pub(super) fn note(&mut self, cut: u64, outcome: SavedPartition) {
        self.outcomes.insert(PartitionId(outcome.partition), (cut, outcome));
    }

    /// Returns the outcome of saving `partition` in `cut` or a later cut.
    fn outcome(&self, partition: PartitionId, cut: u64) -> Option<&SavedPartition> {
        self.outcomes.get(&partition).filter(|(of, _)| *of >= cut).map(|(_, outcome)| outcome)
    }

    /// Whether a cut has just begun.
    fn is_cutting(&mut self, cut: u64, now: Instant) -> bool {
        if self.heard.is_none_or(|(last, _)| last != cut) {
            // One from before this node's start is over.
            let at = if self.heard.is_some() { now } else { now.checked_sub(CUT_PAUSE).unwrap_or(now) };
            self.heard = Some((cut, at));
        }
        self.heard.is_some_and(|(_, at)| now.saturating_duration_since(at) < CUT_PAUSE)
    }
}

impl Archive {
    /// Saves what cuts bring until the node stops.
    pub async fn keep(self, mut orders: SaveRequests, stop: Stop) {
        let mut keeper = KeeperState::default();
        let work = async {
            loop {
                tokio::select! {
                    Some(order) = orders.0.recv() => self.carry_out(order, &mut keeper).await,
                    () = self.0.unsaved.arrived() => self.save_waiting(&mut keeper).await,
                    () = tokio::time::sleep(INTERVAL) => self.look(&mut keeper).await,
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = self.check_store() => {}
            // Whatever is half done there, the next node or the next start repeats.
            () = stop.requested() => {}
        }
    }

    /// Returns the groups that this node leads.
    pub(super) fn led(&self) -> Vec<PartitionId> {
        self.groups().filter(|id| self.0.cluster.route(*id) == Route::Here).collect()
    }

    /// Begins a cut, in all partitions of all nodes. Should the driver be too busy to hear of it, it is due again soon.
    pub(super) fn begin_cut(&self, number: u64) {
        self.0.driver.mail(PeerInput::Cut { number });
    }

    /// Carries out an order, whatever became of cuts before.
    async fn carry_out(&self, order: SaveRequest, keeper: &mut KeeperState) {
        let SaveRequest { partitions: mut left, cut, done } = order;
        let cut = if cut > 0 { cut } else { self.0.cluster.cut() + 1 };
        let until = Instant::now() + ORDER_PATIENCE;
        let mut outcomes = Vec::new();
        self.begin_cut(cut);
        loop {
            self.save_waiting(keeper).await;
            left.retain(|id| {
                let outcome = keeper.outcome(*id, cut).cloned();
                let is_led = self.0.cluster.route(*id) == Route::Here;
                let outcome = outcome.or_else(|| (!is_led).then(|| NotSaved::NotHere.outcome(*id)));
                let is_left = outcome.is_none();
                outcomes.extend(outcome);
                is_left
            });
            if left.is_empty() || Instant::now() > until {
                break;
            }
            tokio::select! {
                () = self.0.unsaved.arrived() => {}
                () = tokio::time::sleep(ORDER_PAUSE) => self.begin_cut(self.0.cluster.cut() + 1),
            }
        }
        outcomes.extend(left.into_iter().map(|id| NotSaved::NoState.outcome(id)));
        // The caller may have stopped waiting.
        let _ = done.send(outcomes);
    }

    /// Saves the states that wait. Those that the store does not take now go on waiting.
    async fn save_waiting(&self, keeper: &mut KeeperState) {
        if let Some(all_saved) = self.upload_waiting(keeper).await {
            if all_saved { keeper.backoff.succeeded() } else { keeper.backoff.failed(Instant::now()) }
        }
    }

    /// Tries again what failed, and begins a cut if one is due.
    async fn look(&self, keeper: &mut KeeperState) {
        let (led, now) = (self.led(), Instant::now());
        keeper.learned.retain(|id, _| led.contains(id));
        for id in &led {
            keeper.learned.entry(*id).or_default();
        }
        let time = clock::wall();
        self.0.unsaved.retain(|state| time.0.saturating_sub(state.taken_at.0) < Millis::of(HOLD_MAX));
        if !keeper.backoff.is_over(now) {
            return;
        }
        if let Err(error) = self.learn(keeper).await {
            tracing::warn!(code = error.code(), %error, "the store of snapshots cannot be read");
            self.0.metrics.failed();
            keeper.backoff.failed(Instant::now());
            return;
        }
        self.save_waiting(keeper).await;
        let (rules, cut) = (Rules::of(&self.0.cluster.wanted()), self.0.cluster.cut());
        let is_due = |id: &PartitionId| {
            let (applied, saved) = (self.0.cluster.applied(*id), self.0.cluster.saved(*id));
            !self.0.unsaved.has(*id) && rules.is_due(time, applied, saved)
        };
        if !keeper.is_cutting(cut, now) && led.iter().any(is_due) {
            self.begin_cut(cut + 1);
        }
    }

    /// Asks the store for what others saved before this node led it.
    async fn learn(&self, keeper: &mut KeeperState) -> Result<(), abide_snapshot::SnapshotError> {
        for (id, learned) in keeper.learned.iter_mut().filter(|(_, learned)| !**learned) {
            if let Some(saved) = newest(self.repository().await?, *id).await? {
                self.0.cluster.note_saved(*id, saved);
            }
            *learned = true;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_has_time_to_bring_its_states() {
        let (mut keeper, start) = (KeeperState::default(), Instant::now());
        assert!(!keeper.is_cutting(7, start), "it is from before the start");
        assert!(keeper.is_cutting(8, start));
        assert!(keeper.is_cutting(8, start + CUT_PAUSE / 2) && !keeper.is_cutting(8, start + CUT_PAUSE));
    }

    #[test]
    fn an_order_takes_what_a_later_cut_brought() {
        let mut keeper = KeeperState::default();
        keeper.note(5, SavedPartition { partition: 3, ..SavedPartition::default() });
        assert!(keeper.outcome(PartitionId(3), 4).is_some() && keeper.outcome(PartitionId(3), 5).is_some());
        assert!(keeper.outcome(PartitionId(3), 6).is_none() && keeper.outcome(PartitionId(2), 1).is_none());
    }
}
