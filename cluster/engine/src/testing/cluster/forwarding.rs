//! Faults of forwarded calls, sends and relays: connections that break while a request is in flight, and canaries.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::command::Body;
use abide_model::id::NodeId;
use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng as _;

use crate::cluster::wire::{Forwarded, PeerRequest, PeerResponse, Request, WireAccepted};

/// Longest time for which a request outlives its connection, in ms.
const LATE_MS_MAX: u64 = 3_000;

/// A deliberate bug in the forwarding of requests, which the simulator must detect.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WireCanary {
    /// The leader answers a call with any result that it remembers for the id.
    StaleResults,
    /// The leader takes a retried workflow run for another caller's.
    ForeignRuns,
    /// The leader does not check sends for earlier copies.
    UncheckedSends,
    /// The leader does not look for a retried call among its recent results.
    UncheckedCalls,
    /// A send is acknowledged before the leader has received it.
    EarlyAcks,
    /// The leader's reports of changed objects arrive empty.
    LostChanges,
}

/// The fate of a request whose connection broke.
pub(super) enum Orphan {
    Lost,
    /// It arrives after this delay, possibly after its retry has ended.
    Late(Duration),
    /// It arrives just before its retry, which then finds it proposed and not yet applied.
    Held,
}

#[derive(Default)]
pub(super) struct ForwardingFaults {
    /// Broken connections per 10,000 forwarded requests.
    pub(super) breaks: u64,
    pub(super) canary: Option<WireCanary>,
    /// [`Orphan::Held`] requests by sender, receiver and invocation id.
    held: BTreeMap<(NodeId, NodeId, Bytes), Request>,
}

impl ForwardingFaults {
    pub(super) fn apply_canary(&self, request: &mut Request) {
        match (self.canary, &mut request.ask) {
            (Some(WireCanary::StaleResults), Some(PeerRequest::Call(call))) => {
                call.repeated = true;
                call.since = 0;
                if let Some(invoke) = &mut call.invoke {
                    invoke.request_token = 0;
                }
            }
            (
                Some(WireCanary::ForeignRuns),
                Some(PeerRequest::Call(Forwarded { repeated: true, invoke: Some(run), .. })),
            ) if run.target.as_ref().is_some_and(|target| target.run_object().is_some()) => {
                run.idempotency_key = None;
            }
            (Some(WireCanary::UncheckedSends), Some(PeerRequest::Send(send) | PeerRequest::SendAgain(send))) => {
                request.ask = Some(PeerRequest::Send(Forwarded { repeated: false, since: 0, ..send.clone() }));
            }
            (Some(WireCanary::UncheckedCalls), Some(PeerRequest::Call(call))) if call.repeated => {
                call.since = u64::from(u32::MAX);
            }
            _ => {}
        }
    }

    pub(super) fn alter_response(&self, mut response: PeerResponse) -> PeerResponse {
        if let (Some(WireCanary::LostChanges), PeerResponse::Changes(report)) = (self.canary, &mut response) {
            report.objects.clear();
        }
        response
    }

    pub(super) fn early_ack(&self, request: &Request) -> Option<PeerResponse> {
        if self.canary != Some(WireCanary::EarlyAcks) || !matches!(request.ask, Some(PeerRequest::Send(_))) {
            return None;
        }
        Some(PeerResponse::Accepted(WireAccepted { id: invocation(request)?, ..WireAccepted::default() }))
    }

    /// Returns the held copy that must arrive just before `request`.
    pub(super) fn release(&mut self, from: NodeId, to: NodeId, request: &Request) -> Option<Request> {
        self.held.remove(&(from, to, invocation(request)?))
    }

    /// Decides whether the connection of `request` breaks.
    pub(super) fn strike(
        &mut self,
        from: NodeId,
        to: NodeId,
        request: &Request,
        random: &mut ChaCha8Rng,
    ) -> Option<Orphan> {
        let id = invocation(request)?;
        if self.breaks == 0 || random.next_u64() % 10_000 >= self.breaks {
            return None;
        }
        Some(match random.next_u64() % 4 {
            0 => Orphan::Lost,
            1 => Orphan::Late(Duration::ZERO),
            2 => Orphan::Late(Duration::from_millis(random.next_u64() % LATE_MS_MAX)),
            _ => {
                self.held.insert((from, to, id), request.clone());
                Orphan::Held
            }
        })
    }
}

fn invocation(request: &Request) -> Option<Bytes> {
    match request.ask.as_ref()? {
        PeerRequest::Call(forwarded) | PeerRequest::Send(forwarded) | PeerRequest::SendAgain(forwarded) => {
            Some(forwarded.invoke.as_ref()?.id.clone())
        }
        PeerRequest::Control(proposal) => match proposal.command.as_ref()?.body.as_ref()? {
            Body::Relay(relay) => Some(relay.attempt.id.clone()),
            _ => None,
        },
        _ => None,
    }
}
