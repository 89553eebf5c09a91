//! Schedules that are due.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use abide_model::command::ScheduleAction;
use abide_model::id::{Millis, PartitionId, ScheduleId};
use abide_model::table::Schedules;
use abide_model::view::View as _;
use abide_storage::{LogStore, StateStore};

use super::{Driver, Fatal};
use crate::clock;
use crate::schedule::{Runner, order};

/// Schedules that are fired in one turn, so that a restart with many that are due answers others in between.
const FIRED_PER_PASS_MAX: usize = 16;
/// No further one is fired in a turn that has begun this many runs: each has its input.
const RUNS_PER_PASS_SOFT_MAX: usize = 100;

/// Schedules that are due by the log, in the order in which they became so.
pub(super) struct DueSchedules {
    runner: Runner,
    due: VecDeque<ScheduleId>,
    early: Early,
}

/// Schedules that are not due by the time of day, which the log may be ahead of: calendars go by it.
#[derive(Default)]
struct Early {
    until: BTreeMap<ScheduleId, Millis>,
    /// None of them is due before.
    next: Option<Millis>,
}

impl Early {
    fn wait(&mut self, schedule: ScheduleId, until: Millis) {
        self.until.insert(schedule, until);
        self.next = Some(self.next.map_or(until, |next| next.min(until)));
    }

    /// Those that are due at `now`.
    fn take_due(&mut self, now: Millis) -> Vec<ScheduleId> {
        if self.next.is_none_or(|next| next > now) {
            return Vec::new();
        }
        let due: Vec<_> = self.until.iter().filter(|(_, until)| **until <= now).map(|(id, _)| *id).collect();
        self.until.retain(|_, until| *until > now);
        self.next = self.until.values().min().copied();
        due
    }
}

impl DueSchedules {
    pub(super) fn new(runner: Runner) -> Self {
        Self { runner, due: VecDeque::new(), early: Early::default() }
    }

    /// Time until one is due that was early.
    pub(super) fn time_to_early(&self) -> Option<Duration> {
        let next = self.early.next?;
        Some(Duration::from_millis(next.0.saturating_sub(clock::wall().0)))
    }

    pub(super) fn push(&mut self, schedule: ScheduleId) {
        self.due.push_back(schedule);
    }
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Proposes the runs of due schedules. Reads each row again and skips schedules that are no longer firing.
    pub(super) fn fire_schedules(&mut self) -> Result<(), Fatal> {
        let now = clock::wall();
        let due = self.schedules.early.take_due(now);
        self.schedules.due.extend(due);
        if !self.can_fire() {
            return Ok(());
        }
        let mut runs = 0;
        for _ in 0..FIRED_PER_PASS_MAX {
            if runs >= RUNS_PER_PASS_SOFT_MAX {
                break;
            }
            let Some(id) = self.schedules.due.pop_front() else { break };
            let partition = PartitionId::of(id.partition_key(), self.settings.partitions);
            // The new leader fires the schedule.
            if !self.leads(partition) {
                continue;
            }
            let row = self.read(partition, self.view(partition).get::<Schedules>(&id))?;
            if let Some(row) = row.filter(|row| row.firing) {
                if row.due > now.0 {
                    self.schedules.early.wait(id, Millis(row.due));
                    continue;
                }
                let fire = self.schedules.runner.fire(&row, now);
                runs += fire.runs.len();
                self.propose(partition, order(id, ScheduleAction::Fire(fire)))?;
            }
        }
        Ok(())
    }

    /// Whether a schedule is due, and its runs may enter the log: they wait while checkpoints cannot keep up or the disk is
    /// almost full.
    pub(super) fn can_fire(&self) -> bool {
        !self.schedules.due.is_empty() && !self.is_choked() && !self.cluster.space().is_low()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_early_waits_for_the_time_of_day() {
        let mut early = Early::default();
        let [one, two] = ["one", "two"].map(ScheduleId::of);
        assert_eq!(early.take_due(Millis(u64::MAX)), []);
        early.wait(one, Millis(50));
        early.wait(two, Millis(30));
        assert_eq!((early.next, early.take_due(Millis(29))), (Some(Millis(30)), vec![]));
        // It was changed meanwhile.
        early.wait(two, Millis(60));
        assert_eq!(early.take_due(Millis(30)), []);
        assert_eq!((early.take_due(Millis(50)), early.next), (vec![one], Some(Millis(60))));
        assert_eq!((early.take_due(Millis(70)), early.next), (vec![two], None));
    }
}
