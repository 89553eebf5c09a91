//! Copies state, promises, results and calls from Restate.

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use abide_model::command::{FieldChange, Outcome};
use abide_model::id::{InvocationId, Millis};
use abide_model::import::{ImportAction, ImportedCall, ImportedFields, ImportedKey, ImportedPromise, ImportedResult};
use abide_model::protocol::scope::Scope;
use abide_model::protocol::{Failure, PromiseResult, Value};
use bytes::Bytes;
use serde::Deserialize;

use super::cluster::Destination;
use super::restate::{Restate, sql_list};
use super::row::{self, HexBytes, SELECT_INVOCATIONS, SourceInvocation};
use super::switch::Catalog;
use super::{MovedCounts, lookup, pass};
use crate::context::CliContext;
use crate::error::CliError;
use crate::state::progress::ProgressBar;

/// The ids or keys in one query.
pub(super) const LOOKUPS_PER_QUERY: usize = 500;
/// Time for which the failure of an invocation stays whose real result is unknown, in ms.
const UNKNOWN_RESULT_RETENTION_MS: u64 = 86_400_000;

pub(super) struct Copier<'a> {
    pub(super) restate: &'a Restate,
    pub(super) catalog: &'a Catalog,
    pub(super) context: &'a CliContext,
    pub(super) destination: Destination<'a>,
    pub(super) progress: ProgressBar,
    pub(super) moved: MovedCounts,
}

/// Ends a placeholder with a result that is not Restate's.
pub(super) fn unknown_result(id: Bytes, outcome: Outcome) -> ImportAction {
    let now = Millis::from(SystemTime::now()).0;
    ImportAction::Result(Box::new(ImportedResult {
        id,
        outcome,
        created_at: now,
        completed_at: now,
        retention_ms: UNKNOWN_RESULT_RETENTION_MS,
        ..ImportedResult::default()
    }))
}

impl<'a> Copier<'a> {
    pub(super) fn new(restate: &'a Restate, catalog: &'a Catalog, context: &'a CliContext) -> Self {
        let destination = Destination::new(context);
        Self { restate, catalog, context, destination, progress: ProgressBar::new(), moved: MovedCounts::default() }
    }

    /// Copies everything that can no longer change on Restate. The services must be paused on Abide.
    pub(super) fn copy_all(&mut self) -> Result<(), CliError> {
        let restate = self.restate;
        let catalog = self.catalog;
        for started in pass::unfinished(restate)?.iter().filter(|row| row.may_have_started(catalog)) {
            self.add_placeholder(started)?;
        }
        self.destination.flush()?;
        let listed = self.destination.list()?;
        let away: HashSet<_> = listed.keys.into_iter().map(|key| key.object).collect();
        let linked: HashSet<_> = listed.links.into_iter().map(|link| link.row.source_id).collect();

        // The results go first, so no workflow's state arrives without the result that removes it later.
        let total = restate.count("sys_invocation_status WHERE status = 'completed'")?;
        let mut rows = Vec::new();
        let completed = format!("{SELECT_INVOCATIONS} WHERE status = 'completed'");
        restate.for_each_spooled(&completed, |row: SourceInvocation| {
            if !linked.contains(&row.id.to_string()) {
                rows.push(row);
            }
            if rows.len() == LOOKUPS_PER_QUERY {
                self.copy_results(&std::mem::take(&mut rows))?;
                self.progress.show("Copying results", self.moved.results, total);
            }
            Ok(())
        })?;
        self.copy_results(&rows)?;
        self.copy_state("true", restate.count("state")?, |object| !away.contains(object))?;
        self.progress.clear();
        self.destination.flush()
    }

    pub(super) fn add_placeholder(&mut self, row: &SourceInvocation) -> Result<(), CliError> {
        self.push_with_alias(row, ImportAction::Started(Box::new(row.placeholder(self.catalog))))
    }

    fn push_with_alias(&mut self, row: &SourceInvocation, action: ImportAction) -> Result<(), CliError> {
        if let Some(alias) = row.alias(self.catalog) {
            self.destination.push(ImportAction::Alias(alias))?;
        }
        self.destination.push(action)
    }

    fn copy_results(&mut self, rows: &[SourceInvocation]) -> Result<(), CliError> {
        let mut outcomes = lookup::outcomes(self.restate, rows)?;
        for row in rows {
            if let Some(outcome) = outcomes.take(row)? {
                self.push_result(row, outcome)?;
            }
        }
        Ok(())
    }

    pub(super) fn push_result(&mut self, row: &SourceInvocation, outcome: Outcome) -> Result<(), CliError> {
        self.moved.results += 1;
        let result = ImportedResult {
            id: row::binary(row.abide_id(self.catalog)),
            target: Some(row.target(self.catalog)),
            outcome,
            idempotency_key: row.stored_idempotency_key(),
            created_at: row.created_at.unwrap_or_default(),
            completed_at: row.completed_at.unwrap_or_default(),
            retention_ms: row.retention_ms.unwrap_or_default(),
        };
        self.push_with_alias(row, ImportAction::Result(Box::new(result)))
    }

