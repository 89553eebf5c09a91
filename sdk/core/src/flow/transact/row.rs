//! The row that decides the outcome of one step.

use std::rc::Rc;

use abide_model::limits::POSTGRES_STEP_BYTES_MAX;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, PgPool, PgTransaction, Row as _};

use super::cleanup;
use super::table::{self, statement};
use crate::attempt::replay::Replay;
use crate::flow::query::source;
use crate::index::source::{FlowIncarnation, QuerySlot};
use crate::wire::{self, Encoded};
use crate::{StepError, Terminal};

/// Waits for a transaction that has inserted the same row.
const INSERT: &str = "INSERT INTO abide_steps.results (step, cluster, invocation, incarnation) \
    VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";
const SELECT: &str = "SELECT value, failure FROM abide_steps.results WHERE step = $1";
const SET_VALUE: &str = "UPDATE abide_steps.results SET value = $2 WHERE step = $1";
const SET_FAILURE: &str = "UPDATE abide_steps.results SET failure = $2 WHERE step = $1";

/// The journaled outcome of a step that the flow has given up on.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StepSettlement<T> {
    Committed(T),
    RolledBack,
}

enum RowClaim {
    /// This transaction has inserted the row.
    Won(PgTransaction<'static>),
    /// Another transaction has committed it.
    Lost(PgRow),
}

pub(super) struct StepRow<'a> {
    pool: &'a PgPool,
    key: [u8; 32],
    flow: FlowIncarnation,
    queries: Option<Rc<QuerySlot>>,
}

impl<'a> StepRow<'a> {
    pub(super) fn new(replay: &Replay, key: [u8; 32], pool: &'a PgPool) -> Self {
        let flow = FlowIncarnation { id: replay.facts.id, incarnation: replay.facts.incarnation };
        Self { pool, key, flow, queries: replay.facts.queries.clone() }
    }

    /// Runs `action` and commits, unless the step already has an outcome.
    pub(super) async fn execute<T: Serialize + DeserializeOwned + 'static>(
        &self,
        action: impl AsyncFnOnce(&mut PgConnection) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        let mut tx = match self.claim().await? {
            RowClaim::Won(tx) => tx,
            RowClaim::Lost(row) => return Ok(outcome(&row)??),
        };
        // A deposed leader can arrive here after the cleanup. Only ended flows lose their rows, so the flow must still
        // be unfinished after the insert.
        let unfinished = source(self.queries.clone())?.unfinished(vec![self.flow]);
        if unfinished.await.map_err(StepError::retryable)?.is_empty() {
            return Err(StepError::retryable("the flow has ended"));
        }
        let value = action(&mut tx).await?;
        let json = encode(&value)?;
        let stored = statement(SET_VALUE).bind(self.key).bind(&json[..]).execute(&mut *tx).await;
        if stored.map_err(after_action)?.rows_affected() == 0 {
            return Err(ended_by_action());
        }
        let Err(error) = tx.commit().await else { return Ok(value) };
        // This may be the last attempt of the handler's policy, so find the outcome now if that is possible.
        match self.claim().await {
            Ok(RowClaim::Lost(row)) => Ok(outcome(&row)??),
            Ok(RowClaim::Won(_)) => Err(error.into()),
            Err(_) => Err(StepError::retryable(format!("the outcome of the commit is unknown: {error}"))),
        }
    }

    /// Makes `failure` the outcome, unless the step already has one.
    pub(super) async fn give_up<T: DeserializeOwned + 'static>(
        &self,
        failure: &Terminal,
    ) -> Result<StepSettlement<T>, StepError> {
        match self.claim().await? {
            RowClaim::Lost(row) => Ok(outcome(&row)?.map_or(StepSettlement::RolledBack, StepSettlement::Committed)),
            RowClaim::Won(mut tx) => {
                let json = serde_json::to_vec(failure)?;
                statement(SET_FAILURE).bind(self.key).bind(json).execute(&mut *tx).await?;
                tx.commit().await?;
                Ok(StepSettlement::RolledBack)
            }
        }
    }

    async fn claim(&self) -> Result<RowClaim, StepError> {
        let cluster = source(self.queries.clone())?.founding().ok_or("the node has not joined its cluster yet")?;
        let mut claim = self.insert(&cluster).await;
        if claim.as_ref().is_err_and(table::is_missing) {
            table::create(self.pool).await.map_err(|error| format!("cannot create abide_steps.results: {error}"))?;
            claim = self.insert(&cluster).await;
        }
        let claim = claim?;
        if let Some(queries) = &self.queries {
            cleanup::start_if_due(self.pool, cluster, queries);
        }
        Ok(claim)
    }

    async fn insert(&self, cluster: &str) -> sqlx::Result<RowClaim> {
        let mut tx = table::begin(self.pool).await?;
        let insert = statement(INSERT).bind(self.key).bind(cluster);
        let insert = insert.bind(self.flow.id.to_string()).bind(self.flow.incarnation.cast_signed());
        if insert.execute(&mut *tx).await?.rows_affected() == 1 {
            return Ok(RowClaim::Won(tx));
        }
        statement(SELECT).bind(self.key).fetch_one(&mut *tx).await.map(RowClaim::Lost)
    }
}

/// Applies the journal's checks before the commit, because a committed step must not fail.
fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, Terminal> {
    let json = Encoded::verified(value).and_then(Encoded::lossless);
    let json = json.map_err(|reason| Terminal::new(500, format!("the step's value does not encode: {reason}")))?;
    if json.len() > POSTGRES_STEP_BYTES_MAX {
        let text = format!("the step's value has {} bytes, and the limit is {POSTGRES_STEP_BYTES_MAX}", json.len());
        return Err(Terminal::new(413, text));
    }
    Ok(json)
}

/// Returns the stored outcome. An unreadable one is retried, because a deploy can restore its type.
fn outcome<T: DeserializeOwned + 'static>(row: &PgRow) -> Result<Result<T, Terminal>, StepError> {
    if let Some(json) = row.try_get::<Option<&[u8]>, _>("failure")? {
        return Ok(Err(serde_json::from_slice(json)?));
    }
    let json = row.try_get::<Option<&[u8]>, _>("value")?.ok_or_else(ended_by_action)?;
    let unreadable = |reason| format!("the step has committed a value of another type: {reason}");
    Ok(Ok(wire::decode(json).map_err(|reason| unreadable(crate::redact::without_value(&reason)))?))
}

fn after_action(error: sqlx::Error) -> StepError {
    const IN_FAILED_TRANSACTION: &str = "25P02";
    match error.as_database_error().and_then(|error| error.code()) {
        Some(code) if code == IN_FAILED_TRANSACTION => StepError::retryable(
            "the step ignored a failed statement, which aborts the transaction: return its error, or use a savepoint",
        ),
        _ => StepError::retryable(&error),
    }
}

fn ended_by_action() -> StepError {
    StepError::terminal(500, "the step ran COMMIT or ROLLBACK itself, so some of its writes may have committed")
}
