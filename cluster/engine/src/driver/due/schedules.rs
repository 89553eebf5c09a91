//! Proposes the runs of due schedules.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use abide_model::command::{Command, ScheduleAction, ScheduleFire};
use abide_model::hold::{CodeSite, CopyMark};
use abide_model::id::{Millis, ScheduleId};
use abide_model::table::{ScheduleRow, Schedules};
use abide_model::view::View as _;

use super::schedule_code;
use crate::clock;
use crate::cluster::Cluster;
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;
use crate::driver::replicas::Replicas;
use crate::schedule::{Runner, schedule_command, zone_offset};

/// Schedules that one pass fires, so that a restart with many due schedules does not delay other requests.
const FIRED_PER_PASS_MAX: usize = 16;
/// Runs after which a pass fires no further schedule. Each run carries a copy of the input.
const RUNS_PER_PASS_SOFT_MAX: usize = 100;
/// Delay before a catch-up checks its previous chunk again, in ms.
const CHUNK_POLL_MS: u64 = 250;
/// Delay before a copy for tests checks again whether a due schedule is released, in ms.
const RELEASE_POLL_MS: u64 = 1_000;
/// Delay before a schedule that waits for its code checks the other nodes again, in ms.
const CODE_POLL_MS: u64 = 1_000;

/// A FIFO queue of the schedules that are due by log time.
pub(super) struct DueSchedules {
    runner: Runner,
    cluster: Cluster,
    due: VecDeque<ScheduleId>,
    early: EarlySchedules,
}

/// Schedules that wait for the wall clock. Calendars follow it, and log time can be ahead of it.
#[derive(Default)]
struct EarlySchedules {
    until: BTreeMap<ScheduleId, Millis>,
    /// A lower bound of the times in `until`.
    next: Option<Millis>,
}

impl EarlySchedules {
    fn wait(&mut self, schedule: ScheduleId, until: Millis) {
        self.until.insert(schedule, until);
        self.next = Some(self.next.map_or(until, |next| next.min(until)));
    }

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
    pub(super) fn new(runner: Runner, cluster: Cluster) -> Self {
        Self { runner, cluster, due: VecDeque::new(), early: EarlySchedules::default() }
    }

    /// Returns the time until the wall clock reaches the next waiting schedule.
    pub(super) fn time_to_early(&self) -> Option<Duration> {
        let next = self.early.next?;
        Some(Duration::from_millis(next.0.saturating_sub(clock::wall().0)))
    }

    pub(super) fn push(&mut self, schedule: ScheduleId) {
        self.due.push_back(schedule);
    }

    /// Proposes due and queued runs. Reads each row again, because the schedule may have changed.
    pub(super) fn fire(&mut self, replicas: &mut Replicas, host: &HostQueue) -> Result<(), Fatal> {
        let now = clock::wall();
        let due = self.early.take_due(now);
        self.due.extend(due);
        if !self.can_fire(replicas) {
            return Ok(());
        }
        let copy = host.handle().containment().holds().copy_mark();
        // A build that is about to be refused must not skip the runs of the schedules that it lacks.
        let awaits_admission = host.handle().containment().holds().awaits_admission();
        let mut runs = 0;
        for _ in 0..FIRED_PER_PASS_MAX {
            if runs >= RUNS_PER_PASS_SOFT_MAX {
                break;
            }
            let Some(id) = self.due.pop_front() else { break };
            let partition = replicas.partition_of(id.partition_key());
            // The new leader fires the schedule.
            if !replicas.leads(partition) {
                continue;
            }
            let Some(mut row) = check_read(partition, replicas.view(partition).get::<Schedules>(&id))? else {
                continue;
            };
            if awaits_admission || copy.as_ref().is_some_and(|copy| !is_released(copy, &row)) {
                self.early.wait(id, now.plus(RELEASE_POLL_MS));
                continue;
            }
            if schedule_code::must_wait(&row, &self.runner, &self.cluster) {
                if let Some(report) = schedule_code::report_long_wait(&row, now) {
                    replicas.propose(partition, schedule_command(id, ScheduleAction::Fire(report), row.zone_offset))?;
                }
                self.early.wait(id, now.plus(CODE_POLL_MS));
                continue;
            }
            let active_build = replicas.partition(partition).active_build().build;
            if schedule_code::is_undeclared(&row, active_build, &self.cluster) {
                let is_due = row.firing && row.due <= now.0;
                if is_due && !schedule_code::is_single_run_of_other_build(&row, &self.cluster) {
                    replicas.propose(partition, fire_command(id, &row, Runner::skip(&row, now)))?;
                } else if row.firing || row.next_queued().is_some() {
                    self.early.wait(id, now.plus(CODE_POLL_MS));
                }
                continue;
            }
            if let Some(run) = self.runner.dequeue(&row, now) {
                runs += 1;
                replicas.propose(partition, schedule_command(id, ScheduleAction::Dequeue(run), None))?;
            }
            if row.firing && !Runner::awaits_room(&row, now) {
                if row.due > now.0 {
                    self.early.wait(id, Millis(row.due));
                    continue;
                }
                if Runner::awaits_chunk(&row, now) {
                    self.early.wait(id, now.plus(CHUNK_POLL_MS));
                    continue;
                }
                schedule_code::allow_late_run(&mut row, &self.cluster, now);
                let fire = self.runner.fire(&row, now);
                runs += fire.runs.len();
                replicas.propose(partition, fire_command(id, &row, fire))?;
            }
        }
        Ok(())
    }

    /// Returns whether a due schedule may propose its runs. They wait while checkpoints lag or the disk is almost full.
    pub(super) fn can_fire(&self, replicas: &Replicas) -> bool {
        !self.due.is_empty() && !replicas.is_over_budget() && !self.cluster.space().is_low()
    }
}

fn fire_command(id: ScheduleId, row: &ScheduleRow, fire: ScheduleFire) -> Command {
    let offset = row.definition.as_ref().and_then(|definition| zone_offset(&definition.spec, fire.next));
    schedule_command(id, ScheduleAction::Fire(fire), offset)
}

/// New schedules wait too, because a program declares them by itself and they run on the restored data.
fn is_released(copy: &CopyMark, row: &ScheduleRow) -> bool {
    row.definition.as_ref().is_some_and(|definition| {
        copy.is_released(CodeSite { service: &definition.service, handler: &definition.handler, ..CodeSite::default() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_schedule_waits_for_the_wall_clock() {
        let mut early = EarlySchedules::default();
        let [one, two] = ["one", "two"].map(ScheduleId::of);
        assert_eq!(early.take_due(Millis(u64::MAX)), []);
        early.wait(one, Millis(50));
        early.wait(two, Millis(30));
        assert_eq!((early.next, early.take_due(Millis(29))), (Some(Millis(30)), vec![]));
        // The schedule changed while it waited.
        early.wait(two, Millis(60));
        assert_eq!(early.take_due(Millis(30)), []);
        assert_eq!((early.take_due(Millis(50)), early.next), (vec![one], Some(Millis(60))));
        assert_eq!((early.take_due(Millis(70)), early.next), (vec![two], None));
    }
}
