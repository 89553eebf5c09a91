//! Describes the blocked invocations when a test cannot make progress.

use std::fmt::Write as _;

use abide_api::InvocationDetails;
use abide_model::id::InvocationId;

use crate::clock;
use crate::driver::Driver;
use crate::testing::trace;

const DESCRIBED_MAX: usize = 20;

pub(super) enum Cause {
    /// No timer is set, and nothing can run.
    Still,
    /// The driver ran this many passes without waking the test.
    Busy(u64),
}

pub(super) fn report(driver: &Driver, cause: &Cause) -> String {
    let mut text = match cause {
        Cause::Still => "the test waits for something that never comes: nothing can happen any more".to_owned(),
        Cause::Busy(turns) => format!(
            "the test waits and does not go on, while the engine made {turns} turns: something is repeated without end, \
             or `WorldBuilder::patience` is too small"
        ),
    };
    let unfinished = match driver.inspect().unfinished() {
        Ok(unfinished) => unfinished,
        Err(error) => return format!("{text}\n  (what is blocked cannot be read: {error})"),
    };
    if unfinished.is_empty() {
        text.push_str("\n  no invocation is unfinished: what the test awaits is not in the world");
    }
    for id in unfinished.iter().take(DESCRIBED_MAX) {
        describe(&mut text, *id, driver.inspect().invocation(*id).ok().flatten());
    }
    if unfinished.len() > DESCRIBED_MAX {
        let _ = write!(text, "\n  … and {} more", unfinished.len() - DESCRIBED_MAX);
    }
    text
}

fn describe(text: &mut String, id: InvocationId, details: Option<InvocationDetails>) {
    let Some(details) = details else { return };
    let _ = write!(text, "\n  {} {id} is {}, attempt {}", details.target, details.status, details.attempt);
    if let Some(at) = details.next_retry_at.or(details.scheduled_start_at) {
        let _ = write!(text, ", due in {}", trace::elapsed(at.0.0.saturating_sub(clock::now().0)).trim_start());
    }
    let journal: Vec<_> = details.journal.iter().map(|entry| entry.kind.as_str()).collect();
    let _ = write!(text, "; journal: {}", journal.join(", "));
    if let Some(failure) = &details.last_failure {
        let _ = write!(text, "; failed {} times, last: {} [{}]", details.retry_count, failure.message, failure.code);
    }
}
