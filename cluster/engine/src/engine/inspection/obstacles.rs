//! Finds the causes of waits that no partition records: holds, full slots and the events that running flows await.

use std::time::Duration;

use abide_api::{Cause, WhyLink};
use abide_host::Refusal;
use abide_model::hold::{CodeSite, Hold, HoldCause, HoldScope};
use abide_model::id::{InvocationId, NodeId, PartitionId};
use abide_model::table::{Awaiting, Invocations};
use abide_model::view::View as _;
use tokio::time::{Instant, timeout};

use super::{Inspection, WHY_TIMEOUT};
use crate::clock;
use crate::cluster::Route;
use crate::cluster::wire::{PeerRequest, PeerResponse};
use crate::driver::SlotLimit;
use crate::engine::route::invocation_ref;

/// Longest wait for a handler thread.
const THREAD_TIMEOUT: Duration = Duration::from_secs(2);
/// The same while user code blocks a thread of this node. The report that names this code must not wait for it.
const BLOCKED_THREAD_TIMEOUT: Duration = Duration::from_millis(100);

/// Returns the code of an invocation that waits for no time or event.
fn due_site(link: &WhyLink) -> Option<CodeSite<'_>> {
    match link.cause {
        Cause::Key { .. } | Cause::Code { .. } | Cause::Step { .. } => {}
        Cause::Retry { at, .. } if at.0 <= clock::now() => {}
        _ => return None,
    }
    let id = link.invocation_id.parse().ok()?;
    let (service, rest) = link.target.split_once('/')?;
    let (key, handler) = rest.rsplit_once('/').unwrap_or(("", rest));
    Some(CodeSite { service, handler, key, invocation: Some(id) })
}

impl Inspection {
    /// Returns the hold among `holds` that keeps the invocation from running. One that sleeps or awaits an event has
    /// none yet.
    pub(super) fn hold_wait(&self, holds: &[Hold], link: &WhyLink) -> Option<Cause> {
        let site = due_site(link)?;
        let id = site.invocation?;
        let binds = |hold: &Hold| match hold.cause() {
            HoldCause::Startup => self.leader(id) == Some(NodeId(hold.node)),
            HoldCause::Restored => false,
            _ => true,
        };
        let hold = holds.iter().filter(|hold| hold.scope.covers(site) && binds(hold)).min_by_key(|hold| hold.cause)?;
        Some(Cause::Hold { hold: Box::new(hold.into()) })
    }

    /// Returns the hold of a copy for tests, if the invocation was restored and could otherwise run.
    pub(super) async fn copy_wait(&self, link: &WhyLink) -> Option<Cause> {
        let copy = self.holds.copy_mark()?;
        let site = due_site(link)?;
        let id = site.invocation?;
        let read = self.reader.inspect(self.router.partition(id), move |view| {
            Ok(view.get::<Invocations>(&id)?.map(|row| row.incarnation))
        });
        let incarnation = timeout(WHY_TIMEOUT, read).await.ok()?.ok()??;
        let code =
            HoldScope { service: site.service.to_owned(), handler: site.handler.to_owned(), ..HoldScope::default() };
        let hold = copy.hold_on(&code).filter(|_| copy.holds_invocation(site, incarnation))?;
        Some(Cause::Hold { hold: Box::new((&hold).into()) })
    }

    fn leader(&self, id: InvocationId) -> Option<NodeId> {
        match self.router.cluster().route(self.router.partition(id)) {
            Route::Here => Some(self.router.cluster().node()),
            Route::There(node) => Some(node),
            Route::NoLeader => None,
        }
    }

    /// Queries the partition's leader for the limit at which the attempt queues.
    pub(super) async fn slot_wait(&self, id: InvocationId) -> Option<Cause> {
        let leader = self.leader(id)?;
        let response = if leader == self.router.cluster().node() {
            timeout(WHY_TIMEOUT, self.serve_slot_wait(id)).await.ok()?.ok()?
        } else {
            self.router.request(leader, PeerRequest::SlotWait(invocation_ref(id)), WHY_TIMEOUT).await.ok()?
        };
        let PeerResponse::SlotWait(setting) = response else { return None };
        Some(Cause::Slot { setting })
    }

    pub(in crate::engine) async fn serve_slot_wait(&self, id: InvocationId) -> Result<PeerResponse, Refusal> {
        let limit = self.router.driver().slot_wait(self.router.partition(id), id)?.await;
        let setting = match limit.ok().flatten().ok_or(Refusal::NotFound)? {
            SlotLimit::Node => "limits.flows",
            SlotLimit::Concurrency => "concurrency",
        };
        Ok(PeerResponse::SlotWait(setting.to_owned()))
    }

    /// Queries the partition's leader for the events that a flow's code awaits.
    pub(in crate::engine) async fn waiting(&self, partition: PartitionId, id: InvocationId) -> Option<Awaiting> {
        match self.router.cluster().route(partition) {
            Route::Here => self.waiting_here(id).await,
            Route::There(node) => {
                match self.router.request(node, PeerRequest::Waiting(invocation_ref(id)), WHY_TIMEOUT).await {
                    Ok(PeerResponse::Waits(awaiting)) => Some(awaiting),
                    _ => None,
                }
            }
            Route::NoLeader => None,
        }
    }

    pub(in crate::engine) async fn waiting_here(&self, id: InvocationId) -> Option<Awaiting> {
        let host = self.router.host();
        let deadline = Instant::now() + THREAD_TIMEOUT;
        let mut response = std::pin::pin!(host.waiting(id));
        loop {
            if let Ok(awaiting) = timeout(BLOCKED_THREAD_TIMEOUT, &mut response).await {
                return awaiting;
            }
            if Instant::now() >= deadline || !host.containment().slow_calls().is_empty() {
                return None;
            }
        }
    }
}
