//! Flows that compete for the permits of cluster-wide limits. They take them in one order, so they cannot deadlock.

use std::time::Duration;

use abide::prelude::*;
use abide::{Limit, StepError};
use abide_model::id::InvocationId;

use super::scripts::any_key;
use crate::holders::{self, ObservedLimit, PermitHolder};
use crate::rng::Rng;
use crate::steps;

/// A flow holds a seat until it ends.
const SEATS: ObservedLimit = ObservedLimit { name: "seats", tenant: "", max: 2 };
/// A step holds a line while it runs.
const LINES: [ObservedLimit; 2] =
    [ObservedLimit { name: "lines", tenant: "a", max: 1 }, ObservedLimit { name: "lines", tenant: "b", max: 2 }];
const CALLS: Limit = Limit::rate("calls", 2, Duration::from_millis(300));
/// Its tenants contain the keys of members, which operators erase.
const MAILS: Limit = Limit::rate("mails", 4, Duration::from_secs(1));

#[service]
#[derive(Default)]
pub(crate) struct Visit;

#[handlers]
impl Visit {
    #[handler(
        retention = "3s",
        journal_retention = "3s",
        retry(initial = "50ms", max_attempts = 3, exhausted = "fail")
    )]
    async fn run(&self, cx: &mut Flow, seed: u64) -> Result<(), Terminal> {
        let id = cx.id();
        let mut rng = Rng::stream(seed, "visit");
        let attempt = holders::begin_attempt(id);
        let mut mails = Rng::stream(seed, "mails");
        if mails.chance(3_000) {
            let key = any_key(&mut mails);
            cx.acquire(MAILS.tenant(mails.pick(&["*", "eu/*/1", "*x"]).replace('*', &key))).await?;
        }
        let mut seat = None;
        if rng.chance(5_000) && take_seat(cx, &mut rng).await? {
            seat = Some(PermitHolder::new(SEATS, id, attempt));
        }
        if rng.chance(1_500) {
            cx.acquire(CALLS).await?;
        } else if rng.chance(1_500) {
            let _ = cx.timeout(rng.millis(1, 100), cx.acquire(CALLS)).await;
        }
        let call = |rng: &mut Rng| {
            let line = rng.pick(&LINES);
            let span = rng.millis(1, 200);
            let step = cx.run("call", move || occupy(line, id, attempt, span));
            let step = if rng.chance(3_000) { step.limit(CALLS) } else { step };
            if holders::are_limits_ignored() { step } else { step.limit(line.limit()) }
        };
        for _ in 0..rng.range(1, 2) {
            match rng.below(8) {
                0 => drop(cx.join(call(&mut rng), call(&mut rng)).await),
                1 => drop(cx.timeout(rng.millis(1, 300), call(&mut rng)).await),
                2 => cx.sleep(rng.millis(1, 400)).await?,
                3 => {
                    // The flow does not poll the first step for a while, and needs a permit meanwhile.
                    let mut early = call(&mut rng);
                    if cx.timeout(rng.millis(1, 100), &mut early).await.is_err() {
                        call(&mut rng).await?;
                        early.await?;
                    }
                }
                _ => drop(call(&mut rng).await?),
            }
            if rng.chance(3_000) && seat.take().is_some() {
                cx.release(SEATS.limit());
            }
        }
        Ok(())
    }
}

/// Returns whether the flow has a seat. It may give up on its request.
async fn take_seat(cx: &Flow, rng: &mut Rng) -> Result<bool, Terminal> {
    let request = cx.acquire(SEATS.limit());
    match rng.below(5) {
        0 => {
            drop(request);
            Ok(false)
        }
        1 | 2 => Ok(cx.timeout(rng.millis(1, 200), request).await.ok().transpose()?.is_some()),
        _ => request.await.map(|()| true),
    }
}

async fn occupy(line: ObservedLimit, id: InvocationId, attempt: Option<u32>, span: Duration) -> Result<u64, StepError> {
    let _line = PermitHolder::new(line, id, attempt);
    steps::run(id, span).await
}
