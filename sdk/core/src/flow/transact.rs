//! Steps that commit their result in a Postgres transaction, together with the user's writes.
//!
//! Each step owns one row in the user's database, and the first transaction to commit that row decides the outcome. An
//! execution inserts the row before the user's code runs, so a second execution waits for the first and then finds its
//! result. A flow that gives up on the step inserts the row too, with a failure. It thereby finds a commit whose
//! response was lost, and stops every later execution.
//!
//! The key of that row depends on the step's name. A second row marks the step's place in the flow, so code that has
//! renamed or also moved the step finds the earlier commit.

mod cleanup;
mod enclosure;
mod failure;
mod row;
mod session;
mod table;

use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

use abide_model::command::Next;
use abide_model::protocol::Failure;
use futures_util::future::LocalBoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::{PgConnection, PgPool};

pub(super) use self::enclosure::Enclosure;
use self::row::{StepRow, StepSettlement};
pub use self::session::IsolationLevel;
use self::session::StepSession;
use super::Flow;
use crate::error::{StepError, Terminal};
use crate::retry::RetryPolicy;

/// The longest delay between two tries to find the outcome of a failed step.
const SETTLE_INTERVAL_MAX: Duration = Duration::from_secs(10);

impl Flow {
    /// Like [`Flow::run`], but runs `action` in a Postgres transaction that commits at most once.
    ///
    /// The transaction also stores the step's value, of up to 16 MiB, in the table `abide_steps.results`. A later
    /// attempt returns that value instead of repeating the writes. The first step creates the table.
    ///
    /// `Ok` means that the transaction has committed. `Err` means that it has not and never will, so a failed step
    /// waits until Postgres confirms that. If a cancellation comes too late, the step returns its value, and the flow's
    /// next operation is cancelled.
    ///
    /// A dropped step could commit unnoticed. Inside [`Flow::timeout`], [`Flow::race`] or [`Flow::select_all`], the
    /// step therefore fails with code 500 before it starts; use [`PostgresStep::timeout`] instead. If other code drops
    /// a step that has begun, the flow pauses.
    ///
    /// A step that begins while another operation is unfinished needs a name of its own, and a repetition fails with
    /// code 500. Only the steps that [`Flow::join`] or [`Flow::join_all`] starts together may share one.
    ///
    /// `action` may run several times, and must not end the transaction itself. If it violates a deferred constraint,
    /// the step fails with code 422.
    ///
    /// ```
    /// # use abide_sdk::{Flow, Terminal};
    /// async fn bill(cx: &Flow, pool: &sqlx::PgPool, cents: i64) -> Result<i64, Terminal> {
    ///     cx.transact("bill", pool, async |tx| {
    ///         let insert = sqlx::query_scalar("INSERT INTO invoices (cents) VALUES ($1) RETURNING id");
    ///         Ok(insert.bind(cents).fetch_one(tx).await?)
    ///     })
    ///     .await
    /// }
    /// ```
    pub fn transact<'a, F, T>(&self, name: &str, pool: &'a PgPool, action: F) -> PostgresStep<'a, F, T>
    where
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, StepError> + 'a,
        T: Serialize + DeserializeOwned + 'static,
    {
        let flow = Self::new(Rc::clone(&self.replay));
        PostgresStep {
            flow,
            name: name.to_owned(),
            pool,
            action,
            retry: None,
            session: StepSession::default(),
            value: PhantomData,
        }
    }
}

/// A step in a Postgres transaction, see [`Flow::transact`]. It begins when it is first polled.
#[must_use = "a step does nothing until it is awaited"]
pub struct PostgresStep<'a, F, T> {
    flow: Flow,
    name: String,
    pool: &'a PgPool,
    action: F,
    retry: Option<RetryPolicy>,
    session: StepSession,
    value: PhantomData<fn() -> T>,
}

