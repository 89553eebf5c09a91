//! The messages on the wire.
//!
//! All are protobuf, versioned by the path of the gRPC service (`abide.peer.v1`). An incompatible version gets a new
//! path, which older nodes refuse. Field numbers must not change.

use bytes::Bytes;
use prost::Message;

use crate::{
    identity::{NodeId, PeerIdentity, ProtocolRange},
    refusal::Refusal,
};

/// Opens a connection.
pub(crate) const HELLO: &str = "/abide.peer.v1.Peer/Hello";
/// One-way frames, client streaming.
pub(crate) const SEND: &str = "/abide.peer.v1.Peer/Send";
pub(crate) const ASK: &str = "/abide.peer.v1.Peer/Ask";
/// Batched small requests, streaming both ways. Large requests use [`ASK`].
pub(crate) const ASKS: &str = "/abide.peer.v1.Peer/Asks";
/// One large transfer, client streaming.
pub(crate) const STREAM: &str = "/abide.peer.v1.Peer/Stream";

/// A [`PeerIdentity`].
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireIdentity {
    #[prost(string, optional, tag = "1")]
    pub(crate) cluster: Option<String>,
    #[prost(uint32, optional, tag = "2")]
    pub(crate) node: Option<NodeId>,
    #[prost(fixed64, tag = "3")]
    pub(crate) boot: u64,
    #[prost(uint32, tag = "4")]
    pub(crate) protocol_min: u32,
    #[prost(uint32, tag = "5")]
    pub(crate) protocol_max: u32,
    #[prost(string, tag = "6")]
    pub(crate) build: String,
    #[prost(string, optional, tag = "7")]
    pub(crate) address: Option<String>,
}

impl From<&PeerIdentity> for WireIdentity {
    fn from(identity: &PeerIdentity) -> Self {
        Self {
            cluster: identity.cluster_id.clone(),
            node: identity.node,
            boot: identity.boot_id,
            protocol_min: identity.protocol.min,
            protocol_max: identity.protocol.max,
            build: identity.build.clone(),
            address: identity.address.clone(),
        }
    }
}

impl From<WireIdentity> for PeerIdentity {
    fn from(who: WireIdentity) -> Self {
        Self {
            cluster_id: who.cluster,
            node: who.node,
            boot_id: who.boot,
            protocol: ProtocolRange { min: who.protocol_min, max: who.protocol_max },
            build: who.build,
            address: who.address,
        }
    }
}

/// The first call on every connection.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct HelloRequest {
    #[prost(message, required, tag = "1")]
    pub(crate) who: WireIdentity,
    /// The intended receiver, if known.
    #[prost(uint32, optional, tag = "2")]
    pub(crate) to: Option<NodeId>,
    /// Counts the connections of the calling process that carry frames to this node; 0 for those that carry none.
    #[prost(uint64, tag = "3")]
    pub(crate) link: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct HelloReply {
    /// The responder's identity. Absent in a refusal.
    #[prost(message, optional, tag = "1")]
    pub(crate) who: Option<WireIdentity>,
    /// Number of a [`Refusal`], 0 for none.
    #[prost(uint32, tag = "2")]
    pub(crate) refusal: u32,
}

/// Queued frames, sent as one message.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct FrameBatch {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(crate) frames: Vec<Bytes>,
}

/// Sent only when a frame stream ends.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SendReply {
    /// Number of a [`Refusal`], 0 for none.
    #[prost(uint32, tag = "1")]
    pub(crate) refusal: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) body: Bytes,
}

/// The answer to a request or a transfer.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireReply {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) body: Bytes,
    #[prost(message, optional, tag = "2")]
    pub(crate) declined: Option<DeclinedReply>,
    /// Number of a [`Refusal`], 0 for none. With one, no handler saw the request.
    #[prost(uint32, tag = "3")]
    pub(crate) refusal: u32,
    /// The handler's response exceeded the size limit.
    #[prost(bool, tag = "4")]
    pub(crate) too_large: bool,
}

impl WireReply {
    pub(crate) fn refused(refusal: Refusal) -> Self {
        Self { refusal: refusal.number(), ..Self::default() }
    }
}

/// Queued requests, sent as one message.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RequestBatch {
    #[prost(message, repeated, tag = "1")]
    pub(crate) asks: Vec<NumberedRequest>,
    /// The numbers of cancelled requests.
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) left: Vec<u64>,
}

