//! Flows whose steps are long enough to span the move of a leader.

use std::time::Duration;

use abide::StepError;
use abide::prelude::*;
use abide_model::id::InvocationId;

use crate::rng::Rng;
use crate::{reruns, steps};

const STEP_MS_MAX: u64 = 2_500;

#[service]
#[derive(Default)]
pub(crate) struct Haul;

#[handlers]
impl Haul {
    #[handler(
        retention = "3s",
        journal_retention = "3s",
        retry(initial = "50ms", max_attempts = 3, exhausted = "fail")
    )]
    async fn run(&self, cx: &mut Flow, seed: u64) -> Result<(), Terminal> {
        drive(cx, seed).await
    }
}

async fn drive(cx: &Flow, seed: u64) -> Result<(), Terminal> {
    let id = cx.id();
    let mut rng = Rng::stream(seed, "haul");
    let leg = |rng: &mut Rng| {
        let number = rng.next();
        let span = rng.millis(1, STEP_MS_MAX);
        cx.run("leg", move || carry(id, number, span))
    };
    for _ in 0..rng.range(1, 3) {
        match rng.below(3) {
            0 => {
                let (first, second) = cx.join(leg(&mut rng), leg(&mut rng)).await;
                first.and(second)?;
            }
            1 => {
                // A draining attempt receives the end of the sleep from another leader's entry.
                let (carried, slept) = cx.join(leg(&mut rng), cx.sleep(rng.millis(1, STEP_MS_MAX))).await;
                carried?;
                slept?;
            }
            _ => {
                leg(&mut rng).await?;
            }
        }
    }
    Ok(())
}

async fn carry(id: InvocationId, number: u64, span: Duration) -> Result<u64, StepError> {
    reruns::note_start(id, number);
    steps::run(id, span).await.inspect_err(|_| reruns::note_failure(id, number))
}
