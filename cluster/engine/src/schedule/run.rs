//! Builds the invocations of schedules.

use abide_api::Time;
use abide_host::admission::{HandlerRequest, admit};
use abide_host::argument;
use abide_host::trace::Tracer;
use abide_host::transaction::TransactionPlan;
use abide_model::command::{
    Access, Body, CatchUp, Command, Invoke, Overlap, ScheduleAction, ScheduleCommand, ScheduleDefinition, ScheduleFire,
};
use abide_model::id::{InvocationId, Millis, ScheduleId};
use abide_model::limits;
use abide_model::protocol::Header;
use abide_model::table::ScheduleRow;
use abide_model::transaction;
use abide_schedule::{Plan, Spec, plan_with_offset};
use abide_sdk::{Registry, UnknownTarget};
use bytes::Bytes;

use crate::random;
use crate::request::{EngineError, Retention};

pub(super) const DUE_HEADER: &str = "x-abide-scheduled-at";
/// Headers that carry each run's schedule name and due time.
pub(super) const PLATFORM_HEADERS: [&str; 2] = ["x-abide-schedule", DUE_HEADER];
/// Longest wait of a catch-up for its previous chunk, in ms. Runs that never end must not stop the schedule.
const CHUNK_WAIT_MS_MAX: u64 = 30_000;
/// A catch-up that always waits still gains on the shortest period.
const _: () = assert!(CHUNK_WAIT_MS_MAX < limits::SCHEDULE_CATCH_UP_MAX as u64 * limits::SCHEDULE_PERIOD_MS_MIN);

#[derive(Clone)]
pub(crate) struct Runner {
    pub(super) registry: Registry,
    /// The default for handlers that set none.
    pub(super) retention: Retention,
    pub(super) tracer: Option<Tracer>,
}

impl Runner {
    pub(crate) fn new(registry: Registry, retention: Retention) -> Self {
        Self { registry, retention, tracer: None }
    }

    pub(crate) fn with_tracer(self, tracer: Option<&Tracer>) -> Self {
        Self { tracer: tracer.cloned(), ..self }
    }

    pub(crate) fn has_handler(&self, service: &str, handler: &str) -> bool {
        self.registry.handler(service, handler).is_ok()
    }

    /// Builds the invocation for the due time `at`. Fails if the handler is unknown or cannot be scheduled.
    pub(crate) fn run(
        &self,
        definition: &ScheduleDefinition,
        at: Millis,
        now: Millis,
    ) -> Result<(InvocationId, Invoke), EngineError> {
        let ScheduleDefinition { name, service, handler, key, input, .. } = definition;
        let invalid = |reason: String| Err(EngineError::Invalid { reason });
        let mut headers = definition.headers.clone();
        abide_model::protocol::caller::remove(&mut headers);
        for (key, value) in PLATFORM_HEADERS.into_iter().zip([name.clone(), Time(at).to_string()]) {
            headers.push(Header { key: key.into(), value });
        }
        if let Some(tracer) = &self.tracer {
            tracer.begin(&mut headers, random::u128);
        }
        let key = key.clone();
        let input = input.clone();
        let request = HandlerRequest { key, input, headers, attachable: true, ..HandlerRequest::default() };
        if transaction::is_target(service, handler) {
            let plan = transaction::parse(&request.input).and_then(|parts| TransactionPlan::new(&self.registry, parts));
            return match plan.and_then(|plan| plan.admit(request, self.retention, now, random::u128)) {
                Ok((id, invoke)) => Ok((id, Invoke { schedule: name.clone(), ..invoke })),
                Err(failure) => invalid(failure.message),
            };
        }
        let (executable, index) = self.registry.handler(service, handler).map_err(|error| match error {
            UnknownTarget::Service { name } => EngineError::UnknownService { service: name },
            UnknownTarget::Handler { service, name } => EngineError::UnknownHandler { service, handler: name },
        })?;
        let descriptor = executable.descriptor();
        if descriptor.handlers[index].access == Access::Workflow {
            return invalid(format!(
                "`{service}/{handler}` runs once per key: schedule a handler that starts workflows with keys of their own"
            ));
        }
        let options = descriptor.options_of(index);
        let admitted = admit(&*executable, index, &options, request, self.retention, now, random::u128);
        let (id, invoke) = admitted.map_err(|error| EngineError::Invalid { reason: error.to_string() })?;
        let mut invoke = Invoke { schedule: name.clone(), ..invoke };
        if definition.input_was_readable {
            argument::wait_for_code(&mut invoke);
        }
        Ok((id, invoke))
    }