/// A request with a number that is unique within its stream.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct NumberedRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) body: Bytes,
}

/// Answers, in the order in which they were ready.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct AnswerBatch {
    #[prost(message, repeated, tag = "1")]
    pub(crate) answers: Vec<NumberedReply>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct NumberedReply {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) reply: Option<WireReply>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct DeclinedReply {
    #[prost(uint32, tag = "1")]
    pub(crate) code: u32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
}

/// A piece of a transfer: the first one has the header, the last one the end, the others a part each.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StreamPiece {
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(crate) header: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) part: Bytes,
    /// Explicit, because HTTP/2 libraries may report a reset stream as ended.
    #[prost(bool, tag = "3")]
    pub(crate) end: bool,
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().fold(String::new(), |mut text, byte| {
            write!(text, "{byte:02x}").unwrap();
            text
        })
    }

    #[track_caller]
    fn golden<M: Message + Default + PartialEq + std::fmt::Debug>(message: &M, expected: &str) {
        let bytes = message.encode_to_vec();
        assert_eq!(hex(&bytes), expected, "the bytes on the wire changed");
        assert_eq!(M::decode(bytes.as_slice()).unwrap(), *message);
    }

    fn who() -> WireIdentity {
        let identity = PeerIdentity {
            cluster_id: Some("c1".to_owned()),
            node: Some(3),
            boot_id: 0x0102,
            protocol: ProtocolRange { min: 1, max: 2 },
            build: "0.1".to_owned(),
            address: None,
        };
        let who = WireIdentity::from(&identity);
        assert_eq!(PeerIdentity::from(who.clone()), identity);
        who
    }

    #[test]
    fn golden_handshake() {
        golden(
            &HelloRequest { who: who(), to: Some(2), link: 5 },
            "0a180a026331100319020100000000000020012802320330 2e3110021805".replace(' ', "").as_str(),
        );
        let joiner = WireIdentity { cluster: None, node: None, ..who() };
        golden(&HelloRequest { who: joiner, to: None, link: 0 }, "0a12190201000000000000200128023203302e31");
        let located = WireIdentity { address: Some("a:1".to_owned()), ..who() };
        golden(
            &HelloRequest { who: located, to: None, link: 0 },
            "0a1d0a0263311003190201000000000000200128023203302e313a03613a31",
        );
        golden(&HelloReply { who: Some(who()), refusal: 0 }, "0a180a0263311003190201000000000000200128023203302e31");
        golden(&HelloReply { who: None, refusal: Refusal::OldBoot.number() }, "1004");
    }

    #[test]
    fn golden_frames() {
        let frames = vec![Bytes::from_static(b"ab"), Bytes::new(), Bytes::from_static(b"c")];
        golden(&FrameBatch { frames }, "0a0261620a000a0163");
        golden(&SendReply { refusal: Refusal::Superseded.number() }, "080a");
    }

    #[test]
    fn golden_requests() {
        golden(&WireRequest { body: Bytes::from_static(b"hi") }, "0a026869");
        golden(&WireReply { body: Bytes::from_static(b"ok"), ..WireReply::default() }, "0a026f6b");
        let declined = DeclinedReply { code: 9, message: "no".to_owned() };
        golden(&WireReply { declined: Some(declined), ..WireReply::default() }, "1206080912026e6f");
        golden(&WireReply::refused(Refusal::Banned), "1806");
        golden(&WireReply { too_large: true, ..WireReply::default() }, "2001");
    }

    #[test]
    fn golden_batches_of_requests() {
        let ask = |number, body| NumberedRequest { number, body: Bytes::from_static(body) };
        golden(
            &RequestBatch { asks: vec![ask(0, b"a"), ask(1, b"bc")], left: vec![7] },
            "0a031201610a0608011202626312 0107".replace(' ', "").as_str(),
        );
        let reply = Some(WireReply { body: Bytes::from_static(b"ok"), ..WireReply::default() });
        golden(&AnswerBatch { answers: vec![NumberedReply { number: 1, reply }] }, "0a08080112040a026f6b");
    }

    #[test]
    fn golden_transfers() {
        golden(&StreamPiece { header: Some(Bytes::new()), ..StreamPiece::default() }, "0a00");
        golden(&StreamPiece { part: Bytes::from_static(b"x"), ..StreamPiece::default() }, "120178");
        golden(&StreamPiece { end: true, ..StreamPiece::default() }, "1801");
    }
}
