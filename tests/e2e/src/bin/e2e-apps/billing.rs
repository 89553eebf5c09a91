//! Flows that insert invoices with `cx.transact`.

use std::process::ExitCode;

use abide::prelude::*;
use sqlx::{PgConnection, PgPool};

// ANCHOR: service
#[service(bound_with)]
struct Billing {
    pool: PgPool,
}

#[handlers]
impl Billing {
    async fn bill(&self, cx: &mut Flow, customer: String) -> Result<i64, Terminal> {
        cx.transact("invoice", &self.pool, async |tx| {
            let insert = sqlx::query_scalar("INSERT INTO invoices (customer) VALUES ($1) RETURNING id");
            Ok(insert.bind(&customer).fetch_one(&mut *tx).await?)
        })
        .await
    }
}
// ANCHOR_END: service

/// The behaviour of a step after its insert.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
enum BillingFault {
    #[default]
    None,
    Terminal,
    Retryable,
    Nan,
    Rollback,
    /// The commit takes effect, but its response waits for a standby that does not exist.
    HeldCommit,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct BillingPlan {
    customer: String,
    fault: BillingFault,
    attempts: Option<u32>,
    timeout_ms: Option<u64>,
}

#[service(bound_with)]
struct Trial {
    pool: PgPool,
}

#[handlers]
impl Trial {
    async fn once(&self, cx: &mut Flow, plan: BillingPlan) -> Result<f64, Terminal> {
        bill(cx, &self.pool, &plan).await
    }

    /// Runs steps of the same name at once.
    async fn many(&self, cx: &mut Flow, plans: Vec<BillingPlan>) -> Result<Vec<f64>, Terminal> {
        cx.join_all(plans.iter().map(|plan| bill(cx, &self.pool, plan))).await.into_iter().collect()
    }

    /// Returns the status of the step and of the two operations after it.
    async fn continued(&self, cx: &mut Flow, plan: BillingPlan) -> [u16; 3] {
        let billed = bill(cx, &self.pool, &plan).await;
        [status(billed), status(cx.save().await), status(replay(cx).await)]
    }

    /// Returns the status of the step, of a concurrent wait, and of the operation after both.
    async fn joined(&self, cx: &mut Flow, plan: BillingPlan) -> [u16; 3] {
        let (billed, signal) = cx.join(bill(cx, &self.pool, &plan), cx.signal::<()>("never")).await;
        [status(billed), status(signal), status(replay(cx).await)]
    }
}

fn status<T>(result: Result<T, Terminal>) -> u16 {
    result.map_or_else(|error| error.code, |_| 200)
}

/// Fails one attempt, so that the flow's result comes from a replay. Returns an error only if it is cancelled.
async fn replay(cx: &Flow) -> Result<(), Terminal> {
    let step = cx.run("replay", || async { Err(StepError::retryable("again")) });
    step.retry(quick_retries(2)).await.or_else(|error| if error.is_cancelled() { Err(error) } else { Ok(()) })
}

fn quick_retries(attempts: u32) -> RetryPolicy {
    RetryPolicy::attempts(attempts).initial(Duration::from_millis(1))
}

async fn bill(cx: &Flow, pool: &PgPool, plan: &BillingPlan) -> Result<f64, Terminal> {
    let mut step = cx.transact("invoice \0é", pool, async |tx| insert(tx, plan).await);
    if let Some(attempts) = plan.attempts {
        step = step.retry(quick_retries(attempts));
    }
    if let Some(ms) = plan.timeout_ms {
        step = step.timeout(Duration::from_millis(ms));
    }
    step.await
}

/// Returns the id as a float, so that the step can also return NaN.
async fn insert(tx: &mut PgConnection, plan: &BillingPlan) -> Result<f64, StepError> {
    let insert = sqlx::query_scalar("INSERT INTO invoices (customer) VALUES ($1) RETURNING id::float8");
    let id = insert.persistent(false).bind(&plan.customer).fetch_one(&mut *tx).await?;
    let statement = match plan.fault {
        BillingFault::None => return Ok(id),
        BillingFault::Terminal => return Err(StepError::terminal(402, "no credit \0")),
        BillingFault::Retryable => return Err(StepError::retryable("busy")),
        BillingFault::Nan => return Ok(f64::NAN),
        BillingFault::Rollback => "ROLLBACK",
        BillingFault::HeldCommit => "SET LOCAL synchronous_commit = on",
    };
    sqlx::raw_sql(statement).execute(tx).await?;
    Ok(id)
}

pub(crate) fn serve() -> ExitCode {
    // ANCHOR: pool
    // A pool spawns tasks when it is created, so it needs a runtime that lives as long as the node.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    let url = std::env::var("DATABASE_URL").expect("DATABASE_URL is set");
    let pool = runtime.block_on(async { PgPool::connect_lazy(&url) }).expect("the URL is valid");
    let billing_pool = pool.clone();
    let server = abide::Server::builder().bind_with(move || Billing { pool: billing_pool.clone() });
    // ANCHOR_END: pool
    server.bind_with(move || Trial { pool: pool.clone() }).serve()
}