    /// Builds the command that fires a due schedule. Runs that cannot start are skipped with a reason. A schedule whose
    /// rule cannot be parsed is never due again.
    pub(crate) fn fire(&self, row: &ScheduleRow, now: Millis) -> ScheduleFire {
        let definition = row.definition.clone().unwrap_or_default();
        let due = Millis(row.due);
        let fire = match definition.spec.parse::<Spec>() {
            Ok(spec) => {
                if matches!(spec, Spec::Cron(_)) && spec.next_after(Millis(due.0.saturating_sub(1))) != Some(due) {
                    tracing::warn!(schedule = definition.name, "other zone rules have set this run's time");
                }
                let plan = plan_with_offset(&spec, due, row.zone_offset, now, definition.catch_up());
                let is_late = plan.runs.len() > 1 || has_missed(row, now);
                if is_late && is_serial(row) && has_room(row) {
                    queue_chunk(&spec, row, now)
                } else {
                    self.build_runs(&definition, due, now, &plan)
                }
            }
            Err(error) => {
                let fault = format!("the schedule's rule is invalid: {error}; set a new time");
                ScheduleFire { due: due.0, skipped: 1, fault, ..ScheduleFire::default() }
            }
        };
        if !fire.fault.is_empty() {
            tracing::warn!(schedule = definition.name, fault = fire.fault, "a schedule is due and cannot be run");
        } else if fire.skipped > 0 && fire.queued.is_empty() {
            tracing::warn!(schedule = definition.name, runs = fire.skipped, "a schedule skips runs that it has missed");
        }
        fire
    }

    /// Builds the command that skips all due times, without a fault.
    pub(crate) fn skip(row: &ScheduleRow, now: Millis) -> ScheduleFire {
        let due = Millis(row.due);
        let spec = row.definition.as_ref().and_then(|definition| definition.spec.parse::<Spec>().ok());
        let plan =
            spec.map(|spec| plan_with_offset(&spec, due, row.zone_offset, now, CatchUp::Skip)).unwrap_or_default();
        ScheduleFire { skipped: plan.skipped + plan.runs.len() as u64, ..without_runs(due, &plan) }
    }

    /// Returns whether a due schedule must wait for room in its queue. The end of each queued run offers it again.
    pub(crate) fn awaits_room(row: &ScheduleRow, now: Millis) -> bool {
        is_serial(row) && has_missed(row, now) && !has_room(row)
    }

    /// Returns whether a catch-up must wait for its previous chunk. A long downtime would otherwise flood the target.
    pub(crate) fn awaits_chunk(row: &ScheduleRow, now: Millis) -> bool {
        row.definition.as_ref().is_some_and(|it| it.catch_up() == CatchUp::All)
            && has_missed(row, now)
            && row.active.len() > limits::SCHEDULE_ACTIVE_MAX / 2
            && now < Millis(row.last_run_at).plus(CHUNK_WAIT_MS_MAX)
    }

    /// Builds the command that starts the next queued run, if one may start.
    pub(crate) fn dequeue(&self, row: &ScheduleRow, now: Millis) -> Option<ScheduleFire> {
        let due = row.next_queued()?;
        let plan = Plan { runs: vec![due], ..Plan::default() };
        Some(self.build_runs(row.definition.as_ref()?, due, now, &plan))
    }

