//! The columns of `sys_invocation` and `sys_invocation_status`. Those without a counterpart in Abide are always null.

use abide_api::NATIVE_DEPLOYMENT;
use abide_inspect::marked_message;
use abide_model::command::{Outcome, OutcomeKind, Target};
use abide_model::id::InvocationId;
use abide_model::protocol::{CODE_METADATA, Failure};
use abide_model::subscription;
use abide_model::table::{Awaiting, CompletionRow, InvocationRow, Status, StatusKind};
use abide_sql::Cell;
use abide_sql::ColumnType::{Duration, Text, Time, U32, U32List, U64};
use bytes::Bytes;

use super::COMPLETED;
use crate::source::{ColumnSpec, failure_cell, id_cell, scope_cell};
use crate::transaction::{AwaitedCells, parts_cell};

pub(super) struct InvocationTable {
    pub(super) name: &'static str,
    pub(super) columns: Vec<ColumnSpec<InvocationRecord>>,
    /// Returns this table's name for the status of an unfinished invocation.
    pub(super) status: fn(StatusKind) -> &'static str,
}

impl InvocationTable {
    pub(super) fn both() -> [Self; 2] {
        [
            Self {
                name: "sys_invocation",
                columns: [COMMON, ATTEMPTS, TRANSACTION].concat(),
                status: StatusKind::word,
            },
            Self {
                name: "sys_invocation_status",
                columns: [COMMON, STORED, TRANSACTION].concat(),
                status: stored_status,
            },
        ]
    }
}

const COMMON: &[ColumnSpec<InvocationRecord>] = &[
    ("id", Text, |it| it.id.to_string().into()),
    ("target", Text, |it| it.target.to_string().into()),
    ("target_service_name", Text, |it| (&it.target.service).into()),
    ("target_service_key", Text, |it| it.target.key.as_ref().into()),
    ("target_handler_name", Text, |it| (&it.target.handler).into()),
    ("target_service_ty", Text, |it| it.service_type().into()),
    ("scope", Text, |it| it.target.key.as_deref().or(it.row.idempotency_key.as_deref()).map(scope_cell).into()),
    ("limit_key", Text, |_| Cell::Null),
    // The engine generates the idempotency key of a workflow's run.
    ("idempotency_key", Text, |it| it.row.idempotency_key.as_ref().filter(|_| it.target.run_object().is_none()).into()),
    ("invoked_by", Text, |it| it.invoked_by().into()),
    ("invoked_by_service_name", Text, |it| it.invoker.as_ref().map(|target| &target.service).into()),
    ("invoked_by_id", Text, |it| id_cell(&it.row.invoked_by)),
    ("invoked_by_subscription_id", Text, |it| subscription::as_id(&it.row.invoked_by).into()),
    ("invoked_by_target", Text, |it| it.invoker.as_ref().map(Target::to_string).into()),
    ("restarted_from", Text, |it| id_cell(&it.row.restarted_from)),
    ("caller", Text, |it| non_empty(&it.row.caller)),
    ("schedule", Text, |it| non_empty(&it.row.schedule)),
    ("pinned_deployment_id", Text, |it| it.deployment_id().into()),
    ("pinned_service_protocol_version", U32, |it| it.deployment.as_ref().and_then(|facts| facts.protocol).into()),
    ("trace_id", Text, |it| it.row.trace.as_ref().map(|trace| trace.context.trace().to_string()).into()),
    ("journal_size", U32, |it| it.row.journal_len.into()),
    ("journal_commands_size", U32, |it| it.commands.into()),
    ("created_at", Time, |it| it.row.created_at.into()),
    ("created_using_restate_version", Text, |_| Cell::Null),
    ("modified_at", Time, |it| it.row.modified_at.into()),
    ("inboxed_at", Time, |it| it.is(StatusKind::Queued).then_some(it.row.modified_at).into()),
    ("scheduled_at", Time, |it| it.scheduled_start().map(|_| it.row.created_at).into()),
    ("scheduled_start_at", Time, |it| it.scheduled_start().into()),
    ("running_at", Time, |it| non_zero(it.row.started_at).into()),
    ("completed_at", Time, |it| it.outcome.as_ref().map(|_| it.row.modified_at).into()),
    ("completion_retention", Duration, |it| it.row.retention_ms.into()),
    ("journal_retention", Duration, |it| it.row.journal_retention_ms.into()),
    ("suspended_waiting_for_completions", U32List, |it| it.awaiting().map(|on| Cell::U32List(&on.completions)).into()),
    ("suspended_waiting_for_signals", U32List, |it| it.awaiting().map(|on| Cell::U32List(&on.signals)).into()),
    ("completion_result", Text, |it| it.outcome.as_ref().map(|_| it.failure().map_or("success", |_| "failure")).into()),
    ("completion_failure", Text, |it| failure_cell(it.failure())),
];

