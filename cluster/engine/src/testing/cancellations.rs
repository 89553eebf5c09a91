//! Repeats a test with a cancellation at every point where a flow waits.

use super::crashes::check;
use super::{World, WorldBuilder, seed};

/// Runs `test` once to find the points at which its flows wait, then once for each point with that flow cancelled there.
///
/// The points include those of called flows. A step has one before it starts, and another while its action is pending. The test has
/// to accept both outcomes of a flow, and assert that the state is consistent with the one it got.
///
/// # Panics
/// Panics if a run fails. The message names the seed and the await.
pub fn cancel_at_every_await(build: impl Fn() -> WorldBuilder, test: impl AsyncFn(World)) {
    let seed = seed::choose(build().seed);
    let run = |cancel_at| WorldBuilder { cancel_at, ..build().seed(seed) }.execute(Vec::new(), &test);
    let undisturbed = run(None);
    let awaits = undisturbed.awaits;
    check(undisturbed, seed, "without a cancellation");
    for number in 1..=awaits {
        check(run(Some(number)), seed, &format!("with a cancellation at await {number} of {awaits}"));
    }
}
