//! Repeats a test with a cancellation at every point where a flow waits.

use super::crashes::check;
use super::{World, WorldBuilder, seed};

/// Runs `test` once to find the points at which its flows wait, then once for each point with that flow cancelled
/// there.
///
/// The points include those of called flows. A step has one before it starts, and another while its action is pending.
/// A call has one before its callee runs. Unless a step of the caller runs meanwhile, it has another after the callee
/// has committed. The flow gets the result of a running step or a committed call, and the cancellation at its next await.
///
/// The test has to accept both outcomes of a flow, and assert that the state is consistent with the one it got.
///
/// # Panics
/// Panics if a run fails. The message names the seed and the await.
pub fn cancel_at_every_await(build: impl Fn() -> WorldBuilder, test: impl AsyncFn(World)) {
    let seed = seed::choose(build().seed);
    let run = |cancel_at| WorldBuilder { cancel_at, ..build().seed(seed) }.execute(Vec::new(), &test);
    let undisturbed = run(None);
    let points = undisturbed.cancel_points.clone();
    let awaits = points.iter().filter(|point| point.after_call.is_none()).count();
    check(undisturbed, seed, "without a cancellation");
    for point in points {
        let moment = if point.after_call.is_some() { ", after the callee has committed" } else { "" };
        check(run(Some(point)), seed, &format!("with a cancellation at await {} of {awaits}{moment}", point.number));
    }
}
