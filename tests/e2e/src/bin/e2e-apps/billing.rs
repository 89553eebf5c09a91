//! Flows that insert invoices with `cx.transact`.

use std::pin::pin;
use std::process::ExitCode;
use std::sync::OnceLock;

use abide::prelude::*;
use abide_model::limits::POSTGRES_STEP_BYTES_MAX;
use sqlx::{PgConnection, PgPool};

const STEP_NAME: &str = "invoice \0é";

static PAYER_POOL: OnceLock<PgPool> = OnceLock::new();

// ANCHOR: service
#[service]
struct Billing {
    pool: abide::Provided<PgPool>,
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

    /// Returns the status of a step in each combinator that could drop it.
    async fn raced(&self, cx: &mut Flow, plan: BillingPlan) -> [u16; 3] {
        let timed = cx.timeout(Duration::from_secs(60), cx.join_all([bill(cx, &self.pool, &plan)])).await;
        let raced = cx.race(bill(cx, &self.pool, &plan), bill(cx, &self.pool, &plan)).await;
        let (abide::Either::Left(raced) | abide::Either::Right(raced)) = raced;
        let (_, selected) = cx.select_all([bill(cx, &self.pool, &plan)]).await;
        [timed.map_or(408, |mut all| status(all.remove(0))), status(raced), status(selected)]
    }

    async fn dropped(&self, cx: &mut Flow, plan: BillingPlan) {
        drop_step(cx, &self.pool, &plan).await;
    }

    /// Runs rounds of branches, in which a timer precedes each named step. Returns the sorted statuses.
    async fn staggered(&self, cx: &mut Flow, rounds: Vec<Vec<String>>) -> Vec<u16> {
        let mut statuses = Vec::new();
        for names in rounds {
            let results = cx.join_all(names.iter().map(|name| bill_later(cx, &self.pool, name))).await;
            statuses.extend(results.into_iter().map(status));
        }
        statuses.sort_unstable();
        statuses
    }

    /// Runs statements in a serializable step. It has one attempt, so the caller sees every error.
    async fn sql(&self, cx: &mut Flow, statements: String) -> Result<(), Terminal> {
        let step = cx.transact("sql", &self.pool, async |tx| {
            sqlx::raw_sql(sqlx::AssertSqlSafe(statements)).execute(tx).await?;
            Ok(())
        });
        step.isolation(abide::IsolationLevel::Serializable).retry(quick_retries(1)).await
    }

    async fn oversized(&self, cx: &mut Flow, plan: BillingPlan) -> Result<String, Terminal> {
        cx.transact("invoice", &self.pool, async |tx| {
            insert(tx, &plan).await?;
            Ok("x".repeat(POSTGRES_STEP_BYTES_MAX))
        })
        .await
    }

    /// The build `renamed` gives the second step another name and the first place.
    async fn moved(&self, cx: &mut Flow, plan: BillingPlan) -> Result<f64, Terminal> {
        if std::env::var("BILLING_BUILD").as_deref() == Ok("renamed") {
            let plan = BillingPlan { fault: BillingFault::None, ..plan };
            return cx.transact("renamed", &self.pool, async |tx| insert(tx, &plan).await).await;
        }
        let endless = async {
            cx.transact("endless", &self.pool, async |_| std::future::pending::<Result<(), StepError>>().await).await
        };
        cx.join(endless, bill(cx, &self.pool, &plan)).await.1
    }

    /// `BILLING_BUILD` selects a later version of the code. Each adds a step, and some change the type or the name.
    async fn changed(&self, cx: &mut Flow, plan: BillingPlan) -> Result<f64, Terminal> {
        let build = std::env::var("BILLING_BUILD").ok();
        if build.is_some() {
            cx.run("added", || async { Ok(()) }).await?;
        }
        if build.as_deref() == Some("renamed") {
            let plan = BillingPlan { fault: BillingFault::None, ..plan };
            return cx.transact("renamed", &self.pool, async |tx| insert(tx, &plan).await).await;
        }
        if build.as_deref() == Some("retyped") {
            cx.transact(STEP_NAME, &self.pool, async |tx| Ok(insert(tx, &plan).await?.to_string())).await?;
        }
        bill(cx, &self.pool, &plan).await
    }
}

#[object]
struct Payer {
    invoice: f64,
}

#[handlers]
impl Payer {
    async fn once(&mut self, cx: &mut Flow, plan: BillingPlan) -> Result<f64, Terminal> {
        self.invoice = bill(cx, PAYER_POOL.get().expect("`serve` sets it"), &plan).await?;
        Ok(self.invoice)
    }
}

async fn drop_step(cx: &Flow, pool: &PgPool, plan: &BillingPlan) {
    let timer = async { cx.sleep(Duration::from_millis(20)).await };
    futures_util::future::select(pin!(bill(cx, pool, plan)), pin!(timer)).await;
}

async fn bill_later(cx: &Flow, pool: &PgPool, name: &str) -> Result<f64, Terminal> {
    cx.sleep(Duration::from_millis(1)).await?;
    let plan = BillingPlan { customer: name.to_owned(), ..BillingPlan::default() };
    cx.transact(name, pool, async |tx| insert(tx, &plan).await).await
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
    let mut step = cx.transact(STEP_NAME, pool, async |tx| insert(tx, plan).await);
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
    let server = abide::Server::builder().bind::<Billing>().provide(pool.clone());
    // ANCHOR_END: pool
    PAYER_POOL.get_or_init(|| pool.clone());
    server.bind::<Payer>().bind_with(move || Trial { pool: pool.clone() }).serve()
}
