//! The archive's task. It begins cuts periodically and on demand, and saves their states.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_macros::boxed;
use abide_model::id::{Millis, PartitionId};
use tokio::time::Instant;

use super::backoff::StoreBackoff;
use super::due::DueRules;
use super::upload::NotSaved;
use super::{Archive, SaveRequest, SaveRequests, newest};
use crate::clock;
use crate::cluster::Route;
use crate::cluster::wire::SavedPartition;
use crate::shutdown::Stop;

/// Time between checks for a due cut.
const INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between cuts, so that the states of the previous cut can arrive.
const CUT_PAUSE: Duration = Duration::from_secs(3);
/// Maximum time a captured state waits for a failing store. It pins disk space meanwhile.
const HOLD_MAX: Duration = Duration::from_mins(10);
/// Time a save request waits for its states. A checkpoint on a slow disk may delay them.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time after which a save request begins another cut, in case leadership moved during the last one.
const REQUEST_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// State that the keeper carries from one check to the next.
#[derive(Default)]
struct KeeperState {
    /// The partitions that this node leads, and whether it has queried the store for each since it became leader.
    learned: BTreeMap<PartitionId, bool>,
    /// The latest known cut, and when this node learned of it.
    latest_cut: Option<(u64, Instant)>,
    /// The cut and the outcome of each partition's last save.
    outcomes: BTreeMap<PartitionId, (u64, SavedPartition)>,
    /// Whether the cluster required no tokens at the last check.
    was_open: bool,
    backoff: StoreBackoff,
}

impl KeeperState {
    fn note(&mut self, cut: u64, outcome: SavedPartition) {
        self.outcomes.insert(PartitionId(outcome.partition), (cut, outcome));
    }

    /// Returns the outcome of saving `partition` in `cut` or a later cut.
    fn outcome(&self, partition: PartitionId, cut: u64) -> Option<&SavedPartition> {
        self.outcomes.get(&partition).filter(|(of, _)| *of >= cut).map(|(_, outcome)| outcome)
    }

    /// Returns whether a cut began within [`CUT_PAUSE`].
    fn is_cutting(&mut self, cut: u64, now: Instant) -> bool {
        if self.latest_cut.is_none_or(|(last, _)| last != cut) {
            // A cut from before this node started counts as finished.
            let at = if self.latest_cut.is_some() { now } else { now.checked_sub(CUT_PAUSE).unwrap_or(now) };
            self.latest_cut = Some((cut, at));
        }
        self.latest_cut.is_some_and(|(_, at)| now.saturating_duration_since(at) < CUT_PAUSE)
    }
}

impl Archive {
    /// Saves the states of cuts and the log until the node stops.
    #[boxed]
    pub async fn keep(self, mut requests: SaveRequests, stop: Stop) {
        let mut keeper = KeeperState { was_open: !self.0.cluster.wanted().access.required, ..KeeperState::default() };
        let work = async {
            loop {
                tokio::select! {
                    biased;
                    Some(request) = requests.0.recv() => self.serve_request(request, &mut keeper).await,
                    () = self.0.unsaved.arrived() => self.save_waiting(&mut keeper).await,
                    () = tokio::time::sleep(INTERVAL) => self.tick(&mut keeper).await,
                }
            }
        };
        let snapshots = async {
            tokio::select! {
                biased;
                () = work => {}
                () = self.check_store() => {}
                () = self.remove_old_log() => {}
                // The next leader or the next start repeats an interrupted upload.
                () = stop.requested() => {}
            }
        };
        tokio::join!(snapshots, self.clone().upload_log(stop.clone()));
    }

    async fn serve_request(&self, request: SaveRequest, keeper: &mut KeeperState) {
        let SaveRequest { partitions: mut left, cut, done } = request;
        let cut = if cut > 0 { cut } else { self.0.cluster.cut() + 1 };
        let until = Instant::now() + REQUEST_TIMEOUT;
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
                () = tokio::time::sleep(REQUEST_RETRY_INTERVAL) => self.begin_cut(self.0.cluster.cut() + 1),
            }
        }
        outcomes.extend(left.into_iter().map(|id| NotSaved::NoState.outcome(id)));
        // The caller may have stopped waiting.
        let _ = done.send(outcomes);
    }

    async fn save_waiting(&self, keeper: &mut KeeperState) {
        let all_saved = self.upload_waiting(|cut, outcome| keeper.note(cut, outcome)).await;
        self.report_failing(all_saved == Some(false));
        if let Some(all_saved) = all_saved {
            if all_saved { keeper.backoff.succeeded() } else { keeper.backoff.failed(Instant::now()) }
        }
    }

    fn report_failing(&self, is_failing: bool) {
        let mut status = self.0.cluster.backup();
        status.failing_since = is_failing.then(|| status.failing_since.unwrap_or(clock::wall().0));
    }

    /// Retries failed uploads, and begins a cut if one is due.
    async fn tick(&self, keeper: &mut KeeperState) {
        let led = self.led();
        let now = Instant::now();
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
            tracing::warn!(code = error.code(), %error, "cannot read the snapshot store");
            self.0.metrics.failed();
            self.report_failing(true);
            keeper.backoff.failed(Instant::now());
            return;
        }
        self.save_waiting(keeper).await;
        let rules = DueRules::new(self.0.cluster.cut_interval());
        let cut = self.0.cluster.cut();
        let is_due = |id: &PartitionId| {
            let applied = self.0.cluster.applied(*id);
            let saved = self.0.cluster.saved(*id);
            !self.0.unsaved.has(*id) && rules.is_due(time, applied, saved)
        };
        if keeper.is_cutting(cut, now) {
            return;
        }
        // Until the next cut, the snapshots would restore an open cluster.
        let is_open = !self.0.cluster.wanted().access.required;
        let has_closed = std::mem::replace(&mut keeper.was_open, is_open) && !is_open;
        let saves_closing = has_closed && led.contains(&PartitionId::META) && !self.0.cluster.cut_interval().is_zero();
        if saves_closing || (led.iter().any(is_due) && !self.postpones_cut()) {
            self.begin_cut(cut + 1);
        }
    }

    /// Queries the store for the snapshots of earlier leaders.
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
    fn new_cut_delays_the_next() {
        let mut keeper = KeeperState::default();
        let start = Instant::now();
        assert!(!keeper.is_cutting(7, start), "it is from before the start");
        assert!(keeper.is_cutting(8, start));
        assert!(keeper.is_cutting(8, start + CUT_PAUSE / 2) && !keeper.is_cutting(8, start + CUT_PAUSE));
    }

    #[test]
    fn save_request_accepts_later_cut() {
        let mut keeper = KeeperState::default();
        keeper.note(5, SavedPartition { partition: 3, ..SavedPartition::default() });
        assert!(keeper.outcome(PartitionId(3), 4).is_some() && keeper.outcome(PartitionId(3), 5).is_some());
        assert!(keeper.outcome(PartitionId(3), 6).is_none() && keeper.outcome(PartitionId(2), 1).is_none());
    }
}