const ATTEMPTS: &[ColumnSpec<InvocationRecord>] = &[
    ("status", Text, |it| it.status().map_or(COMPLETED, StatusKind::word).into()),
    // Restate counts the current attempt too.
    ("retry_count", U64, |it| non_zero(u64::from(it.row.failures) + u64::from(it.is(StatusKind::Running))).into()),
    ("last_start_at", Time, |it| it.attempted(it.last_start())),
    ("next_retry_at", Time, |it| if let Some(Status::BackingOff(at)) = it.row.status { at.into() } else { Cell::Null }),
    ("last_attempt_deployment_id", Text, |it| it.attempted(it.deployment_id())),
    ("last_attempt_server", Text, |it| it.attempted(it.deployment.as_ref().map(|facts| non_empty(&facts.sdk)))),
    ("last_failure", Text, |it| {
        it.row.last_failure.as_ref().map(|last| format!("[{}] {}", last.code, marked_message(last))).into()
    }),
    ("last_failure_error_code", Text, |it| {
        it.row.last_failure.as_ref().and_then(|last| last.fact(CODE_METADATA)).into()
    }),
    ("last_failure_related_entry_index", U64, |_| Cell::Null),
    ("last_failure_related_entry_name", Text, |_| Cell::Null),
    ("last_failure_related_entry_type", Text, |_| Cell::Null),
    ("last_failure_related_command_index", U64, |_| Cell::Null),
    ("last_failure_related_command_name", Text, |_| Cell::Null),
    ("last_failure_related_command_type", Text, |_| Cell::Null),
];

const STORED: &[ColumnSpec<InvocationRecord>] = &[
    ("status", Text, |it| it.status().map_or(COMPLETED, stored_status).into()),
    ("partition_key", U64, |it| it.id.partition_key.0.into()),
];

const TRANSACTION: &[ColumnSpec<InvocationRecord>] = &[
    ("transaction_id", Text, |it| it.target.part.as_ref().map(|part| part.transaction_id(it.id).to_string()).into()),
    ("transaction_position", U32, |it| it.target.part.as_ref().map(|part| part.position).into()),
    ("transaction_parts", Text, |it| parts_cell(Some(it.id), &it.target)),
    ("prepared_waiting_for_id", Text, |it| it.awaited.part_id.as_ref().into()),
    ("prepared_waiting_for_field", Text, |it| it.awaited.field.as_ref().into()),
];

#[derive(Clone)]
pub(super) struct DeploymentFacts {
    pub(super) protocol: Option<u32>,
    pub(super) sdk: String,
}

/// An unfinished or completed invocation. The scan fills the last fields only if the query uses them.
pub(super) struct InvocationRecord {
    pub(super) id: InvocationId,
    pub(super) target: Target,
    pub(super) row: InvocationRow,
    outcome: Option<Outcome>,
    pub(super) is_native: bool,
    pub(super) deployment: Option<DeploymentFacts>,
    pub(super) invoker: Option<Target>,
    pub(super) commands: u32,
    pub(super) packed_journal: Bytes,
    pub(super) awaited: AwaitedCells,
}

