//! The handlers of the monitoring drills, one for each drill. `services/drills.cjs` is the same program as a deployment.
//!
//! The names of steps and tenants contain `unbounded`, so the drills can check that they create no series.

use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::SystemTime;

use abide::Limit;
use abide::prelude::*;
use axum::Router;
use axum::extract::Path;
use axum::routing::get;

const PROVIDER: Limit = Limit::concurrency("provider", 1);
const VAN: Limit = Limit::concurrency("van", 1);
const WEEK: Duration = Duration::from_hours(7 * 24);
const MONTH: Duration = Duration::from_hours(30 * 24);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Polls in one step. Short steps count as progress, however long a test takes.
const POLLS_PER_STEP: u32 = 40;

/// Two minutes at the pace of the drills.
const POLLING_TIME: Duration = Duration::from_secs(4);

/// Keeps an attempt running until the test creates the file `gate`.
async fn work_until(cx: &Flow, gate: PathBuf) -> Result<(), Terminal> {
    let poll = || async {
        for _ in 0..POLLS_PER_STEP {
            if gate.exists() {
                return Ok(true);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    };
    while !cx.run("unbounded-poll", poll).await? {}
    Ok(())
}

async fn never_responds() -> Result<(), StepError> {
    std::future::pending().await
}

async fn refuses_connections() -> Result<(), StepError> {
    Err(StepError::retryable("connection refused"))
}

#[service]
struct Shop;

#[handlers]
impl Shop {
    fn render(&self, _cx: &mut Turn, is_broken: bool) {
        assert!(!is_broken, "the template is missing");
    }

    fn import(&self, _cx: &mut Turn) {
        panic!("the column is missing");
    }

    async fn charge(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("unbounded-charge", refuses_connections).await
    }

    async fn quote(&self, cx: &mut Flow, is_down: bool) -> Result<(), Terminal> {
        if is_down {
            cx.timeout(Duration::from_millis(20), cx.run("unbounded-quote", never_responds)).await??;
        }
        Ok(())
    }

    #[handler(retry(initial = "10ms", max_attempts = 2))]
    async fn refund(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("unbounded-refund", refuses_connections).await
    }

    fn notify(&self, _cx: &mut Turn) -> Result<(), Terminal> {
        Err(Terminal::new(404, "the customer is unknown"))
    }

    #[handler(concurrency = 1)]
    async fn encode(&self, cx: &mut Flow, gate: PathBuf) -> Result<(), Terminal> {
        work_until(cx, gate).await
    }

    async fn upload(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let step = cx.run("unbounded-upload", never_responds).limit(PROVIDER.tenant("unbounded-tenant"));
        cx.timeout(MONTH, step).await?
    }

    async fn deliver(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(VAN).await?;
        cx.sleep(MONTH).await?;
        Ok(())
    }

    fn search(&self, _cx: &mut Turn) {}

    fn profile(&self, _cx: &mut Turn) {}

    fn withdraw(&self, _cx: &mut Turn, is_covered: bool) -> Result<(), Terminal> {
        if is_covered { Ok(()) } else { Err(Terminal::new(422, "the balance is too low")) }
    }

    /// The attempt that creates the file `mishap` fails, so the next one succeeds on any node.
    #[handler(retry(initial = "1s"))]
    async fn mail(&self, cx: &mut Flow, mishap: PathBuf) -> Result<(), Terminal> {
        let step = cx.run("unbounded-mail", || async {
            let fails = File::create_new(mishap).is_ok();
            if fails { Err(StepError::retryable("connection reset")) } else { Ok(()) }
        });
        step.await
    }

    /// Passes on the status with which a provider refuses the program's key.
    fn verify(&self, _cx: &mut Turn, is_revoked: bool) -> Result<(), Terminal> {
        if is_revoked { Err(Terminal::new(401, "the key is revoked")) } else { Ok(()) }
    }

    async fn confirm(&self, cx: &mut Flow, is_lost: bool) -> Result<(), Terminal> {
        if is_lost {
            let (_id, webhook) = cx.awakeable::<()>();
            webhook.await?;
        }
        Ok(())
    }

    #[handler(overdue_after = "1s")]
    async fn archive(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(MONTH).await
    }

    fn invoice(&self, _cx: &mut Turn) -> Result<(), Terminal> {
        Err(Terminal::new(500, "the ledger is missing"))
    }

    async fn export(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(MONTH).await
    }

    async fn offer(&self, cx: &mut Flow, is_taken: bool) -> Result<(), Terminal> {
        if !is_taken {
            let (_id, answer) = cx.awakeable::<()>();
            cx.timeout(Duration::from_millis(20), answer).await??;
        }
        Ok(())
    }

    async fn poll(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let ready_at = cx.now() + POLLING_TIME;
        let step = cx.run("unbounded-result", || async move {
            let is_ready = SystemTime::now() >= SystemTime::from(ready_at);
            if is_ready { Ok(()) } else { Err(StepError::retry_in(POLLING_TIME / 8, "not ready")) }
        });
        step.await
    }

    async fn reserve(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(MONTH).await?;
        Ok(())
    }

    async fn renew(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(WEEK).await?;
        cx.sleep(MONTH).await?;
        Ok(())
    }
}

#[object]
struct Till {}

#[handlers]
impl Till {
    async fn audit(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(MONTH).await?;
        Ok(())
    }

    fn count(&mut self, _cx: &mut Turn) {}

    async fn print(&mut self, cx: &mut Flow, gate: PathBuf) -> Result<(), Terminal> {
        work_until(cx, gate).await
    }

    async fn remind(&mut self, cx: &mut Flow, gate: PathBuf) -> Result<(), Terminal> {
        work_until(cx, gate).await
    }
}

pub(crate) fn serve() -> ExitCode {
    let release = std::env::var("E2E_RELEASE").unwrap_or_default();
    let page = get(async |Path(key): Path<String>| assert!(!key.ends_with("broken"), "the template is missing"));
    let server = abide::Server::builder().release(release).bind::<Shop>().bind::<Till>();
    server.router(|_| Router::new().route("/page/{key}", page)).serve()
}
