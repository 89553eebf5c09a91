//! Communication with other nodes: frames, requests, lent attempts and snapshots.

pub mod loan;
pub mod transfer;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_host::Refusal;
use abide_model::codec;
use abide_model::command::{Form, Invoke};
use abide_model::id::NodeId;
use abide_peer::{AskError, Lasts, NotSent, Peers, SendError};
use bytes::Bytes;

use crate::cluster::wire::{Forwarded, FullStatus, PeerRequest, PeerResponse, Reply, Request};
use crate::cluster::{AskFailed, Asker, FrameSender};

/// The transport, once it is started; everything before is lost.
#[derive(Clone, Default)]
pub struct Transport(Arc<OnceLock<Peers>>);

impl Transport {
    /// From now on there is a way to other nodes.
    pub fn set(&self, peers: Peers) {
        // It is started once.
        let _ = self.0.set(peers);
    }

    pub(crate) fn peers(&self) -> Option<&Peers> {
        self.0.get()
    }
}

impl FrameSender for Transport {
    fn send(&self, to: NodeId, frame: Bytes) {
        if let Some(peers) = self.peers() {
            // Lost frames are counted by the transport, and raft sends again. One that is too large would be lost each time.
            if let Err(error @ SendError::TooLarge { .. }) = peers.send(to.0, frame) {
                tracing::error!(%to, %error, "what a node is to be told can never be sent; report this as a bug");
            }
        }
    }

    fn full(&self) -> Vec<FullStatus> {
        let full = self.peers().map(Peers::full).unwrap_or_default();
        full.into_iter().map(|(node, bound)| FullStatus::new(NodeId(node), bound)).collect()
    }
}

impl Asker for Transport {
    fn ask(
        &self,
        to: NodeId,
        request: Request,
        patience: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<PeerResponse, AskFailed>> + Send + '_>> {
        Box::pin(async move {
            let peers = self.peers().ok_or_else(|| AskFailed::NotSent("the node is starting".into()))?;
            let lasts = request.ask.as_ref().map_or(Lasts::Moment, lasts);
            let request = codec::encode(&request);
            answered(peers.wait(to.0, request, lasts, patience).await)
        })
    }
}

fn answered(reply: Result<Bytes, AskError>) -> Result<PeerResponse, AskFailed> {
    match reply {
        // As many wait for the node as may: it would say the same of itself.
        Err(AskError::NotSent(NotSent::Full)) => Ok(PeerResponse::Refused(Refusal::Overloaded.into())),
        reply => read_reply(&reply.map_err(failed)?),
    }
}

/// How long the answer to a request may take.
fn lasts(ask: &PeerRequest) -> Lasts {
    match ask {
        PeerRequest::Call(Forwarded { invoke: Some(Invoke { target: Some(target), .. }), .. })
            if target.form() == Form::Turn =>
        {
            Lasts::Work
        }
        PeerRequest::Call(_) | PeerRequest::Attach(_) | PeerRequest::Run(_) => Lasts::Long,
        PeerRequest::Join(_)
        | PeerRequest::Send(_)
        | PeerRequest::SendAgain(_)
        | PeerRequest::Output(_)
        | PeerRequest::Control(_)
        | PeerRequest::Rows(_)
        | PeerRequest::Save(_)
        | PeerRequest::Activity(_)
        | PeerRequest::AttemptEvent(_)
        | PeerRequest::Deeds(_)
        | PeerRequest::Meet(_)
        | PeerRequest::Waiting(_) => Lasts::Moment,
    }
}

/// The answer in a reply.
pub(crate) fn read_reply(reply: &Bytes) -> Result<PeerResponse, AskFailed> {
    let reply: Reply = codec::decode("a reply", reply).map_err(|error| AskFailed::Unknown(error.to_string()))?;
    reply.told.ok_or_else(|| AskFailed::Unknown("the reply is of a kind that this build does not know".into()))
}

/// Why there is no reply.
pub(crate) fn failed(error: AskError) -> AskFailed {
    match error {
        AskError::NotSent(reason) => AskFailed::NotSent(reason.to_string()),
        AskError::Unknown(reason) => AskFailed::Unknown(reason),
        // A node declines before it does anything.
        AskError::Declined(declined) => AskFailed::NotSent(declined.message),
        other => AskFailed::Unknown(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;

    use super::*;
    use crate::cluster::wire::InvocationRef;

    /// It was taken for a leader that does not lead: 503 after 30 s.
    #[test]
    fn a_full_queue_is_no_missing_leader() {
        let full = answered(Err(AskError::NotSent(NotSent::Full)));
        assert_eq!(full, Ok(PeerResponse::Refused(Refusal::Overloaded.into())));
        let away = answered(Err(AskError::NotSent(NotSent::NotConnected)));
        assert!(matches!(away, Err(AskFailed::NotSent(_))), "{away:?}");
    }

    #[test]
    fn who_waits_for_an_invocation_takes_no_place_of_others() {
        let call = |form: Form| {
            let target = Some(Target { form: form.into(), ..Target::default() });
            PeerRequest::Call(Forwarded {
                invoke: Some(Invoke { target, ..Invoke::default() }),
                ..Forwarded::default()
            })
        };
        for (ask, expected) in [
            (PeerRequest::Attach(InvocationRef::default()), Lasts::Long),
            (call(Form::Flow), Lasts::Long),
            (call(Form::Turn), Lasts::Work),
            (PeerRequest::Send(Forwarded::default()), Lasts::Moment),
            (PeerRequest::Output(InvocationRef::default()), Lasts::Moment),
        ] {
            assert_eq!(lasts(&ask), expected, "{ask:?}");
        }
    }
}
