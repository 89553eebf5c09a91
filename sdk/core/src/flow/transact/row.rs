//! The row that decides the outcome of one step.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use abide_model::command::Next;
use abide_model::limits::POSTGRES_STEP_BYTES_MAX;
use abide_model::protocol::Failure;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, PgConnection, PgPool, PgTransaction, Row as _};

use super::cleanup;
use super::failure::{after_action, ended_by_action, of_action};
use super::session::{self, StepSession};
use super::table::{self, statement};
use crate::attempt::replay::Replay;
use crate::error::{StepError, Terminal};
use crate::flow::query::source;
use crate::index::source::{FlowIncarnation, QuerySlot};
use crate::wire::{self, Encoded};

/// Inserts the step's row and that of its place. Waits for a transaction that has inserted one of them.
const INSERT: &str = "INSERT INTO abide_steps.results (step, cluster, invocation, incarnation, value) \
    VALUES ($1, $2, $3, $4, NULL), ($5, $2, $3, $4, $6) ON CONFLICT DO NOTHING RETURNING step";
const SELECT: &str = "SELECT value, failure FROM abide_steps.results WHERE step = $1";
/// Updates the step's row. An `UPDATE` would read the table, so unrelated serializable steps would conflict. The
/// condition reads it only if the user's code has ended the transaction, which clears the setting.
const SET_VALUE: &str = "INSERT INTO abide_steps.results (step, cluster, invocation, incarnation) SELECT $1, '', '', 0 \
    WHERE current_setting('abide.role', true) <> '' OR EXISTS (SELECT FROM abide_steps.results WHERE step = $1) \
    ON CONFLICT (step) DO UPDATE SET value = $2 RETURNING current_setting('abide.role', true) <> '' IS TRUE";
const SET_FAILURE: &str = "UPDATE abide_steps.results SET failure = $2 WHERE step = $1";
/// Latest places that an attempt compares with its code. The journal covers the steps that have ended.
const COMPARED_PLACES_MAX: usize = 10_000;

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
    replay: &'a RefCell<Replay>,
    name: &'a str,
    key: [u8; 32],
    place: Option<u32>,
    flow: FlowIncarnation,
    queries: Option<Rc<QuerySlot>>,
}

impl<'a> StepRow<'a> {
    pub(super) fn new(replay: &'a RefCell<Replay>, name: &'a str, key: [u8; 32], pool: &'a PgPool) -> Self {
        let place = replay.borrow_mut().next_step_place();
        let facts = &replay.borrow().facts;
        let flow = FlowIncarnation { id: facts.id, incarnation: facts.incarnation };
        Self { pool, replay, name, key, place, flow, queries: facts.queries.clone() }
    }

