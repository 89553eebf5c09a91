//! Serves delegation requests: runs accepted attempts and receives the commands of delegated ones.

use abide_host::Refusal;
use abide_model::id::{InvocationId, NodeId};
use tokio::sync::{mpsc, oneshot};

use super::route::RequestRouter;
use crate::cluster::wire::{AttemptCommands, AttemptEvents, PeerResponse, WireAttempt};
use crate::driver::{AttemptEvent, DelegatedCollections, DelegationEvent, attempt_of};
use crate::transport::delegation;

/// Maximum number of an attempt's commands queued for the leader.
const COMMANDS_MAX: usize = 4_096;

/// Runs an attempt for a leader and responds when it ends. Drops the attempt if the leader stops waiting.
pub(super) async fn serve_run(router: &RequestRouter, mut attempt: WireAttempt) -> Result<PeerResponse, Refusal> {
    let delegator = NodeId(attempt.delegator);
    let changes = std::mem::take(&mut attempt.collections);
    let collections = DelegatedCollections {
        changes,
        in_replica: attempt.entries_in_replica,
        version_min: attempt.replica_version_min,
        ..DelegatedCollections::default()
    };
    let start = attempt.read().ok_or(Refusal::NotFound)?;
    let peers = router.peers().ok_or(Refusal::NotLeader)?;
    let id = start.work.id;
    let partition = start.partition;
    let number = start.attempt;
    let (sender, commands) = mpsc::channel(COMMANDS_MAX);
    router
        .driver()
        .delegation(partition, DelegationEvent::Accept { start: Box::new(start), collections, commands: sender })?;
    delegation::forward_commands(&*peers.requester, delegator, partition, id, number, commands).await;
    Ok(PeerResponse::Noted(true))
}

pub(super) async fn serve_attempt_events(
    router: &RequestRouter,
    batch: AttemptEvents,
) -> Result<PeerResponse, Refusal> {
    let id = InvocationId::from_bytes(&batch.id).ok_or(Refusal::NotFound)?;
    let read = |event: crate::cluster::wire::WireAttemptEvent| match event.entry {
        _ if event.drain_mode.is_some() => AttemptEvent::Finish(event.drain_mode()),
        Some(entry) => AttemptEvent::Entry { index: event.index, entry },
        None => AttemptEvent::Durable,
    };
    let events = batch.events.into_iter().map(read).collect();
    let (responder, noted) = oneshot::channel();
    let event = DelegationEvent::AttemptEvent { id, attempt: batch.attempt, events, version: batch.version, responder };
    router.driver().delegation(router.partition(id), event)?;
    noted.await.unwrap_or(Err(Refusal::NotFound))?;
    Ok(PeerResponse::Noted(true))
}

pub(super) async fn serve_attempt_commands(
    router: &RequestRouter,
    batch: AttemptCommands,
) -> Result<PeerResponse, Refusal> {
    let id = InvocationId::from_bytes(&batch.id).ok_or(Refusal::NotFound)?;
    let mut bodies = Vec::with_capacity(batch.commands.len());
    for command in batch.commands {
        // Reject commands that belong to another attempt.
        let own = |body: &_| attempt_of(body) == Some((id, batch.attempt));
        let body = command.body.filter(own).ok_or(Refusal::NotFound)?;
        bodies.push(body);
    }
    let (responder, noted) = oneshot::channel();
    let event = DelegationEvent::AttemptCommands { id, attempt: batch.attempt, bodies, responder };
    router.driver().delegation(router.partition(id), event)?;
    noted.await.unwrap_or(Err(Refusal::NotFound))?;
    Ok(PeerResponse::Noted(true))
}
