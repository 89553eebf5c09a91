//! `Flow::run_blocking` in the world of a test.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::testing::World;

use crate::{SECOND, assert_fails};

#[service(retry(max_attempts = 3, exhausted = "fail"))]
struct Scanner {
    runs: Arc<AtomicU32>,
}

#[handlers]
impl Scanner {
    async fn scan(&self, cx: &mut Flow, page: String) -> Result<u32, Terminal> {
        let runs = Arc::clone(&self.runs);
        let step = cx.run_blocking("scan", move || {
            let earlier = runs.fetch_add(1, Ordering::Relaxed);
            // Blocking clients often wrap a runtime, which panics inside another one.
            tokio::runtime::Builder::new_current_thread().build()?.block_on(async {});
            match page.as_str() {
                "torn" => Err(StepError::terminal(422, "the page is torn")),
                "busy" if earlier == 0 => Err(StepError::retry_in(3_600 * SECOND, "busy")),
                "jam" => panic!("paper jam"),
                number => Ok(number.parse::<u32>()?),
            }
        });
        let number = cx.timeout(600 * SECOND, step.retry(RetryPolicy::attempts(2))).await??;
        // The flow is suspended here, and then replayed.
        cx.sleep(600 * SECOND).await?;
        Ok(number)
    }
}

fn scan(page: &str, expected_runs: u32) -> Result<u32, Terminal> {
    let runs = Arc::<AtomicU32>::default();
    let shared = Arc::clone(&runs);
    let result = World::builder()
        .bind_with(move || Scanner { runs: Arc::clone(&shared) })
        .run(async |world| world.client().service::<Scanner>().scan(page.to_owned()).await);
    assert_eq!(runs.load(Ordering::Relaxed), expected_runs, "{page}");
    result.or_terminal()
}

#[test]
fn blocking_step_in_a_replay_returns_its_recorded_value() {
    assert_eq!(scan("7", 1), Ok(7));
}

#[test]
fn blocking_step_that_fails_is_retried_like_a_plain_one() {
    assert_eq!(scan("torn", 1), Err(Terminal::new(422, "the page is torn")));
    assert_fails(scan("seven", 2), "invalid digit");
    assert_fails(scan("jam", 3), "paper jam");
    assert_eq!(scan("busy", 1).unwrap_err().code, 408);
}
