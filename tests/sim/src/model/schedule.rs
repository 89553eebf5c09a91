//! Schedules and their due times.

use std::collections::BTreeSet;

use abide_model::command::{
    CatchUp, Control, Invoke, OutboxBody, Outcome, OutcomeKind, Overlap, ScheduleAction, ScheduleCommand,
    ScheduleDefinition, ScheduleEdit, ScheduleFire, Sink, Verb,
};
use abide_model::id::{InvocationId, ScheduleId};
use abide_model::limits::{SCHEDULE_ACTIVE_MAX, SCHEDULE_QUEUED_MAX};
use abide_model::protocol::Code;
use abide_model::table::ScheduleRow;
use bytes::Bytes;

use super::PartitionModel;
use super::timer::Timer;
use crate::violation::{Check, Invariant, check};

#[derive(Clone, Debug, Default)]
pub(crate) struct ScheduleModel {
    pub(crate) definition: ScheduleDefinition,
    pub(crate) due: u64,
    pub(super) firing: bool,
    pub(crate) paused: bool,
    pub(super) created_at: u64,
    pub(super) modified_at: u64,
    pub(super) runs: u64,
    pub(super) skipped: u64,
    pub(super) last_run_at: u64,
    pub(super) last_run: Bytes,
    pub(super) active: Vec<Bytes>,
    pub(super) queued: Vec<u64>,
    pub(super) failed: u64,
    pub(super) last_fault: String,
    failing_since: Option<u64>,
    cancelled: u32,
    missed_until: Option<u64>,
    pub(super) life: u64,
    /// The number of due times and manual triggers so far.
    pub(crate) accounted: u64,
    /// The due times that have run since the schedule was last set or resumed.
    ran: BTreeSet<u64>,
}

