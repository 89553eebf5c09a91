//! The tables `sys_inbox`, `dead_letters` and `sys_rules`, and the empty tables of Restate's virtual queues.

use std::sync::Arc;

use abide_model::command::Target;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::scope_rule::ScopeRule;
use abide_model::table::{InvocationRow, Invocations, LetterRow, Letters, Status, Table as _};
use abide_sql::ColumnType::{self, Binary, Bool, Text, Time, U32, U64};
use abide_sql::{Scan, SqlColumn, Table};

use super::source::{ColumnSpec, ScanResult, TableSource, failure_cell, id_cell, push, services, utf8_cell};
use super::transaction::parts_cell;

const INBOX: &[ColumnSpec<(InvocationId, InvocationRow)>] = &[
    ("partition_key", U64, |(id, _)| id.partition_key.0.into()),
    ("service_name", Text, |(_, row)| row.target.as_ref().map(|target| &target.service).into()),
    ("service_key", Text, |(_, row)| row.target.as_ref().and_then(|target| target.key.as_ref()).into()),
    ("id", Text, |(id, _)| id.to_string().into()),
    ("sequence_number", U64, |(_, row)| row.mailbox_seq.into()),
    ("created_at", Time, |(_, row)| row.created_at.into()),
];

struct LetterRecord {
    partition: PartitionId,
    seq: u64,
    target: Target,
    row: LetterRow,
}

const LETTERS: &[ColumnSpec<LetterRecord>] = &[
    ("service_name", Text, |it| (&it.target.service).into()),
    ("partition_id", Text, |it| it.partition.to_string().into()),
    ("sequence_number", U64, |it| it.seq.into()),
    ("invocation_id", Text, |it| id_cell(&it.row.invocation)),
    ("target", Text, |it| it.target.to_string().into()),
    ("target_service_key", Text, |it| it.target.key.as_ref().into()),
    ("target_handler_name", Text, |it| (&it.target.handler).into()),
    ("invoked_by_id", Text, |it| id_cell(&it.row.invoked_by)),
    ("failure", Text, |it| failure_cell(it.row.failure.as_ref())),
    ("attempts", U32, |it| it.row.attempt.into()),
    ("created_at", Time, |it| it.row.created_at.into()),
    ("failed_at", Time, |it| it.row.failed_at.into()),
    ("input_utf8", Text, |it| utf8_cell(&it.row.input)),
    ("input", Binary, |it| it.row.input[..].into()),
    ("input_length", U64, |it| it.row.input.len().into()),
    ("transaction_parts", Text, |it| parts_cell(InvocationId::from_bytes(&it.row.invocation), &it.target)),
];

const RULES: &[ColumnSpec<ScopeRule>] = &[
    ("pattern", Text, |it| (&it.pattern).into()),
    ("description", Text, |it| it.description.as_ref().into()),
    ("concurrency", U32, |it| it.concurrency.into()),
    ("version", U32, |it| it.version.into()),
    ("disabled", Bool, |it| it.disabled.into()),
    ("last_modified", Time, |it| it.modified_at.into()),
];

const VQUEUE_META: &[(ColumnType, &str)] = &[
    (Text, "id service_name scope limit_key lock_name"),
    (Bool, "is_active queue_is_paused"),
    (Time, "created_at last_enqueued_at last_start_at last_attempt_at last_finish_at"),
    (U64, "num_inbox num_running num_suspended num_paused num_finished"),
];
const VQUEUES: &[(ColumnType, &str)] = &[
    (Text, "id entry_id entry_kind stage status deployment"),
    (Bool, "has_lock"),
    (Time, "created_at"),
    (U32, "num_attempts"),
    (U64, "sequence_number"),
];

pub(super) fn tables(source: &Arc<TableSource>) -> [Table; 5] {
    [
        source.table("sys_inbox", INBOX, &[], read_inbox),
        source.table("dead_letters", LETTERS, &["input_utf8", "input"], read_letters),
        source.table("sys_rules", RULES, &[], read_rules),
        empty("sys_vqueue_meta", VQUEUE_META),
        empty("sys_vqueues", VQUEUES),
    ]
}

fn read_inbox(source: &TableSource, scan: &mut Scan) -> ScanResult {
    let ranges = source.invocation_ranges(scan, Invocations::TAG);
    let ranges = ranges.unwrap_or_else(|| source.everywhere(&[Invocations::whole()]));
    source.read::<Invocations>(scan, &[Invocations::TAG], ranges, |scan, _, id, row| {
        if matches!(row.status, Some(Status::Queued(_))) { push(scan, INBOX, &(id, row)) } else { Ok(()) }
    })
}

fn read_letters(source: &TableSource, scan: &mut Scan) -> ScanResult {
    // The table has no column `service_key`, so only the service narrows the ranges.
    for (partition, ranges) in source.object_ranges(scan, Letters::TAG, services(scan, "service_name")) {
        source.read::<Letters>(scan, &[Letters::TAG], [(partition, ranges)].into(), |scan, _, (_, seq), mut row| {
            push(scan, LETTERS, &LetterRecord { partition, seq, target: row.target.take().unwrap_or_default(), row })
        })?;
    }
    Ok(())
}

fn read_rules(source: &TableSource, scan: &mut Scan) -> ScanResult {
    // Without a quorum, the table shows this node's copy, like the other tables of the cluster.
    let limits = source.engine.limits();
    let row = source.runtime.block_on(limits.rules()).unwrap_or_else(|_| limits.known_rules());
    row.rules.iter().try_for_each(|rule| push(scan, RULES, rule))
}

fn empty(name: &str, columns: &[(ColumnType, &str)]) -> Table {
    let columns = columns.iter().flat_map(|(kind, names)| names.split(' ').map(|name| SqlColumn::new(name, *kind)));
    Table::new(name, columns.collect(), |_| Ok(()))
}
