//! Serves loan requests: runs borrowed attempts and receives the commands of lent ones.

use abide_host::Refusal;
use abide_model::id::{InvocationId, NodeId};
use tokio::sync::{mpsc, oneshot};

use super::Engine;
use crate::cluster::wire::{AttemptCommands, AttemptEvents, PeerResponse, WireAttempt};
use crate::driver::{AttemptEvent, LoanEvent, attempt_of};
use crate::transport::loan;

/// Maximum number of an attempt's commands queued for the leader.
const COMMANDS_MAX: usize = 4_096;

impl Engine {
    /// Runs an attempt for a leader and responds when it ends. Drops the attempt if the leader stops waiting.
    pub(super) async fn serve_run(&self, attempt: WireAttempt) -> Result<PeerResponse, Refusal> {
        let lender = NodeId(attempt.lender);
        let start = attempt.read().ok_or(Refusal::NotFound)?;
        let others = self.0.others.as_ref().ok_or(Refusal::NotLeader)?;
        let (id, partition, number) = (start.work.id, start.partition, start.attempt);
        let (sender, deeds) = mpsc::channel(COMMANDS_MAX);
        self.0.driver.loan(LoanEvent::Borrow { start: Box::new(start), deeds: sender })?;
        loan::forward_commands(&*others.requester, lender, partition, id, number, deeds).await;
        Ok(PeerResponse::Noted(true))
    }

    pub(super) async fn serve_attempt_events(&self, events: AttemptEvents) -> Result<PeerResponse, Refusal> {
        let id = InvocationId::from_bytes(&events.id).ok_or(Refusal::NotFound)?;
        let read = |news: crate::cluster::wire::WireAttemptEvent| match news.entry {
            Some(entry) => AttemptEvent::Entry { index: news.index, entry },
            None => AttemptEvent::Durable,
        };
        let news = events.news.into_iter().map(read).collect();
        let (responder, noted) = oneshot::channel();
        self.0.driver.loan(LoanEvent::AttemptEvent { id, attempt: events.attempt, news, responder })?;
        noted.await.unwrap_or(Err(Refusal::NotFound))?;
        Ok(PeerResponse::Noted(true))
    }

    pub(super) async fn serve_attempt_commands(&self, deeds: AttemptCommands) -> Result<PeerResponse, Refusal> {
        let id = InvocationId::from_bytes(&deeds.id).ok_or(Refusal::NotFound)?;
        let mut bodies = Vec::with_capacity(deeds.commands.len());
        for command in deeds.commands {
            // Reject commands that belong to another attempt.
            let own = |body: &_| attempt_of(body) == Some((id, deeds.attempt));
            let body = command.body.filter(own).ok_or(Refusal::NotFound)?;
            bodies.push(body);
        }
        let (responder, noted) = oneshot::channel();
        self.0.driver.loan(LoanEvent::Deeds { id, attempt: deeds.attempt, bodies, responder })?;
        noted.await.unwrap_or(Err(Refusal::NotFound))?;
        Ok(PeerResponse::Noted(true))
    }
}
