//! The settings of a step's transaction, which the user's statements share with ours.

use std::time::Duration;

use sqlx::{AssertSqlSafe, PgConnection, PgPool, PgTransaction};

use super::failure::suggests_standby;

/// A frozen or unreachable node keeps its locks until Postgres ends its transaction, which by default takes hours.
const LIMIT_IDLING: &str = "SELECT set_config('idle_in_transaction_session_timeout', '30s', true) \
    WHERE current_setting('idle_in_transaction_session_timeout') = '0'";
/// A flow never repeats a journaled step, so a crash of Postgres must not lose its commit.
const MAKE_DURABLE: &str =
    "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'";
const SAVE_ROLE: &str = "SELECT set_config('abide.' || name, current_setting(name), true) \
    FROM unnest(ARRAY['session_authorization', 'role']) name";
/// It changes the session, because a plain `SET ROLE` would otherwise reach the connection's next step.
const RESTORE_ROLE: &str = "SELECT set_config(name, current_setting('abide.' || name), false) \
    FROM unnest(ARRAY['session_authorization', 'role']) name \
    WHERE current_setting('abide.' || name, true) NOT IN ('', current_setting(name))";
const LIFT_TIMEOUT: &str = "SET LOCAL statement_timeout = 0";
/// The server ends the session, so that PgBouncer drops its connection too. Only the role of the login may do that.
const END_IF_READ_ONLY: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL ROLE NONE; \
    SELECT pg_terminate_backend(pg_backend_pid()) WHERE current_setting('transaction_read_only') = 'on'";
/// Lets the step's timer expire before its statement does, so that the flow sees code 408.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// The isolation level of a [`PostgresStep`](super::PostgresStep).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IsolationLevel {
    /// Each statement sees the commits before its start.
    ReadCommitted,
    /// All statements see the same snapshot.
    RepeatableRead,
    /// The transaction commits only if some serial order of such transactions has the same effect.
    Serializable,
}

#[derive(Clone, Copy, Default)]
pub(super) struct StepSession {
    pub(super) isolation: Option<IsolationLevel>,
    pub(super) timeout: Option<Duration>,
}

impl StepSession {
    /// Begins a transaction for the user's code.
    pub(super) async fn begin(self, pool: &PgPool) -> sqlx::Result<PgTransaction<'static>> {
        let level = match self.isolation {
            None => "",
            Some(IsolationLevel::ReadCommitted) => "ISOLATION LEVEL READ COMMITTED",
            Some(IsolationLevel::RepeatableRead) => "ISOLATION LEVEL REPEATABLE READ",
            Some(IsolationLevel::Serializable) => "ISOLATION LEVEL SERIALIZABLE",
        };
        let timeout = self.timeout.and_then(limit_statements).unwrap_or_default();
        pool.begin_with(AssertSqlSafe(format!("BEGIN {level}; {LIMIT_IDLING}; {MAKE_DURABLE}; {SAVE_ROLE}; {timeout}")))
            .await
    }
}

/// The flow cannot give up on a step while its statement runs, so Postgres must end that statement.
fn limit_statements(timeout: Duration) -> Option<String> {
    let ms = i32::try_from(timeout.saturating_add(TIMEOUT_MARGIN).as_millis()).ok()?;
    Some(format!(
        "SELECT set_config('statement_timeout', '{ms}', true) \
         WHERE extract(epoch FROM current_setting('statement_timeout')::interval) * 1000 NOT BETWEEN 1 AND {ms}"
    ))
}

/// Begins a transaction without user code. Its statements must see the commits that they have waited for.
pub(super) async fn begin_own(pool: &PgPool) -> sqlx::Result<PgTransaction<'static>> {
    let begin = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {LIFT_TIMEOUT}; {LIMIT_IDLING}; {MAKE_DURABLE}");
    pool.begin_with(AssertSqlSafe(begin)).await
}

/// Closes read-only connections if one has caused `result`. After a failover, the pool would keep those to the standby.
pub(super) async fn leave_standby<T>(pool: &PgPool, result: sqlx::Result<T>) -> sqlx::Result<T> {
    if result.as_ref().is_err_and(suggests_standby) {
        // The failed connection is still returning to the pool, which lends its connections in turn.
        for _ in 0..=pool.num_idle() {
            let Ok(mut connection) = pool.acquire().await else { break };
            if sqlx::raw_sql(END_IF_READ_ONLY).execute(&mut *connection).await.is_err() {
                connection.close_on_drop();
            }
        }
    }
    result
}

/// Takes the transaction back from the user's code. Deferred triggers run first, so that they have the user's role.
pub(super) async fn reclaim(tx: &mut PgConnection) -> sqlx::Result<()> {
    let statements = format!("{LIFT_TIMEOUT}; SET CONSTRAINTS ALL IMMEDIATE; {RESTORE_ROLE}; {MAKE_DURABLE}");
    sqlx::raw_sql(AssertSqlSafe(statements)).execute(tx).await.map(drop)
}
