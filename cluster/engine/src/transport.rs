//! Communication with other nodes: frames, requests, delegated attempts and snapshots.

pub mod delegation;
pub mod transfer;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_host::Refusal;
use abide_model::codec;
use abide_model::command::{Form, Invoke};
use abide_model::id::NodeId;
use abide_peer::{NotSent, Peers, RequestClass, RequestError, SendError};
use bytes::Bytes;

use crate::cluster::wire::{Forwarded, FullStatus, PeerRequest, PeerResponse, PresenceAction, Reply, Request};
use crate::cluster::{FrameSender, PeerRequester, RequestFailure};

/// The connection to other nodes. Frames sent before [`Transport::set`] are dropped.
#[derive(Clone, Default)]
pub struct Transport(Arc<OnceLock<Peers>>);

impl Transport {
    pub fn set(&self, peers: Peers) {
        let _ = self.0.set(peers);
    }

    pub(crate) fn peers(&self) -> Option<&Peers> {
        self.0.get()
    }
}

impl FrameSender for Transport {
    fn send(&self, to: NodeId, frame: Bytes) {
        if let Some(peers) = self.peers() {
            // The transport counts lost frames, and raft resends them. An oversized frame would be lost every time.
            if let Err(error @ SendError::TooLarge { .. }) = peers.send(to.0, frame) {
                tracing::error!(%to, %error, "a frame is too large to send; report this as a bug");
            }
        }
    }

    fn full(&self) -> Vec<FullStatus> {
        let full = self.peers().map(Peers::full).unwrap_or_default();
        full.into_iter().map(|(node, bound)| FullStatus::new(NodeId(node), bound)).collect()
    }
}

impl PeerRequester for Transport {
    fn request(
        &self,
        to: NodeId,
        request: Request,
        patience: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<PeerResponse, RequestFailure>> + Send + '_>> {
        Box::pin(async move {
            let peers = self.peers().ok_or_else(|| RequestFailure::NotSent("the node is starting".into()))?;
            let class = request.ask.as_ref().map_or(RequestClass::Immediate, class_of);
            let request = codec::encode(&request);
            answered(peers.wait(to.0, request, class, patience).await)
        })
    }
}

fn answered(reply: Result<Bytes, RequestError>) -> Result<PeerResponse, RequestFailure> {
    match reply {
        // The queue for the node is full, which callers treat like an overloaded node.
        Err(RequestError::NotSent(NotSent::Full)) => Ok(PeerResponse::Refused(Refusal::Overloaded.into())),
        reply => read_reply(&reply.map_err(failed)?),
    }
}

/// Classifies a request by its expected duration. Each class has its own queue limit.
fn class_of(ask: &PeerRequest) -> RequestClass {
    match ask {
        PeerRequest::Call(Forwarded {
            invoke: Some(Invoke { target: Some(target), .. }), is_deployed: false, ..
        }) if target.form() == Form::Turn => RequestClass::Work,
        PeerRequest::Presence(request) if matches!(request.action, Some(PresenceAction::Poll(_))) => RequestClass::Long,
        PeerRequest::Call(_)
        | PeerRequest::Attach(_)
        | PeerRequest::Changes(_)
        | PeerRequest::Run(_)
        | PeerRequest::Leave(_) => RequestClass::Long,
        PeerRequest::Join(_)
        | PeerRequest::Send(_)
        | PeerRequest::SendAgain(_)
        | PeerRequest::Output(_)
        | PeerRequest::Control(_)
        | PeerRequest::Rows(_)
        | PeerRequest::Save(_)
        | PeerRequest::Compact(_)
        | PeerRequest::Scan(_)
        | PeerRequest::DeclaredIndexes(_)
        | PeerRequest::Feed(_)
        | PeerRequest::Projections(_)
        | PeerRequest::ResetProjection(_)
        | PeerRequest::Activity(_)
        | PeerRequest::Share(_)
        | PeerRequest::AttemptEvent(_)
        | PeerRequest::AttemptCommands(_)
        | PeerRequest::HoldsChanged(_)
        | PeerRequest::SlotWait(_)
        | PeerRequest::Presence(_)
        | PeerRequest::Meet(_)
        | PeerRequest::Waiting(_) => RequestClass::Immediate,
    }
}

pub(crate) fn read_reply(reply: &Bytes) -> Result<PeerResponse, RequestFailure> {
    let reply: Reply = codec::decode("a reply", reply).map_err(|error| RequestFailure::Unknown(error.to_string()))?;
    reply.response.ok_or_else(|| RequestFailure::Unknown("this build does not know the response type".into()))
}

pub(crate) fn failed(error: RequestError) -> RequestFailure {
    match error {
        RequestError::NotSent(reason) => RequestFailure::NotSent(reason.to_string()),
        RequestError::Unknown(reason) => RequestFailure::Unknown(reason),
        // A node declines before it does anything.
        RequestError::Declined(declined) => RequestFailure::NotSent(declined.message),
        other => RequestFailure::Unknown(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;

    use super::*;
    use crate::cluster::wire::InvocationRef;

    #[test]
    fn full_queue_is_reported_as_overload() {
        let full = answered(Err(RequestError::NotSent(NotSent::Full)));
        assert_eq!(full, Ok(PeerResponse::Refused(Refusal::Overloaded.into())));
        let away = answered(Err(RequestError::NotSent(NotSent::NotConnected)));
        assert!(matches!(away, Err(RequestFailure::NotSent(_))), "{away:?}");
    }

    #[test]
    fn requests_are_classified_by_duration() {
        let call = |form: Form| {
            let target = Some(Target { form: form.into(), ..Target::default() });
            Forwarded { invoke: Some(Invoke { target, ..Invoke::default() }), ..Forwarded::default() }
        };
        for (ask, expected) in [
            (PeerRequest::Attach(InvocationRef::default()), RequestClass::Long),
            (PeerRequest::Call(call(Form::Flow)), RequestClass::Long),
            (PeerRequest::Call(call(Form::Turn)), RequestClass::Work),
            (PeerRequest::Call(Forwarded { is_deployed: true, ..call(Form::Turn) }), RequestClass::Long),
            (PeerRequest::Send(Forwarded::default()), RequestClass::Immediate),
            (PeerRequest::Output(InvocationRef::default()), RequestClass::Immediate),
        ] {
            assert_eq!(class_of(&ask), expected, "{ask:?}");
        }
    }
}
