//! Creates, inspects, pauses, runs, changes and deletes schedules.

mod marks;

use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::command::{
    Body, Receipt, ScheduleAction, ScheduleCommand, ScheduleDefinition, ScheduleEdit, ScheduleNext,
};
use abide_model::effect::Answer;
use abide_model::error::CONFLICT;
use abide_model::id::{InvocationId, PartitionId, ScheduleId};
use abide_model::protocol::Failure;
use abide_model::table::{self, ScheduleRow, Table as _};
use abide_model::transaction;
use abide_model::view::{RawView, ReadError, View as _};
use abide_schedule::Spec;
use abide_sdk::Registry;
use bytes::Bytes;

use super::OrderKey;
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::clock;
use crate::cluster::CodeName;
use crate::request::{EngineError, Retention};
use crate::schedule::{
    Runner, Schedule, ScheduleChange, ScheduleDetails, ScheduleWrite, check_name, is_same_job, zone_offset,
};

pub const SCHEDULES_PER_PAGE_MAX: usize = 100;

/// The outcome of declaring a schedule in the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declared {
    Created,
    /// A different definition was replaced. A paused schedule stays paused.
    Replaced,
    Unchanged,
    /// Its only due time has passed, so nothing was stored.
    Over,
}

/// Number of tries to declare a schedule at startup while no leader accepts it.
const DECLARE_TRIES: u32 = 120;
const DECLARE_PAUSE: Duration = Duration::from_millis(500);

/// Tries of an edit that keeps losing against concurrent edits, before it fails with 409.
const EDIT_TRIES: u32 = 32;

/// Maximum wait for a triggered run to reach its partition.
const DELIVERY_TIME: Duration = Duration::from_secs(1);

/// Manages the schedules of a cluster. Clones share their state.
#[derive(Clone)]
pub struct Schedules {
    router: RequestRouter,
    reader: PartitionReader,
    registry: Registry,
    retention: Retention,
}

impl Schedules {
    pub(super) fn new(
        router: RequestRouter,
        reader: PartitionReader,
        registry: Registry,
        retention: Retention,
    ) -> Self {
        Self { router, reader, registry, retention }
    }

    /// Creates or replaces a schedule. A replaced schedule keeps its counters and its pause state.
    ///
    /// # Errors
    /// Fails if the schedule is invalid or its handler is unknown, and with a conflict if this program declares it
    /// otherwise.
    #[boxed]
    pub async fn put(&self, schedule: Schedule) -> Result<(), EngineError> {
        let name = schedule.name.clone();
        // In a rolling deploy, the previous build may still declare what this one puts.
        let may_edit = !self.router.cluster().own_names().contains(CodeName::Schedule(&name));
        self.store(&name, ScheduleWrite::Put { schedule, create_only: false, paused: None }, None, may_edit).await
    }

    /// Like [`Self::put`], but fails if the schedule exists.
    #[boxed]
    pub async fn create(&self, schedule: Schedule) -> Result<(), EngineError> {
        let name = schedule.name.clone();
        self.write(&name, ScheduleWrite::Put { schedule, create_only: true, paused: None }, None).await
    }

    /// Creates or edits a schedule. Without `version`, an edit that loses against a concurrent one is applied on top of
    /// it.
    ///
    /// # Errors
    /// Fails as [`Self::put`] does, and with a conflict if the schedule no longer has `version`.
    #[boxed]
    pub async fn write(&self, name: &str, write: ScheduleWrite, version: Option<&str>) -> Result<(), EngineError> {
        let may_edit = !self.router.cluster().declares_schedule(name);
        self.store(name, write, version, may_edit).await
    }

