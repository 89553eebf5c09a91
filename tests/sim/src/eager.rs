//! Flows with `eager_steps`, and the check of the results that each step needs committed (invariant I44).
//!
//! Handlers have no reference to the run, so the starts of steps are thread-local until the next pass checks them.

use std::cell::RefCell;

use abide::prelude::*;
use abide_model::limits::UNCOMMITTED_STEPS_MAX;

use crate::canary::Canary;
use crate::counts::EventCounts;
use crate::model::Model;
use crate::rng::Rng;
use crate::steps;
use crate::violation::{Check, Invariant, check};

thread_local! {
    static STARTS: RefCell<Vec<ChainPosition>> = RefCell::default();
}

/// The place of a step in its flow.
#[derive(Clone, Copy)]
struct ChainPosition {
    id: InvocationId,
    /// The number of step results before it.
    earlier: usize,
    /// The number of those that precede an operation which no step may pass.
    guarded: usize,
}

pub(crate) fn reset() {
    STARTS.take();
}

/// Runs a sequence of short steps, with occasional operations that no step may pass. Returns the steps' numbers.
pub(crate) async fn chain(cx: &Flow, seed: u64) -> Result<Vec<u64>, Terminal> {
    let mut rng = Rng::stream(seed, "chain");
    let mut position = ChainPosition { id: cx.id(), earlier: 0, guarded: 0 };
    let mut results = Vec::new();
    for _ in 0..rng.range(2, 2 * UNCOMMITTED_STEPS_MAX as u64) {
        let span = rng.chance(1_000).then(|| rng.millis(1, 10));
        let step = cx.run("link", move || async move {
            STARTS.with_borrow_mut(|starts| starts.push(position));
            match span {
                Some(span) => steps::run(position.id, span).await,
                None => Ok(steps::draw()),
            }
        });
        results.push(step.await?);
        position.earlier += 1;
        match rng.below(40) {
            0 | 1 => {
                if !steps::has(Canary::SkipSave) {
                    cx.save().await?;
                    position.earlier += 1;
                }
                position.guarded = position.earlier;
            }
            2 => {
                results.push(cx.now().0);
                position.earlier += 1;
                position.guarded = position.earlier;
            }
            3 => {
                let declined = cx.run("decline", || async { Err::<(), _>(StepError::terminal(402, "declined")) }).await;
                declined.or_else(|error| if error.is_cancelled() { Err(error) } else { Ok(()) })?;
                position.earlier += 1;
                position.guarded = position.earlier;
            }
            _ => {}
        }
    }
    Ok(results)
}

/// Compares the steps that have started since the last pass with the committed journals.
pub(crate) fn check_starts(model: &Model, counts: &mut EventCounts) -> Check {
    for ChainPosition { id, earlier, guarded } in STARTS.take() {
        check(model.check_accepted(id).is_ok(), Invariant::I44EagerSteps, || {
            format!("a step of {id} started before the flow's acceptance")
        })?;
        let Some(committed) = model.step_result_count(id) else { continue };
        let needed = guarded.max((earlier + 1).saturating_sub(UNCOMMITTED_STEPS_MAX));
        check(committed >= needed, Invariant::I44EagerSteps, || {
            format!("step {earlier} of {id} started with {committed} committed results, and needs {needed}")
        })?;
        if committed < earlier {
            counts.count("eager steps");
        }
    }
    Ok(())
}
