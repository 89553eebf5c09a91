//! Logs the stages of requests that the effects of a partition report.

use abide_host::request_log::{RequestStage, may_be_enabled};
use abide_model::command::{OutcomeKind, Target};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Completions, Invocations};
use abide_model::view::View as _;

use super::replicas::Replicas;

/// The code that the log shows for a success.
const SUCCESS: u32 = 200;

#[inline]
pub(super) fn on_effect(effect: &Effect, partition: PartitionId, replicas: &Replicas) {
    if may_be_enabled() {
        log(effect, partition, replicas);
    }
}

#[cold]
fn log(effect: &Effect, partition: PartitionId, replicas: &Replicas) {
    match effect {
        Effect::Accepted { invocation, known, .. } => {
            let target = stored_target(*invocation, partition, replicas);
            // A turn that ended with its acceptance may have no row. The line of its completion follows at once.
            if target.is_some() || *known {
                RequestStage::Accepted { is_duplicate: *known }.log(*invocation, target.as_ref());
            }
        }
        // With an expiry, a request has only found a stored result.
        Effect::Completed { invocation, target, outcome, expires_at: None, .. } => {
            let code = match &outcome.kind {
                Some(OutcomeKind::Failure(failure)) => failure.code,
                _ => SUCCESS,
            };
            RequestStage::Completed { code }.log(*invocation, Some(target));
        }
        Effect::DeadLetter { invocation, target, code } => {
            RequestStage::DeadLetter { code: *code }.log(*invocation, Some(target));
        }
        _ => {}
    }
}

/// Ignores an error of the store, because the log level must not decide whether a node fails.
fn stored_target(invocation: InvocationId, partition: PartitionId, replicas: &Replicas) -> Option<Target> {
    let view = replicas.view(partition);
    match view.get::<Invocations>(&invocation).ok()? {
        Some(row) => row.target,
        None => view.get::<Completions>(&invocation).ok()??.target,
    }
}
