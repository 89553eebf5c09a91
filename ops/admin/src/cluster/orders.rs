//! Sends orders to the meta group and waits until this node has applied them.

use std::time::Duration;

use abide_host::Refusal;
use abide_model::command::MetaAction;
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};
use abide_placement::Wanted;
use axum::body::{Body, to_bytes};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use super::super::answer::AdminError;
use super::super::request;
use super::control::ClusterControl;
use abide_engine::cluster::Cluster;
use abide_engine::request::EngineError;

/// The time to wait for a command to take effect on this node, which may lag behind the leader.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of attempts while a command's outcome is unknown. All commands are idempotent.
const ATTEMPTS: usize = 3;
const BODY_BYTES_MAX: usize = 64 << 10;

/// Sends a command and waits until this node's tables reflect it, so that the next read sees the change.
pub(super) async fn apply<H: ClusterControl>(
    control: &H,
    action: MetaAction,
    shows: impl Fn(&Wanted) -> bool,
) -> Result<(), AdminError> {
    submit(control, action).await?;
    wait_until(control.cluster(), |cluster| shows(&cluster.wanted()), APPLY_TIMEOUT).await;
    Ok(())
}

async fn submit<H: ClusterControl>(control: &H, action: MetaAction) -> Result<(), AdminError> {
    let mut left = ATTEMPTS;
    loop {
        left -= 1;
        match control.propose(action.clone()).await {
            Ok(Answer::Refused(failure)) => return Err(AdminError::refused(&failure)),
            Ok(_) => return Ok(()),
            Err(EngineError::Refused(Refusal::OutcomeUnknown | Refusal::Interrupted)) if left > 0 => {}
            Err(error) if left + 1 < ATTEMPTS => return Err(error.after_write().into()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits up to `timeout` for the condition, and returns whether it holds.
pub(super) async fn wait_until(cluster: &Cluster, is: impl Fn(&Cluster) -> bool, timeout: Duration) -> bool {
    const PAUSE: Duration = Duration::from_millis(50);
    let until = Instant::now() + timeout;
    let mut changes = cluster.changes();
    while !is(cluster) {
        if Instant::now() >= until {
            return false;
        }
        // Poll as well, because some changes send no notification.
        let pause = (Instant::now() + PAUSE).min(until);
        if let Ok(Err(_)) = timeout_at(pause, changes.changed()).await {
            return is(cluster);
        }
    }
    true
}

pub(super) fn node(text: &str) -> Result<NodeId, AdminError> {
    text.parse().map_err(|error| AdminError::invalid(format!("{error}: nodes are named n1, n2 and so on")))
}

pub(super) fn partition(text: &str) -> Result<PartitionId, AdminError> {
    text.parse()
        .map_err(|error| AdminError::invalid(format!("{error}: partitions are named p0, p1 and so on, or meta")))
}

pub(super) async fn body<T: DeserializeOwned>(body: Body) -> Result<T, AdminError> {
    let bytes = to_bytes(body, BODY_BYTES_MAX).await;
    let text = format!("the body was cut off, or is larger than {BODY_BYTES_MAX} bytes");
    request::json(&bytes.map_err(|_| AdminError::invalid(text))?)
}
