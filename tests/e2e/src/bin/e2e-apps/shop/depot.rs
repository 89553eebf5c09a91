//! The shop's flows with many steps. Each takes about `job.ms`, and has the effects `KEY/0` to `KEY/N`.

use abide::prelude::*;
use e2e::ledger;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::effect;

/// The number of steps of a stream that run at once.
const WORKERS: u32 = 4;

#[derive(Serialize, Deserialize)]
struct Job {
    key: String,
    steps: u32,
    ms: u64,
}

impl Job {
    fn length(&self) -> Duration {
        Duration::from_millis(self.ms)
    }

    /// A healthy step needs only a small part of this time. A stop that waits for a whole job needs more.
    fn timeout(&self) -> Duration {
        self.length() / 2
    }

    async fn step(&self, cx: &Flow, number: u32, length: Duration) -> Result<(), Terminal> {
        let name = number.to_string();
        cx.run("step", || effect(&self.key, &name, length)).await
    }

    /// Returns the time of a step in a stream. The times differ, so that some step is always running.
    fn overlapping_length(&self, number: u32) -> Duration {
        let average = self.length() * WORKERS / self.steps;
        average * (2 + number % 5) / 4
    }
}

#[service]
pub(super) struct Depot;

#[handlers]
impl Depot {
    /// Runs one slow step. Beside it, short steps run one after the other, each within a timeout.
    async fn ship(&self, cx: &mut Flow, job: Job) -> Result<(), Terminal> {
        let cx: &Flow = cx;
        let customs = job.step(cx, 0, job.length());
        let stages = async {
            for number in 1..job.steps {
                cx.timeout(job.timeout(), job.step(cx, number, job.length() / job.steps / 2)).await??;
            }
            Ok(())
        };
        let (cleared, carried) = cx.join(customs, stages).await;
        cleared.and(carried)
    }

    async fn restock(&self, cx: &mut Flow, job: Job) -> Result<(), Terminal> {
        let cx: &Flow = cx;
        let steps = stream::iter(0..job.steps).map(|number| job.step(cx, number, job.overlapping_length(number)));
        steps.buffer_unordered(WORKERS as usize).try_collect().await
    }

    /// Like `restock`, with a timeout around each step.
    async fn restock_within(&self, cx: &mut Flow, job: Job) -> Result<(), Terminal> {
        let (cx, job): (&Flow, _) = (cx, &job);
        let steps = stream::iter(0..job.steps).map(|number| async move {
            cx.timeout(job.timeout(), job.step(cx, number, job.overlapping_length(number))).await?
        });
        steps.buffer_unordered(WORKERS as usize).try_collect().await
    }

    /// Begins all steps at once. They block their threads, so those beyond the handler's limit wait in a queue.
    async fn print_labels(&self, cx: &mut Flow, job: Job) -> Result<(), Terminal> {
        let length = job.length() / 3;
        let steps = (0..job.steps).map(|number| {
            let id = format!("{}/{number}", job.key);
            cx.run_blocking("print", move || {
                ledger::note(&format!("begun {id}"))?;
                std::thread::sleep(length);
                Ok(ledger::note(&format!("ended {id}"))?)
            })
        });
        cx.join_all(steps).await.into_iter().collect()
    }
}