    /// Without `may_edit`, only the pause state may change.
    async fn store(
        &self,
        name: &str,
        mut write: ScheduleWrite,
        version: Option<&str>,
        may_edit: bool,
    ) -> Result<(), EngineError> {
        if let ScheduleWrite::Put { schedule, .. } = &mut write {
            self.use_stored_names(&mut schedule.service, &mut schedule.handler, &mut schedule.input);
        }
        let paused = write.paused();
        for tries in 1..=EDIT_TRIES {
            let stored = self.schedule_row(name).await?;
            let now = clock::wall();
            let definition = match write.plan(name, version, stored.as_ref(), now)? {
                Some(mut definition) => {
                    self.use_stored_names(&mut definition.service, &mut definition.handler, &mut definition.input);
                    if !may_edit {
                        return self.change_pause_only(&definition, stored.as_ref(), paused).await;
                    }
                    self.runner().run(&definition, now, now)?;
                    Some(self.marked(definition, stored.as_ref()).await)
                }
                None if let Some(row) = stored.as_ref().filter(|_| may_edit) => self.remarked(row).await,
                None => None,
            };
            let Some(definition) = definition else { return Ok(()) };
            let edit = ScheduleEdit { expected: stored.as_ref().map(ScheduleRow::version), paused };
            match self.propose_schedule_if(name, ScheduleAction::Put(definition), Some(edit), None).await {
                Ok(_) => break,
                Err(EngineError::Refused(Refusal::Invalid(failure))) if failure.code == 409 && tries < EDIT_TRIES => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Handles a write to a declared schedule. Any other change would only last until the next start of a node.
    async fn change_pause_only(
        &self,
        wanted: &ScheduleDefinition,
        stored: Option<&ScheduleRow>,
        paused: Option<bool>,
    ) -> Result<(), EngineError> {
        let is_unchanged =
            stored.and_then(|row| row.definition.as_ref()).is_some_and(|known| is_same_job(wanted, known));
        match paused {
            _ if !is_unchanged => Err(declared_in_code(&wanted.name, "change it there")),
            Some(true) => self.pause(&wanted.name).await,
            Some(false) => self.resume(&wanted.name).await,
            None => Ok(()),
        }
    }

    async fn schedule_row(&self, name: &str) -> Result<Option<ScheduleRow>, EngineError> {
        check_name(name)?;
        let id = ScheduleId::of(name);
        let partition = self.router.partition_of(id.partition_key());
        self.reader.inspect(partition, move |view| view.get::<table::Schedules>(&id)).await
    }

    /// Stores a schedule that a program declares at startup. An identical schedule keeps its missed runs. A stored
    /// schedule whose target the program has removed stays as it is, and is reported as a problem.
    ///
    /// # Errors
    /// As [`Self::put`].
    #[boxed]
    pub async fn declare(&self, mut schedule: Schedule) -> Result<Declared, EngineError> {
        self.note_declaration(&schedule.name);
        self.use_stored_names(&mut schedule.service, &mut schedule.handler, &mut schedule.input);
        let known: Option<ScheduleDefinition> = match self.describe(&schedule.name).await {
            Ok(known) => Some(known.definition().into()),
            Err(EngineError::UnknownSchedule { .. }) => None,
            Err(error) => return Err(error),
        };
        let now = clock::wall();
        if let Some(known) = &known
            && schedule.describes(known, now)?
        {
            self.mark_schedule(&schedule.name).await?;
            return Ok(Declared::Unchanged);
        }
        let has_stored_target =
            known.as_ref().is_some_and(|known| known.service == schedule.service && known.handler == schedule.handler);
        let lacks_code = !transaction::is_target(&schedule.service, &schedule.handler)
            && self.registry.handler(&schedule.service, &schedule.handler).is_err();
        if has_stored_target && lacks_code {
            return Ok(Declared::Unchanged);
        }
        // A program declares its schedules at every start, so a past time is not an error.
        if schedule.definition(now)?.0.next_after(now).is_none() {
            return Ok(Declared::Over);
        }
        let name = schedule.name.clone();
        self.store(&name, ScheduleWrite::Put { schedule, create_only: false, paused: None }, None, true).await?;
        Ok(if known.is_none() { Declared::Created } else { Declared::Replaced })
    }

    /// Updates the marks of a stored schedule, and nothing else. A concurrent edit sets them itself.
    async fn mark_schedule(&self, name: &str) -> Result<(), EngineError> {
        let Some(row) = self.schedule_row(name).await? else { return Ok(()) };
        let Some(definition) = self.remarked(&row).await else { return Ok(()) };
        let edit = ScheduleEdit { expected: Some(row.version()), paused: None };
        match self.propose_schedule_if(name, ScheduleAction::Put(definition), Some(edit), None).await {
            Err(EngineError::Refused(Refusal::Invalid(_))) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Like [`Self::declare`], for a starting node. Retries for at least a minute until the schedule's partition has
    /// a leader.
    ///
    /// # Errors
    /// As [`Self::put`].
    #[boxed]
    pub async fn declare_at_start(&self, schedule: Schedule) -> Result<Declared, EngineError> {
        for _ in 1..DECLARE_TRIES {
            match self.declare(schedule.clone()).await {
                // Retrying is safe, because the next try finds the schedule if this one stored it.
                Err(EngineError::Refused(Refusal::NotLeader | Refusal::Interrupted | Refusal::OutcomeUnknown)) => {
                    tokio::time::sleep(DECLARE_PAUSE).await;
                }
                result => return result,
            }
        }
        self.declare(schedule).await
    }

    /// Returns the schedules after the one named `after`, in a stable order. `limit` is capped at
    /// [`SCHEDULES_PER_PAGE_MAX`].
    #[boxed]
    pub async fn list(&self, after: Option<&str>, limit: usize) -> Result<Vec<ScheduleDetails>, EngineError> {
        let after = after.map(ScheduleId::of);
        let limit = limit.clamp(1, SCHEDULES_PER_PAGE_MAX);
        let first = after.map_or(0, |after| self.router.partition_of(after.partition_key()).0);
        let mut found = Vec::new();
        for partition in (first..self.router.partitions()).map(PartitionId) {
            let start = after.filter(|_| partition.0 == first);
            let left = limit - found.len();
            let rows = self.reader.inspect(partition, move |view| scan(view, start, left)).await?;
            found.extend(rows.into_iter().map(|(id, row)| self.details(id, row)));
            if found.len() == limit {
                break;
            }
        }
        Ok(found)
    }

    #[boxed]
    pub async fn describe(&self, name: &str) -> Result<ScheduleDetails, EngineError> {
        let id = ScheduleId::of(name);
        let found = self.schedule_row(name).await?;
        let row = found.ok_or_else(|| EngineError::UnknownSchedule { name: name.to_owned() })?;
        Ok(self.details(id, row))
    }

    fn details(&self, id: ScheduleId, row: ScheduleRow) -> ScheduleDetails {
        ScheduleDetails::new(id, row, |name| self.router.cluster().declares_schedule(name))
    }

    /// Skips all due times until the schedule is resumed.
    #[boxed]
    pub async fn pause(&self, name: &str) -> Result<(), EngineError> {
        self.propose_schedule(name, ScheduleAction::Pause(true)).await
    }

    /// Resumes a schedule at its next due time. Fails if its rule cannot be parsed.
    #[boxed]
    pub async fn resume(&self, name: &str) -> Result<(), EngineError> {
        let known = self.describe(name).await?.definition();
        let spec: Spec = known.spec.parse().map_err(|error: abide_schedule::SpecError| EngineError::Invalid {
            reason: format!("{error}; give schedule `{name}` another time"),
        })?;
        let due = spec.next_after(clock::wall()).map_or(0, |next| next.0);
        let action = Some(ScheduleAction::Resume(ScheduleNext { due }));
        let command =
            ScheduleCommand { action, zone_offset: zone_offset(&known.spec, due), ..ScheduleCommand::default() };
        self.submit(name, command).await.map(drop)
    }

    /// Starts an extra run now, even if the schedule is paused, and returns its id.
    #[boxed]
    pub async fn trigger(&self, name: &str) -> Result<InvocationId, EngineError> {
        self.trigger_once(name, None).await
    }

    /// Like [`Self::trigger`], but a repeated key returns the id of the first run.
    #[boxed]
    pub async fn trigger_once(&self, name: &str, key: Option<OrderKey>) -> Result<InvocationId, EngineError> {
        let known = self.schedule_row(name).await?.and_then(|row| row.definition);
        let known = known.ok_or_else(|| EngineError::UnknownSchedule { name: name.to_owned() })?;
        let now = clock::wall();
        let (id, invoke) = self.runner().run(&known, now, now)?;
        let receipt = key.map(|key| key.receipt(id));
        let id = self.propose_schedule_if(name, ScheduleAction::Trigger(invoke), None, receipt).await?.unwrap_or(id);
        self.until_known(id).await;
        Ok(id)
    }

    /// Waits until the run `id` reaches its partition, because the caller that triggered it may query it next. Gives up
    /// after [`DELIVERY_TIME`]. The run is then still in transit, or completed and not retained.
    ///
    /// The trigger is committed, so a failed lookup must not fail it.
    async fn until_known(&self, id: InvocationId) {
        let known = async {
            while self.reader.is_known(id).await != Ok(true) {
                tokio::time::sleep(DELIVERY_TIME / 200).await;
            }
        };
        let _ = tokio::time::timeout(DELIVERY_TIME, known).await;
    }

    /// Changes a schedule, which keeps its counters and its pause state.
    #[boxed]
    pub async fn reschedule(&self, name: &str, change: ScheduleChange) -> Result<(), EngineError> {
        self.write(name, ScheduleWrite::Change(change), None).await
    }

    /// Deletes a schedule that no running program declares. Active runs continue.
    #[boxed]
    pub async fn delete(&self, name: &str) -> Result<(), EngineError> {
        if self.router.cluster().declares_schedule(name) {
            return Err(declared_in_code(name, "remove it there"));
        }
        self.propose_schedule(name, ScheduleAction::Delete(true)).await
    }

    fn runner(&self) -> Runner {
        Runner::new(self.registry.clone(), self.retention).with_tracer(self.router.tracer())
    }

    async fn propose_schedule(&self, name: &str, action: ScheduleAction) -> Result<(), EngineError> {
        self.propose_schedule_if(name, action, None, None).await.map(drop)
    }

    /// Returns the invocation that the stored receipt names, if the command has one.
    async fn propose_schedule_if(
        &self,
        name: &str,
        action: ScheduleAction,
        edit: Option<ScheduleEdit>,
        receipt: Option<Box<Receipt>>,
    ) -> Result<Option<InvocationId>, EngineError> {
        let zone_offset = match &action {
            ScheduleAction::Put(definition) => zone_offset(&definition.spec, definition.first_due),
            _ => None,
        };
        self.submit(name, ScheduleCommand { id: Bytes::new(), action: Some(action), edit, zone_offset, receipt }).await
    }

    async fn submit(&self, name: &str, command: ScheduleCommand) -> Result<Option<InvocationId>, EngineError> {
        check_name(name)?;
        let id = ScheduleId::of(name);
        let command = ScheduleCommand { id: Bytes::copy_from_slice(&id.to_bytes()), ..command };
        let partition = self.router.partition_of(id.partition_key());
        match self.router.propose_in(partition, Body::Schedule(Box::new(command))).await? {
            Answer::NotFound => Err(EngineError::UnknownSchedule { name: name.to_owned() }),
            Answer::Refused(failure) => Err(failure.into()),
            Answer::Done | Answer::Appended | Answer::AlreadyCompleted | Answer::Node(_) => Ok(None),
            Answer::Created(run) => Ok(Some(run)),
        }
    }
}

fn declared_in_code(name: &str, remedy: &str) -> EngineError {
    let message = format!("schedule `{name}` is declared in the program's code: {remedy} and deploy, or pause it");
    Refusal::Invalid(Failure::new(CONFLICT.0.into(), message)).into()
}

fn scan(
    view: &dyn RawView,
    after: Option<ScheduleId>,
    limit: usize,
) -> Result<Vec<(ScheduleId, ScheduleRow)>, ReadError> {
    let (mut from, to) = table::Schedules::whole();
    if let Some(after) = &after {
        from = table::Schedules::encode_key(after);
        from.extend(&[0]);
    }
    view.page::<table::Schedules>(&from, &to, limit)
}
