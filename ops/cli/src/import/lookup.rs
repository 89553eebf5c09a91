//! Reads the arguments and the results of many invocations with few queries and bounded memory.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, PoisonError};

use abide_model::command::Outcome;
use abide_model::id::InvocationId;
use abide_model::protocol::{Failure, Input, Metadata, Output, OutputResult};
use prost::Message;
use serde::Deserialize;
use ureq::http::Method;

use super::restate::{self, Restate, invalid, sql_list};
use super::row::{HexBytes, SourceInvocation};
use crate::error::CliError;
use crate::parallel::in_parallel;

/// The largest value that a batch keeps. A larger one is read again when its turn comes.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// The values that Restate has. `None` stands for one that is too large to keep.
type FoundValues<T> = HashMap<InvocationId, Option<T>>;
/// Reads the values of invocations, and keeps those up to a number of bytes.
type ValueReader<T> = fn(&Restate, &[&SourceInvocation], usize) -> Result<FoundValues<T>, CliError>;

/// One value for each invocation of a batch.
pub(super) struct BatchLookup<'a, T> {
    restate: &'a Restate,
    read: ValueReader<T>,
    found: FoundValues<T>,
}

impl<'a, T> BatchLookup<'a, T> {
    fn new(restate: &'a Restate, rows: &[&SourceInvocation], read: ValueReader<T>) -> Result<Self, CliError> {
        Ok(Self { restate, read, found: read(restate, rows, KEPT_BYTES_MAX)? })
    }

    /// Returns `None` if Restate no longer has the value.
    pub(super) fn take(&mut self, row: &SourceInvocation) -> Result<Option<T>, CliError> {
        match self.found.remove(&row.id) {
            Some(None) => Ok((self.read)(self.restate, &[row], usize::MAX)?.remove(&row.id).flatten()),
            kept => Ok(kept.flatten()),
        }
    }
}

pub(super) fn inputs<'a>(restate: &'a Restate, rows: &[&SourceInvocation]) -> Result<BatchLookup<'a, Input>, CliError> {
    BatchLookup::new(restate, rows, |restate, rows, bytes_max| read_entries(restate, rows, "Command: Input", bytes_max))
}

/// `rows` must have completed.
pub(super) fn outcomes<'a>(
    restate: &'a Restate,
    rows: &[SourceInvocation],
) -> Result<BatchLookup<'a, Outcome>, CliError> {
    BatchLookup::new(restate, &Vec::from_iter(rows), read_outcomes)
}

fn read_outcomes(
    restate: &Restate,
    rows: &[&SourceInvocation],
    bytes_max: usize,
) -> Result<FoundValues<Outcome>, CliError> {
    let mut outputs = read_entries::<Output>(restate, rows, "Command: Output", bytes_max)?;
    let mut outcomes = FoundValues::new();
    let mut without_journal = Vec::new();
    for row in rows {
        let is_success = row.completion_result.as_deref() == Some("success");
        let outcome = match outputs.remove(&row.id).map(|output| output.map(|output| output.result)) {
            Some(None) => None,
            Some(Some(Some(OutputResult::Value(value)))) if is_success => Some(Outcome::success(value.content)),
            Some(Some(Some(OutputResult::Failure(failure)))) if !is_success => Some(Outcome::failure(failure)),
            _ => {
                without_journal.push(row.id);
                continue;
            }
        };
        outcomes.insert(row.id, outcome);
    }
    let outcomes = Mutex::new(outcomes);
    in_parallel(&without_journal, |id| {
        if let Some(outcome) = fetch_outcome(restate, *id)? {
            let kept = (outcome.encoded_len() <= bytes_max).then_some(outcome);
            outcomes.lock().unwrap_or_else(PoisonError::into_inner).insert(*id, kept);
        }
        Ok(())
    })?;
    Ok(outcomes.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// Reads the journal entry of type `entry_type` of each invocation that has one.
fn read_entries<M: Message + Default>(
    restate: &Restate,
    rows: &[&SourceInvocation],
    entry_type: &str,
    bytes_max: usize,
) -> Result<FoundValues<M>, CliError> {
    #[derive(Deserialize)]
    struct Entry {
        id: String,
        raw: HexBytes,
    }
    let ids: Vec<_> = rows.iter().map(|row| row.id.to_string()).collect();
    let mut entries = FoundValues::new();
    if !ids.is_empty() {
        let ids = sql_list(ids.iter().map(String::as_str));
        let sql = format!("SELECT id, raw FROM sys_journal WHERE id IN ({ids}) AND entry_type = '{entry_type}'");
        restate.for_each(&sql, |Entry { id, raw }| {
            let kept = (raw.0.len() <= bytes_max).then(|| M::decode(raw.0)).transpose().map_err(invalid)?;
            entries.insert(id.parse().map_err(invalid)?, kept);
            Ok(())
        })?;
    }
    Ok(entries)
}

/// Returns `None` if the result has expired.
fn fetch_outcome(restate: &Restate, id: InvocationId) -> Result<Option<Outcome>, CliError> {
    #[derive(Deserialize)]
    struct SourceFailure {
        code: u32,
        message: String,
        #[serde(default)]
        metadata: BTreeMap<String, String>,
    }
    let response = restate.ingress(&Method::GET, &format!("/restate/output/{id}"), &[], &[])?;
    if response.is_from_invocation {
        let SourceFailure { code, message, metadata } = restate::parse(&response.body)?;
        let metadata = metadata.into_iter().map(|(key, value)| Metadata { key, value }).collect();
        return Ok(Some(Outcome::failure(Failure { code, message, metadata })));
    }
    if response.status == 404 { Ok(None) } else { Ok(Some(Outcome::success(response.success()?.body.into()))) }
}
