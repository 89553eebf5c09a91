//! Removes the rows that no attempt can need.
//!
//! A row's age proves nothing, because a flow can be paused for months between a commit and its journal entry. The row
//! therefore stays until its cluster confirms that the flow has ended. It then stays for its interval `keep`, because a
//! restore can revive the flow. Steps start the cleanup, because only they have the pool.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sqlx::postgres::PgRow;
use sqlx::{PgPool, Row as _};

use super::session;
use super::table::statement;
use crate::index::source::{FlowIncarnation, QuerySlot};
use crate::transport::TransportError;

/// Time between the end of a process's cleanup of a database and the start of its next one.
const INTERVAL: Duration = Duration::from_secs(60);
/// Rows per transaction.
const BATCH_ROWS: u16 = 1_000;

const SELECT_DUE: &str = "SELECT step, invocation, incarnation, ended FROM abide_steps.results \
    WHERE cluster = $1 AND due_at <= now() ORDER BY due_at LIMIT $2 FOR UPDATE SKIP LOCKED";
const POSTPONE: &str =
    "UPDATE abide_steps.results SET ended = false, due_at = now() + interval '1 day' WHERE step = ANY($1)";
const MARK_ENDED: &str = "UPDATE abide_steps.results SET ended = true, due_at = now() + keep WHERE step = ANY($1)";
const DELETE: &str = "DELETE FROM abide_steps.results WHERE step = ANY($1)";

/// The time of the latest batch of each cleanup.
static LATEST_BATCH: LazyLock<Mutex<HashMap<CleanupTarget, Instant>>> = LazyLock::new(Mutex::default);

/// The rows of one cluster in one database.
#[derive(Clone, PartialEq, Eq, Hash)]
struct CleanupTarget {
    cluster: String,
    host: String,
    socket: Option<PathBuf>,
    port: u16,
    user: String,
    database: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum StepCleanupError {
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Cluster(#[from] TransportError),
    #[error("the node is stopping")]
    Stopping,
}

pub(super) fn start_if_due(pool: &PgPool, cluster: String, queries: &QuerySlot) {
    let options = pool.connect_options();
    let target = CleanupTarget {
        cluster,
        host: options.get_host().to_owned(),
        socket: options.get_socket().cloned(),
        port: options.get_port(),
        user: options.get_username().to_owned(),
        database: options.get_database().map(str::to_owned),
    };
    let mut latest = LATEST_BATCH.lock().unwrap_or_else(PoisonError::into_inner);
    if latest.get(&target).is_some_and(|at| at.elapsed() < INTERVAL) {
        return;
    }
    latest.retain(|_, at| at.elapsed() < INTERVAL);
    latest.insert(target.clone(), Instant::now());
    tokio::spawn(clean(pool.clone(), target, queries.clone()));
}

async fn clean(pool: PgPool, target: CleanupTarget, queries: QuerySlot) {
    loop {
        let batch = clean_batch(&pool, &target.cluster, &queries).await;
        // A long backlog must not start more cleanups, because each takes a connection from the steps.
        LATEST_BATCH.lock().unwrap_or_else(PoisonError::into_inner).insert(target.clone(), Instant::now());
        match batch {
            Ok(rows) if rows == usize::from(BATCH_ROWS) => {}
            Ok(_) | Err(StepCleanupError::Stopping) => return,
            Err(error) => {
                tracing::warn!(%error, "cannot clean abide_steps.results; a later step tries again");
                return;
            }
        }
    }
}

/// Returns the number of rows that were due.
async fn clean_batch(pool: &PgPool, cluster: &str, queries: &QuerySlot) -> Result<usize, StepCleanupError> {
    let mut tx = session::begin_own(pool).await?;
    let rows = statement(SELECT_DUE).bind(cluster).bind(i64::from(BATCH_ROWS)).fetch_all(&mut *tx).await?;
    let flows = rows.iter().map(flow_of).collect::<sqlx::Result<Vec<_>>>()?;
    // Marked rows are checked too, because an operator may have assigned them to a restored cluster.
    let unfinished = queries.source().ok_or(StepCleanupError::Stopping)?.unfinished(flows.clone());
    let unfinished = unfinished.await?;
    let mut changes = HashMap::<&'static str, Vec<Vec<u8>>>::new();
    for (row, flow) in rows.iter().zip(&flows) {
        let change = if unfinished.contains(flow) {
            POSTPONE
        } else if row.try_get::<bool, _>("ended")? {
            DELETE
        } else {
            MARK_ENDED
        };
        changes.entry(change).or_default().push(row.try_get("step")?);
    }
    for (change, steps) in changes {
        statement(change).bind(steps).execute(&mut *tx).await?;
    }
    tx.commit().await?;
    Ok(rows.len())
}

fn flow_of(row: &PgRow) -> sqlx::Result<FlowIncarnation> {
    let id = row.try_get::<&str, _>("invocation")?.parse().map_err(|error| sqlx::Error::Decode(Box::new(error)))?;
    Ok(FlowIncarnation { id, incarnation: row.try_get::<i64, _>("incarnation")?.cast_unsigned() })
}