impl<F, T> PostgresStep<'_, F, T>
where
    F: AsyncFnOnce(&mut PgConnection) -> Result<T, StepError>,
    T: Serialize + DeserializeOwned + 'static,
{
    /// Like [`crate::Step::retry`]. An exhausted step still returns its value if one of its attempts has committed.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.retry = Some(policy);
        self
    }

    /// Gives up after `duration`, which includes retries. The step then fails with code 408, unless it has committed.
    pub fn timeout(mut self, duration: Duration) -> Self {
        self.session.timeout = Some(duration);
        self
    }

    /// Replaces the connection's default isolation level. A serialization failure is retried like any error.
    pub fn isolation(mut self, level: IsolationLevel) -> Self {
        self.session.isolation = Some(level);
        self
    }

    async fn run(self) -> Result<T, Terminal> {
        let Self { flow, name, pool, action, retry, session, .. } = self;
        let key = admit(&flow, &name).map_err(|cause| Terminal::new(500, format!("step `{name}` {cause}")))?;
        let row = StepRow::new(&flow.replay, &name, key, pool);
        let unsettled = UnsettledStep { flow: &flow, name: &name };
        // The transaction commits once, so a crash must not change the results that lead to it.
        let mut step = flow.run(&name, || row.execute(session, action)).after_commit().settled_by_owner();
        if let Some(policy) = retry {
            step = step.retry(policy);
        }
        let result = match session.timeout {
            Some(duration) => flow.timeout(duration, step).await.unwrap_or_else(|elapsed| Err(elapsed.into())),
            None => step.await,
        };
        let outcome = match result {
            Ok(value) => Ok(value),
            Err(failure) => settle(&flow, &name, &row, failure).await,
        };
        std::mem::forget(unsettled);
        outcome
    }
}

#[derive(Debug, thiserror::Error)]
enum StepMisuse {
    #[error(
        "was not started, because `cx.timeout`, `cx.race` or `cx.select_all` could drop it after its commit: use \
         `cx.transact(…).timeout(duration)`"
    )]
    Droppable,
    #[error(
        "was not started, because its name repeats beside unfinished operations, so a restore could swap the results: \
         add the item or a number to the name"
    )]
    AmbiguousName,
}

/// Returns the key of a step that may begin.
fn admit(flow: &Flow, name: &str) -> Result<[u8; 32], StepMisuse> {
    let mut replay = flow.replay.borrow_mut();
    let number = match Enclosure::current() {
        Enclosure::Race => return Err(StepMisuse::Droppable),
        Enclosure::Join => replay.number_joined_step(name),
        Enclosure::None => replay.number_step(name),
    };
    Ok(replay.step_key(name, number.ok_or(StepMisuse::AmbiguousName)?))
}

/// Pauses the flow when dropped. It has no effect if the whole attempt is dropped with it.
struct UnsettledStep<'a> {
    flow: &'a Flow,
    name: &'a str,
}

impl Drop for UnsettledStep<'_> {
    fn drop(&mut self) {
        let text = format!(
            "the code dropped step `{}`, whose transaction may have committed: await it to its end, for example with \
             `cx.join` instead of `select!` or `try_join!`",
            self.name
        );
        self.flow.replay.borrow_mut().fail(Failure::new(500, text), Some(Next::Pause(true)));
    }
}

/// Returns the true outcome of a step that has ended with `failure`.
async fn settle<T: Serialize + DeserializeOwned + 'static>(
    flow: &Flow,
    name: &str,
    row: &StepRow<'_>,
    failure: Terminal,
) -> Result<T, Terminal> {
    let name = format!("settle {name}");
    // The handler's policy could fail the flow while the outcome is unknown.
    let policy = RetryPolicy::forever().max_interval(SETTLE_INTERVAL_MAX);
    let mut was_cancelled = failure.is_cancelled();
    let result = loop {
        match flow.run(&name, || row.give_up(&failure)).after_commit().settled_by_owner().retry(policy).await {
            Ok(StepSettlement::Committed(value)) => break Ok(value),
            Ok(StepSettlement::RolledBack) => break Err(failure.clone()),
            Err(error) if error.is_cancelled() => was_cancelled = true,
            Err(error) => break Err(error),
        }
    };
    if was_cancelled && !result.as_ref().is_err_and(Terminal::is_cancelled) {
        flow.replay.borrow_mut().defer_cancellation();
    }
    result
}

impl<'a, F, T> IntoFuture for PostgresStep<'a, F, T>
where
    F: AsyncFnOnce(&mut PgConnection) -> Result<T, StepError> + 'a,
    T: Serialize + DeserializeOwned + 'static,
{
    type Output = Result<T, Terminal>;
    type IntoFuture = LocalBoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl<F, T> fmt::Debug for PostgresStep<'_, F, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStep").field("name", &self.name).finish_non_exhaustive()
    }
}