impl InvocationRecord {
    pub(super) fn active(id: InvocationId, mut row: InvocationRow) -> Self {
        let target = row.target.take().unwrap_or_default();
        Self {
            id,
            target,
            row,
            outcome: None,
            is_native: false,
            deployment: None,
            invoker: None,
            commands: 0,
            packed_journal: Bytes::new(),
            awaited: AwaitedCells::default(),
        }
    }

    pub(super) fn completed(id: InvocationId, result: CompletionRow) -> Self {
        let row = InvocationRow {
            target: result.target,
            created_at: result.created_at,
            modified_at: result.completed_at,
            started_at: result.started_at,
            execute_at: result.execute_at,
            journal_len: result.journal_len,
            invoked_by: result.invoked_by,
            restarted_from: result.restarted_from,
            schedule: result.schedule,
            caller: result.caller,
            trace: result.trace,
            idempotency_key: result.idempotency_key,
            retention_ms: result.retention_ms,
            journal_retention_ms: result.journal_retention_ms,
            version: Some(result.version),
            last_failure: result.last_failure.map(|failure| *failure),
            ..InvocationRow::default()
        };
        Self {
            outcome: Some(result.outcome.unwrap_or_default()),
            packed_journal: result.packed_journal,
            ..Self::active(id, row)
        }
    }

    /// Returns `None` once the invocation has completed.
    fn status(&self) -> Option<StatusKind> {
        self.outcome.is_none().then(|| self.row.status.as_ref().map_or(StatusKind::Queued, Status::kind))
    }

    pub(super) fn is(&self, status: StatusKind) -> bool {
        self.status() == Some(status)
    }

    /// Returns `value` while an attempt runs or is about to be retried.
    fn attempted<'a>(&self, value: impl Into<Cell<'a>>) -> Cell<'a> {
        (self.is(StatusKind::Running) || self.is(StatusKind::BackingOff)).then_some(value).into()
    }

    /// Only the start of the first attempt is stored, so later attempts report the last change.
    fn last_start(&self) -> u64 {
        non_zero(self.row.started_at).filter(|_| self.row.attempt <= 1).unwrap_or(self.row.modified_at)
    }

    fn service_type(&self) -> &'static str {
        match &self.target.key {
            None => "service",
            Some(_) if self.target.workflow_object().is_some() => "workflow",
            Some(_) => "virtual_object",
        }
    }

    fn invoked_by(&self) -> &'static str {
        match &self.row {
            row if !row.restarted_from.is_empty() => "restart_as_new",
            row if !row.schedule.is_empty() => "schedule",
            row if subscription::as_id(&row.invoked_by).is_some() => "subscription",
            row if !row.invoked_by.is_empty() => "service",
            _ => "ingress",
        }
    }

    fn deployment_id(&self) -> Option<&str> {
        let pinned = self.row.version.as_deref().filter(|version| version.starts_with("dp_"));
        pinned.or(self.is_native.then_some(NATIVE_DEPLOYMENT))
    }

    fn scheduled_start(&self) -> Option<u64> {
        if let Some(Status::Scheduled(at)) = self.row.status { Some(at) } else { non_zero(self.row.execute_at) }
    }

    fn awaiting(&self) -> Option<&Awaiting> {
        if let Some(Status::Suspended(awaiting)) = &self.row.status { Some(awaiting) } else { None }
    }

    fn failure(&self) -> Option<&Failure> {
        if let Some(OutcomeKind::Failure(failure)) = &self.outcome.as_ref()?.kind { Some(failure) } else { None }
    }
}

fn stored_status(status: StatusKind) -> &'static str {
    match status {
        StatusKind::Queued => "inboxed",
        StatusKind::Running | StatusKind::BackingOff => "invoked",
        other => other.word(),
    }
}

fn non_zero(number: u64) -> Option<u64> {
    (number > 0).then_some(number)
}

fn non_empty(text: &str) -> Cell<'_> {
    (!text.is_empty()).then_some(text).into()
}