    /// Copies calls that have not started, in their order. Returns the ids of those that Restate still had.
    pub(super) fn copy_calls(
        &mut self,
        rows: &[&SourceInvocation],
        action: fn(Box<ImportedCall>) -> ImportAction,
    ) -> Result<HashSet<InvocationId>, CliError> {
        let mut copied = HashSet::new();
        let due_times = distinct_due_times(rows);
        for some in rows.chunks(LOOKUPS_PER_QUERY) {
            if rows.len() > LOOKUPS_PER_QUERY {
                self.progress.show("Moving calls", copied.len() as u64, rows.len() as u64);
            }
            let mut inputs = lookup::inputs(self.restate, some)?;
            for row in some {
                let Some(input) = inputs.take(row)? else { continue };
                let mut call = row.call(self.catalog, input);
                call.invoke.execute_at = due_times.get(&row.id).copied().unwrap_or(call.invoke.execute_at);
                self.push_with_alias(row, action(Box::new(call)))?;
                copied.insert(row.id);
            }
        }
        self.progress.clear();
        Ok(copied)
    }

    pub(super) fn copy_objects(&mut self, objects: &[&ImportedKey]) -> Result<(), CliError> {
        for some in objects.chunks(LOOKUPS_PER_QUERY) {
            // A key outside of any scope may look like a qualified one.
            let plain = some.iter().filter_map(|object| Some(Scope::split(&object.key)?.1));
            let keys = sql_list(some.iter().map(|object| object.key.as_str()).chain(plain));
            let wanted: HashSet<_> = some.iter().copied().collect();
            self.copy_state(&format!("service_key IN ({keys})"), 0, |object| wanted.contains(object))?;
        }
        Ok(())
    }

    /// Copies the fields and the completed promises of the objects that `condition` and `selects` both accept.
    fn copy_state(
        &mut self,
        condition: &str,
        total: u64,
        selects: impl Fn(&ImportedKey) -> bool,
    ) -> Result<(), CliError> {
        #[derive(Deserialize)]
        struct NamedValue {
            scope: Option<String>,
            service_name: String,
            service_key: String,
            key: String,
            #[serde(default)]
            value: HexBytes,
            failure: Option<String>,
        }
        let restate = self.restate;
        let object_of = |it: &NamedValue| row::object(it.scope.as_deref(), &it.service_name, &it.service_key);
        let select = "SELECT scope, service_name, service_key, key";
        restate.for_each(&format!("{select}, value FROM state WHERE {condition}"), |field: NamedValue| {
            let object = object_of(&field);
            if !selects(&object) {
                return Ok(());
            }
            self.moved.fields += 1;
            if total > 0 {
                self.progress.show("Copying state", self.moved.fields, total);
            }
            let changes = vec![FieldChange { field: field.key, value: Some(field.value.0) }];
            self.destination.push(ImportAction::Fields(ImportedFields { object, changes }))
        })?;
        let results = "completion_success_value AS value, completion_failure AS failure";
        let sql = format!("{select}, {results} FROM sys_promise WHERE completed AND {condition}");
        restate.for_each(&sql, |promise: NamedValue| {
            let object = object_of(&promise);
            if !selects(&object) {
                return Ok(());
            }
            let result = match &promise.failure {
                Some(text) => PromiseResult::Failure(parse_failure(text)),
                None => PromiseResult::Value(Value { content: promise.value.0 }),
            };
            let promise = ImportedPromise { object, name: promise.key, result: Some(result) };
            self.destination.push(ImportAction::Promise(promise))
        })
    }
}

/// Returns the due time of each delayed call of a key. Abide would run those of one millisecond in any order.
fn distinct_due_times(rows: &[&SourceInvocation]) -> HashMap<InvocationId, u64> {
    let mut delayed = Vec::from_iter(rows.iter().filter(|row| row.is_scheduled()));
    delayed.sort_by_key(|row| row.start_at);
    let mut last_times = HashMap::<ImportedKey, u64>::new();
    let distinct = delayed.into_iter().filter_map(|row| {
        let last = last_times.entry(row.object()?).or_default();
        *last = row.start_at?.max(*last + 1);
        Some((row.id, *last))
    });
    distinct.collect()
}

/// Parses the text of a failure in SQL: `[422] no`, or `[500 Internal] no`.
fn parse_failure(text: &str) -> Failure {
    let parse = || {
        let (code, message) = text.strip_prefix('[')?.split_once(']')?;
        Some(Failure::new(code.split(' ').next()?.parse().ok()?, message.strip_prefix(' ').unwrap_or(message)))
    };
    parse().unwrap_or_else(|| Failure::new(500, text))
}

#[cfg(test)]
mod tests {
    use abide_model::id::PartitionKey;

    use super::*;

    #[test]
    fn delayed_calls_of_one_key_move_only_as_far_as_their_order_needs() {
        let calls = [("a", 9_000), ("a", 100), ("b", 100), ("a", 101), ("a", 100)];
        let row = |(number, (key, start_at)): (u128, (&str, u64))| -> SourceInvocation {
            let id = InvocationId::fresh(PartitionKey::of(key), Millis(1), number).to_string();
            let row = serde_json::json!({
                "id": id, "status": "scheduled", "service": "Book", "key": key, "handler": "note",
                "kind": "virtual_object", "start_at": start_at,
            });
            serde_json::from_value(row).unwrap()
        };
        let rows = Vec::from_iter((1..).zip(calls).map(row));

        let times = distinct_due_times(&Vec::from_iter(&rows));

        assert_eq!(Vec::from_iter(rows.iter().map(|row| times[&row.id])), [9_000, 100, 100, 102, 101]);
    }

    #[test]
    fn failure_in_sql_keeps_its_code_and_message() {
        assert_eq!(parse_failure("[422] a [b] c"), Failure::new(422, "a [b] c"));
        assert_eq!(parse_failure("[500 Internal] no"), Failure::new(500, "no"));
        assert_eq!(parse_failure("odd"), Failure::new(500, "odd"));
    }
}
