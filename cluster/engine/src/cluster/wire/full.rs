//! The part of a node's status that reports full queues between it and other nodes.

use abide_model::id::NodeId;
use abide_peer::{Bound, RequestClass};
use prost::Message;

/// A queue to `node` that was recently full.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FullStatus {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// 1: frames, 2: immediate requests, 3: short requests, 4: long requests.
    #[prost(uint32, tag = "2")]
    pub kind: u32,
}

impl FullStatus {
    #[must_use]
    pub fn new(node: NodeId, bound: Bound) -> Self {
        let kind = match bound {
            Bound::Frames => 1,
            Bound::Requests(RequestClass::Immediate) => 2,
            Bound::Requests(RequestClass::Work) => 3,
            Bound::Requests(RequestClass::Long) => 4,
        };
        Self { node: node.0, kind }
    }

    /// Returns `None` for a kind from a newer build.
    pub fn bound(self) -> Option<Bound> {
        Some(match self.kind {
            1 => Bound::Frames,
            2 => Bound::Requests(RequestClass::Immediate),
            3 => Bound::Requests(RequestClass::Work),
            4 => Bound::Requests(RequestClass::Long),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use abide_model::codec;

    use super::*;

    #[test]
    fn bounds_are_golden_and_round_trip() {
        let requests = [RequestClass::Immediate, RequestClass::Work, RequestClass::Long].map(Bound::Requests);
        for (bound, kind) in [Bound::Frames].into_iter().chain(requests).zip(1..) {
            let full = FullStatus::new(NodeId(3), bound);
            assert_eq!(codec::encode(&full), [1, 8, 3, 16, kind][..]);
            assert_eq!(full.bound(), Some(bound));
        }
        assert_eq!(FullStatus { node: 3, kind: 9 }.bound(), None);
    }
}