    fn build_runs(&self, definition: &ScheduleDefinition, due: Millis, now: Millis, plan: &Plan) -> ScheduleFire {
        let fire = without_runs(due, plan);
        let runs: Result<Vec<Invoke>, EngineError> =
            plan.runs.iter().map(|at| self.run(definition, *at, now).map(|(_, invoke)| invoke)).collect();
        match runs {
            Ok(runs) if runs.is_empty() => {
                let remedy = "trigger the schedule now, and set `catch_up` to start such runs late";
                let fault = format!("the run at {} was missed: {remedy}", Time(due));
                ScheduleFire { fault, ..fire }
            }
            Ok(runs) => ScheduleFire { runs, ..fire },
            Err(error) => {
                let skipped = plan.skipped.saturating_add(plan.runs.len() as u64);
                ScheduleFire { skipped, fault: error.to_string(), ..fire }
            }
        }
    }
}

/// Returns whether missed runs must all start, but may not overlap.
fn is_serial(row: &ScheduleRow) -> bool {
    row.definition.as_ref().is_some_and(|it| it.catch_up() == CatchUp::All && it.overlap() == Overlap::Skip)
}

fn has_missed(row: &ScheduleRow, now: Millis) -> bool {
    row.missed_until.is_some() || Millis(row.due).plus(limits::SCHEDULE_LATE_MS) < now
}

fn has_room(row: &ScheduleRow) -> bool {
    row.queued.len() + limits::SCHEDULE_CATCH_UP_MAX <= limits::SCHEDULE_QUEUED_MAX
}

/// Queues the oldest missed times. The last chunk skips the times since the downtime, because they have overlapped
/// queued runs. Runs that take longer than the period would otherwise never catch up.
fn queue_chunk(spec: &Spec, row: &ScheduleRow, now: Millis) -> ScheduleFire {
    let due = Millis(row.due);
    let until = row.missed_until.map_or(now, Millis).min(now);
    let mut plan = plan_with_offset(spec, due, row.zone_offset, until, CatchUp::All);
    let missed_until = plan.next.is_some_and(|next| next <= until).then_some(until.0);
    if let Some(next) = plan.next.filter(|next| until < *next && *next <= now) {
        let overlapped = abide_schedule::plan(spec, next, now, CatchUp::Skip);
        plan.skipped = overlapped.skipped + overlapped.runs.len() as u64;
        plan.next = overlapped.next;
    }
    ScheduleFire { queued: plan.runs.iter().map(|time| time.0).collect(), missed_until, ..without_runs(due, &plan) }
}

fn without_runs(due: Millis, plan: &Plan) -> ScheduleFire {
    let next = plan.next.map_or(0, |next| next.0);
    ScheduleFire { due: due.0, next, skipped: plan.skipped, ..ScheduleFire::default() }
}

/// Returns the [`ScheduleRow::zone_offset`] for a due time of the rule `spec`.
pub(crate) fn zone_offset(spec: &str, due: u64) -> Option<i32> {
    let Ok(Spec::Cron(cron)) = spec.parse() else { return None };
    cron.offset_at(Millis(due))
}

pub(crate) fn schedule_command(id: ScheduleId, action: ScheduleAction, zone_offset: Option<i32>) -> Command {
    let id = Bytes::copy_from_slice(&id.to_bytes());
    Command::new(Body::Schedule(Box::new(ScheduleCommand {
        id,
        action: Some(action),
        edit: None,
        zone_offset,
        receipt: None,
    })))
}

/// All runs of one firing travel in one raft message, with room to spare.
const _: () = assert!(
    limits::SCHEDULE_CATCH_UP_MAX
        * (limits::SCHEDULE_INPUT_BYTES_MAX
            + limits::HEADER_BYTES_MAX
            + limits::KEY_BYTES_MAX
            + 4 * limits::NAME_BYTES_MAX)
        < 16 << 20
);
