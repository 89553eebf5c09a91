//! Learns the holds at the start, stores the deaths of this node, and ends quarantines once their build is gone.

use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::hold::{Hold, HoldAction, HoldCause};
use abide_model::id::PartitionId;
use abide_model::table::NodeState;
use tokio::time::{Instant, sleep};

use super::Holds;
use crate::cluster::Route;
use crate::shutdown::Stop;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time between two releases. A build that still has the bug shows it meanwhile.
const TRIAL_TIME: Duration = Duration::from_secs(2);
/// Time for which the quarantine of a dead node counts, if it could not be stored. Its supervisor restarts it sooner.
const UNSTORED_TIME: Duration = Duration::from_secs(60);
const CONFIRM_INTERVAL: Duration = Duration::from_millis(20);
/// Time for which a leader that has just started waits for the meta group. Partitions must also work without it.
const UNCONFIRMED_TIME_MAX: Duration = Duration::from_secs(5);

impl Holds {
    /// Runs until the node stops. See [`abide_model::hold::HoldCommand::widen_at`].
    #[boxed]
    pub async fn keep(self, widen_at: u32, stop: Stop) {
        let observe = async {
            loop {
                self.expire_reports();
                self.set_gauges();
                sleep(CHECK_INTERVAL).await;
            }
        };
        // These commands wait for a quorum, and a failed one is repeated in the next round.
        let command = async {
            self.confirm_at_start().await;
            loop {
                let _ = self.report_deaths(widen_at).await;
                let has_released = self.release_one().await;
                sleep(if has_released { TRIAL_TIME } else { CHECK_INTERVAL }).await;
            }
        };
        tokio::select! {
            () = stop.requested() => {}
            _ = observe => {}
            _ = command => {}
        }
    }

    /// A partition can elect this node before its replica of the meta group has applied a recent hold.
    async fn confirm_at_start(&self) {
        let confirmed = async {
            while self.confirm().await.is_err() {
                sleep(CONFIRM_INTERVAL).await;
            }
        };
        let overdue = async {
            let is_led_here = |number| self.router.cluster().route(PartitionId(number)) == Route::Here;
            while !(0..self.router.partitions()).any(is_led_here) {
                sleep(CHECK_INTERVAL).await;
            }
            sleep(UNCONFIRMED_TIME_MAX).await;
            tracing::warn!("the meta group does not answer; handlers start under the holds that this node knows");
            self.containment().holds().confirm();
        };
        tokio::select! {
            () = confirmed => {}
            () = overdue => {}
        }
    }

    /// Moves this node's records of deaths into the meta group. They stay local until it has the meta tables.
    #[boxed]
    pub async fn report_deaths(&self, widen_at: u32) -> Result<(), Refusal> {
        for hold in self.containment().holds().own() {
            if matches!(hold.cause(), HoldCause::Quarantined | HoldCause::Suspected) && self.can_store() {
                self.change(HoldAction::Put(hold.clone()), widen_at).await?;
                self.containment().remove_local(&HoldAction::Lift(hold));
            }
        }
        Ok(())
    }

    /// Ends one quarantine whose build no member runs any more. Returns whether it tried.
    async fn release_one(&self) -> bool {
        let cluster = self.router.cluster();
        let wanted = cluster.wanted();
        let quarantines = || wanted.holds.holds.iter().filter(|hold| hold.cause() == HoldCause::Quarantined);
        if quarantines().next().is_none() || cluster.route(PartitionId::META) != Route::Here {
            return false;
        }
        let statuses = cluster.statuses();
        let members = wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed);
        let build_of =
            |node| statuses.get(node).filter(|last| last.is_alive(Instant::now())).map(|last| last.status.build);
        let Some(builds) = members.map(|(node, _)| build_of(node)).collect::<Option<Vec<_>>>() else { return false };
        let may_recur = |hold: &Hold| {
            let code = hold.scope.for_all_keys();
            quarantines().any(|other| other.scope.for_all_keys() == code && builds.contains(&other.build))
        };
        // A hold of a whole handler comes after those of its keys, and hides them.
        let Some(hold) = quarantines().rfind(|hold| !may_recur(hold)) else { return false };
        if self.change(HoldAction::Lift(hold.clone()), 0).await.is_ok() {
            tracing::warn!(handler = %hold.scope.for_all_keys(), "all nodes run another build, so a quarantine has ended");
        }
        true
    }

    fn expire_reports(&self) {
        let cluster = self.router.cluster();
        self.containment().holds().retain_reported(|node, hold| {
            let Some(last) = cluster.statuses().remove(&node) else { return true };
            let now = Instant::now();
            last.is_alive(now) || (hold.cause() == HoldCause::Quarantined && last.silent(now) < UNSTORED_TIME)
        });
    }

    pub(super) fn set_gauges(&self) {
        let holds = self.list();
        for word in [HoldCause::Paused, HoldCause::Quarantined, HoldCause::Stuck].map(HoldCause::word) {
            let count: u32 = holds.iter().map(|hold| u32::from(hold.cause().word() == word)).sum();
            metrics::gauge!("abide_holds", "cause" => word).set(count);
        }
    }
}
