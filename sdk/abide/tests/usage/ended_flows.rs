//! Restarts, early signals and the ends of flows that stream.

mod journals;
mod restarts;
mod signals;
mod streams;

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, World};

/// Restarts `id` on the current code, and keeps its journal up to entry `from`. Returns the new id or the refusal.
async fn restart(world: &World, id: InvocationId, from: u32) -> Result<InvocationId, String> {
    match world.control(id, OperatorOrder::Restart { from, deployment: OrderDeployment::Latest }).await {
        Ok(OrderAnswer::Created(new)) => Ok(new),
        Ok(OrderAnswer::Refused(failure)) => Err(failure.message),
        other => Err(format!("{other:?}")),
    }
}

/// Restarts `id` at its step `name`, as the UI does.
pub(crate) async fn restart_at(world: &World, id: InvocationId, name: &str) -> Result<InvocationId, String> {
    let journal = world.invocation(id).unwrap().journal;
    let step = journal.iter().find(|entry| entry.name.as_deref() == Some(name)).unwrap();
    restart(world, id, step.index - 1).await
}

/// Returns the failure with which `id` has ended, or `None` after a success.
#[track_caller]
fn failure_of(world: &World, id: InvocationId) -> Option<String> {
    let details = world.invocation(id).unwrap();
    assert_eq!(details.status, abide::testing::Status::Completed);
    details.completion_failure.clone()
}