impl PartitionModel {
    pub(super) fn apply_schedule(&mut self, command: ScheduleCommand) -> Check {
        let Some(id) = ScheduleId::from_bytes(&command.id) else { return Ok(()) };
        if let Some(ScheduleAction::Put(definition)) = command.action {
            self.put(id, definition, command.edit);
            return Ok(());
        }
        let now = self.log_time;
        let Some(sched) = self.schedules.get_mut(&id) else { return Ok(()) };
        match command.action {
            Some(ScheduleAction::Pause(_)) if !sched.paused => {
                sched.paused = true;
                sched.trim_queue();
                sched.modified_at = now;
                self.wait_for(id, 0);
            }
            Some(ScheduleAction::Resume(next)) if sched.paused => {
                sched.paused = false;
                sched.modified_at = now;
                sched.ran.clear();
                self.wait_for(id, next.due);
            }
            Some(ScheduleAction::Trigger(invoke)) => {
                sched.accounted += 1;
                self.run(id, invoke);
            }
            Some(ScheduleAction::Delete(_)) => {
                self.wait_for(id, 0);
                self.schedules.remove(&id);
            }
            Some(ScheduleAction::Fire(mut fire)) if sched.firing && sched.due == fire.due => {
                sched.account(&fire, now)?;
                sched.note_skipped(&fire, now);
                sched.queued.extend(&fire.queued);
                sched.trim_queue();
                if !sched.queued.is_empty() && sched.definition.overlap() == Overlap::Skip {
                    sched.skipped += fire.runs.len() as u64;
                    fire.runs.clear();
                }
                let mut stopped = Vec::new();
                for invoke in fire.runs {
                    self.due_run(id, invoke, &mut stopped);
                }
                self.wait_for(id, fire.next);
                self.schedules.entry(id).and_modify(|sched| sched.missed_until = fire.missed_until);
            }
            Some(ScheduleAction::Dequeue(fire)) if sched.may_dequeue(fire.due) => {
                sched.queued.remove(0);
                sched.note_skipped(&fire, now);
                for invoke in fire.runs {
                    check(time_of(&invoke) == fire.due, Invariant::I21Schedules, || {
                        format!("schedule {id}: the run for {} has another time", fire.due)
                    })?;
                    self.due_run(id, invoke, &mut Vec::new());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn put(&mut self, id: ScheduleId, definition: ScheduleDefinition, edit: Option<ScheduleEdit>) {
        if edit.is_some_and(|edit| edit.expected != self.schedules.get(&id).map(|sched| sched.row().version())) {
            return;
        }
        let now = self.log_time;
        if definition.create_only && self.schedules.contains_key(&id) {
            return;
        }
        if !self.schedules.contains_key(&id) {
            self.lives += 1;
            let sched = ScheduleModel {
                paused: definition.paused,
                created_at: now,
                life: self.lives,
                ..ScheduleModel::default()
            };
            self.schedules.insert(id, sched);
        }
        let Some(sched) = self.schedules.get_mut(&id) else { return };
        sched.paused = edit.and_then(|edit| edit.paused).unwrap_or(sched.paused);
        let keeps_due = edit.is_some() && sched.definition.spec == definition.spec && !sched.paused && sched.due != 0;
        let due = if sched.paused { 0 } else { definition.first_due };
        sched.modified_at = now;
        sched.definition = definition;
        sched.trim_queue();
        if !keeps_due {
            sched.ran.clear();
            self.wait_for(id, due);
        }
    }

    /// Replaces the schedule's timer. A `due` of 0 means never.
    fn wait_for(&mut self, id: ScheduleId, due: u64) {
        self.timers.retain(|timer| timer.owner != id.as_invocation());
        if let Some(sched) = self.schedules.get_mut(&id) {
            sched.due = due;
            sched.firing = false;
            sched.missed_until = None;
        }
        if due != 0 {
            self.timers.insert(Timer::schedule(due, id));
        }
    }

    pub(super) fn schedule_due(&mut self, id: InvocationId, due: u64) {
        if let Some(sched) = self.schedules.get_mut(&ScheduleId::from_invocation(id)) {
            sched.firing |= sched.due == due && !sched.paused;
        }
    }

    /// Applies the overlap policy to a due run. `stopped` holds the runs that this command has already cancelled.
    fn due_run(&mut self, id: ScheduleId, invoke: Invoke, stopped: &mut Vec<Bytes>) {
        let Some(sched) = self.schedules.get_mut(&id) else { return };
        match sched.definition.overlap() {
            Overlap::Skip if !sched.active.is_empty() => {
                sched.skipped += 1;
                return;
            }
            Overlap::CancelOther => {
                let others: Vec<_> = sched.active.iter().filter(|other| !stopped.contains(other)).cloned().collect();
                stopped.clone_from(&sched.active);
                for target in others {
                    self.send(OutboxBody::Control(Control { target, verb: Verb::Cancel as i32, ..Control::default() }));
                }
            }
            Overlap::Skip | Overlap::Allow => {}
        }
        self.run(id, invoke);
    }

    fn run(&mut self, id: ScheduleId, invoke: Invoke) {
        let now = self.log_time;
        let Some(sched) = self.schedules.get_mut(&id) else { return };
        self.counts.count("scheduled runs");
        sched.runs += 1;
        sched.last_run_at = now;
        sched.last_run = invoke.id.clone();
        sched.active.push(invoke.id.clone());
        if sched.active.len() > SCHEDULE_ACTIVE_MAX {
            sched.active.remove(0);
        }
        let invoke = Invoke {
            sink: Some(Sink::new(id.as_invocation(), sched.life, 0, Code::SCHEDULED_RUN_DONE)),
            schedule: sched.definition.name.clone(),
            one_way: false,
            ..invoke
        };
        self.send(OutboxBody::Invoke(Box::new(invoke)));
    }

    pub(super) fn run_ended(&mut self, id: InvocationId, life: u64, run: &Bytes, outcome: Outcome) {
        let Some(sched) = self.schedules.get_mut(&ScheduleId::from_invocation(id)).filter(|it| it.life == life) else {
            return;
        };
        sched.active.retain(|active| active != run);
        let earlier = std::mem::take(&mut sched.cancelled);
        if outcome.is_cancellation() {
            if sched.definition.overlap() == Overlap::CancelOther {
                sched.cancelled = earlier + 1;
            }
            if sched.cancelled >= abide_model::limits::SCHEDULE_CANCELLED_MAX {
                sched.last_fault = format!("{} runs in a row were cancelled before they had finished", sched.cancelled);
                sched.failing_since.get_or_insert(self.log_time);
            }
            return;
        }
        if let Some(OutcomeKind::Failure(failure)) = outcome.kind {
            sched.failed += 1;
            let run = InvocationId::from_bytes(run).map_or_else(String::new, |run| run.to_string());
            sched.last_fault = format!("{run}: {} (code {})", failure.message, failure.code);
            sched.failing_since.get_or_insert(self.log_time);
        } else {
            sched.failing_since = None;
        }
    }
}

impl ScheduleModel {
    pub(super) fn row(&self) -> ScheduleRow {
        ScheduleRow {
            definition: Some(self.definition.clone()),
            due: self.due,
            firing: self.firing,
            zone_offset: None,
            missed_until: self.missed_until,
            paused: self.paused,
            created_at: self.created_at,
            modified_at: self.modified_at,
            runs: self.runs,
            skipped: self.skipped,
            last_run_at: self.last_run_at,
            last_run: self.last_run.clone(),
            active: self.active.clone(),
            queued: self.queued.clone(),
            failed: self.failed,
            last_fault: self.last_fault.clone(),
            incarnation: self.life,
            failing_since: self.failing_since.unwrap_or(0),
            cancelled: self.cancelled,
        }
    }

    /// Returns whether the run for `time` is the first in the queue, and no active run holds it back.
    fn may_dequeue(&self, time: u64) -> bool {
        self.queued.first() == Some(&time) && (self.active.is_empty() || self.definition.overlap() != Overlap::Skip)
    }

    fn trim_queue(&mut self) {
        let is_wanted = !self.paused && self.definition.catch_up() == CatchUp::All;
        let capacity = if is_wanted { SCHEDULE_QUEUED_MAX } else { 0 };
        while self.queued.len() > capacity {
            self.queued.remove(0);
            self.skipped += 1;
        }
    }

    fn note_skipped(&mut self, fire: &ScheduleFire, now: u64) {
        self.skipped += fire.skipped;
        if !fire.fault.is_empty() {
            self.last_fault.clone_from(&fire.fault);
            self.failing_since.get_or_insert(now);
        }
    }

    /// Checks that each due time runs, is queued or is skipped, once and not early.
    fn account(&mut self, fire: &ScheduleFire, now: u64) -> Check {
        let name = &self.definition.name;
        let wrong = |text: String| check(false, Invariant::I21Schedules, || format!("schedule {name}: {text}"));
        let times = due_times(&self.definition.spec, fire);
        if times.len() as u64 != (fire.runs.len() + fire.queued.len()) as u64 + fire.skipped {
            let text = format!("of the times {times:?}, {} are run and {} skipped", fire.runs.len(), fire.skipped);
            return wrong(text);
        }
        for at in fire.runs.iter().map(time_of).chain(fire.queued.iter().copied()) {
            if at > now || !times.contains(&at) || !self.ran.insert(at) {
                return wrong(format!("a run for {at} at {now}, of the times {times:?}: {:?}", self.ran));
            }
        }
        self.accounted += times.len() as u64;
        Ok(())
    }
}

/// Returns the times that `fire` must account for. The workload uses single times and periods of a few seconds.
fn due_times(spec: &str, fire: &ScheduleFire) -> Vec<u64> {
    let seconds = spec.strip_prefix("every ").and_then(|rest| rest.split_once("s ")?.0.parse::<usize>().ok());
    seconds.map_or_else(|| vec![fire.due], |seconds| (fire.due..fire.next).step_by(seconds * 1_000).collect())
}

/// Returns the time for which `run` was scheduled, or 0 if it names none.
fn time_of(run: &Invoke) -> u64 {
    let header = run.headers.iter().find(|header| header.key == "x-abide-scheduled-at");
    header.and_then(|header| abide_schedule::timestamp(&header.value).ok()).map_or(0, |time| time.0)
}