    /// Runs `action` and commits, unless the step already has an outcome.
    pub(super) async fn execute<T: Serialize + DeserializeOwned + 'static>(
        &self,
        session: StepSession,
        action: impl AsyncFnOnce(&mut PgConnection) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        let mut tx = match self.claim(Some(session)).await? {
            RowClaim::Won(tx) => tx,
            RowClaim::Lost(row) => return Ok(outcome(&row)??),
        };
        // A deposed leader can arrive here after the cleanup. Only ended flows lose their rows, so the flow must still
        // be unfinished after the insert.
        let unfinished = source(self.queries.clone())?.unfinished(vec![self.flow]);
        if unfinished.await.map_err(StepError::retryable)?.is_empty() {
            return Err(StepError::retryable("the flow has ended"));
        }
        let value = action(&mut tx).await.map_err(of_action)?;
        let json = encode(&value)?;
        session::reclaim(&mut tx).await.map_err(after_action)?;
        let stored = statement(SET_VALUE).bind(self.key).bind(&json[..]).fetch_optional(&mut *tx).await;
        let is_same_transaction: bool = stored.map_err(after_action)?.ok_or_else(ended_by_action)?.try_get(0)?;
        if !is_same_transaction {
            // An error would claim that nothing has committed.
            tracing::warn!(invocation = %self.flow.id, "a step ran COMMIT itself, so a crash can leave it half done");
        }
        let Err(error) = tx.commit().await else { return Ok(value) };
        // This may be the last attempt of the handler's policy, so find the outcome now if that is possible.
        match self.claim(None).await {
            Ok(RowClaim::Lost(row)) => Ok(outcome(&row)??),
            Ok(RowClaim::Won(_)) => Err(after_action(error)),
            Err(_) => Err(StepError::retryable(format!("the outcome of the commit is unknown: {error}"))),
        }
    }

    /// Makes `failure` the outcome, unless the step already has one.
    pub(super) async fn give_up<T: DeserializeOwned + 'static>(
        &self,
        failure: &Terminal,
    ) -> Result<StepSettlement<T>, StepError> {
        match self.claim(None).await? {
            RowClaim::Lost(row) => Ok(outcome(&row)?.map_or(StepSettlement::RolledBack, StepSettlement::Committed)),
            RowClaim::Won(mut tx) => {
                let json = serde_json::to_vec(failure)?;
                statement(SET_FAILURE).bind(self.key).bind(json).execute(&mut *tx).await?;
                tx.commit().await?;
                Ok(StepSettlement::RolledBack)
            }
        }
    }

    /// `session` is `None` if no user code follows.
    async fn claim(&self, session: Option<StepSession>) -> Result<RowClaim, StepError> {
        let cluster = source(self.queries.clone())?.founding().ok_or("the node has not joined its cluster yet")?;
        let mut claim = self.insert(&cluster, session).await;
        if claim.as_ref().is_err_and(table::is_missing) {
            let created = session::leave_standby(self.pool, table::create(self.pool).await).await;
            created.map_err(|error| format!("cannot create abide_steps.results: {error}"))?;
            claim = self.insert(&cluster, session).await;
        }
        let claim = session::leave_standby(self.pool, claim).await?;
        if let Some(queries) = &self.queries {
            cleanup::start_if_due(self.pool, cluster, queries);
        }
        Ok(claim)
    }

    async fn insert(&self, cluster: &str, session: Option<StepSession>) -> sqlx::Result<RowClaim> {
        let first_place = place_key(&self.replay.borrow().step_key("", 0), cluster);
        let mut owners = self.unknown_commits(first_place).await?;
        let mut tx = match session {
            Some(session) => session.begin(self.pool).await?,
            None => session::begin_own(self.pool).await?,
        };
        let place = self.place.map_or_else(|| place_key(&self.key, cluster), |place| first_place + u128::from(place));
        let place = &place.to_be_bytes()[..];
        let insert = statement(INSERT).bind(self.key).bind(cluster);
        let insert = insert.bind(self.flow.id.to_string()).bind(self.flow.incarnation.cast_signed());
        let rows = insert.bind(place).bind(mark(&self.key)).fetch_all(&mut *tx).await?;
        let inserted = rows.iter().map(|row| row.try_get("step")).collect::<sqlx::Result<Vec<&[u8]>>>()?;
        if !inserted.contains(&&self.key[..]) {
            return statement(SELECT).bind(self.key).fetch_one(&mut *tx).await.map(RowClaim::Lost);
        }
        if !inserted.contains(&place) {
            owners.insert(statement(SELECT).bind(place).fetch_one(&mut *tx).await?.try_get("value")?);
        }
        if !self.without_begun(owners).is_empty() {
            drop(tx);
            self.pause_as_renamed();
            return std::future::pending().await;
        }
        Ok(RowClaim::Won(tx))
    }

    /// Returns the marks of the committed steps that the code has not begun. This step could be one of them.
    ///
    /// The read has its own transaction, because it would make unrelated serializable steps conflict.
    async fn unknown_commits(&self, first_place: u128) -> sqlx::Result<BTreeSet<Vec<u8>>> {
        if self.replay.borrow().knows_commits() {
            return Ok(BTreeSet::new());
        }
        let last_place = first_place + u128::from(u32::MAX);
        let select = format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT encode(value, 'escape') FROM abide_steps.results \
             WHERE step BETWEEN decode('{first_place:032x}', 'hex') AND decode('{last_place:032x}', 'hex') \
             ORDER BY step DESC LIMIT {COMPARED_PLACES_MAX}"
        );
        let rows = sqlx::raw_sql(AssertSqlSafe(select)).fetch_all(self.pool).await?;
        let marks = rows.iter().map(|row| row.try_get(0).map(String::into_bytes)).collect::<sqlx::Result<_>>()?;
        let unknown = self.without_begun(marks);
        if unknown.is_empty() {
            self.replay.borrow_mut().note_known_commits();
        }
        Ok(unknown)
    }

    fn without_begun(&self, mut marks: BTreeSet<Vec<u8>>) -> BTreeSet<Vec<u8>> {
        if !marks.is_empty() {
            for key in self.replay.borrow().begun_step_keys() {
                marks.remove(&mark(&key));
            }
        }
        marks
    }

    /// Ends the attempt. An error of the step would claim that nothing has committed.
    fn pause_as_renamed(&self) {
        let text = format!(
            "step `{}` was not started, because a step with another name has committed and may be the same: deploy \
             code that begins the earlier steps as before, and resume the flow",
            self.name
        );
        self.replay.borrow_mut().fail(Failure::new(500, text), Some(Next::Pause(true)));
    }
}

/// Returns a key whose low bits are free for the number of a place.
///
/// A restored flow may begin its steps in another order, so each cluster has its own places.
fn place_key(key: &[u8; 32], cluster: &str) -> u128 {
    let hash = Sha256::new().chain_update(key).chain_update(cluster).finalize();
    u128::from_be_bytes(*hash.first_chunk().expect("SHA-256 has more than 16 bytes")) << u32::BITS
}

/// Returns the JSON that identifies a step in the row of its place. The name could contain personal data.
fn mark(key: &[u8; 32]) -> Vec<u8> {
    let start = key.first_chunk().expect("a key has more than eight bytes");
    format!(r#"{{"step":"{:016x}"}}"#, u64::from_be_bytes(*start)).into_bytes()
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
