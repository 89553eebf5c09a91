//! Chooses among the nodes of a transport. Each node reports only its own leaderships, so no response can direct the
//! client and its token to another address.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use abide_model::batch::LEADS_HEADER;
use abide_model::id::{InvocationId, PartitionId, PartitionKey};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Request, Response, StatusCode, Uri};

use super::{HttpTransport, rejected};
use crate::transport::TransportError;

/// Time for which other nodes are preferred to one that has failed.
const AVOIDANCE: Duration = Duration::from_secs(5);

/// The index of a node. As the extension of a request, it selects the first node to try.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeChoice(pub(super) usize);

#[derive(Debug)]
pub(super) struct KnownNodes {
    pub(super) bases: Vec<String>,
    table: Mutex<LeaderTable>,
}

#[derive(Debug)]
struct LeaderTable {
    /// By partition. It is empty before the first response.
    leaders: Vec<Option<NodeChoice>>,
    /// By node.
    failed_at: Vec<Option<Instant>>,
    /// The node that received the last request without a known leader.
    rotation: usize,
}

impl LeaderTable {
    fn leader(&self, key: Option<PartitionKey>) -> Option<NodeChoice> {
        let partition = PartitionId::of(key?, u32::try_from(self.leaders.len()).ok()?);
        *self.leaders.get(partition.0 as usize)?
    }

    /// Returns the working nodes in turn, so that each one gets to report its leaderships.
    fn rotate(&mut self) -> NodeChoice {
        let count = self.failed_at.len();
        let mut nodes = (1..=count).map(|offset| (self.rotation + offset) % count);
        let working = nodes.find(|node| self.failed_at[*node].is_none_or(|at| at.elapsed() > AVOIDANCE));
        self.rotation = working.unwrap_or((self.rotation + 1) % count);
        NodeChoice(self.rotation)
    }

    fn learn(&mut self, node: NodeChoice, digits: &[u8]) {
        // A restore can change the number of partitions.
        if self.leaders.len() != digits.len() {
            self.leaders = vec![None; digits.len()];
        }
        for (leader, digit) in self.leaders.iter_mut().zip(digits) {
            *leader = if *digit == b'1' { Some(node) } else { leader.filter(|known| *known != node) };
        }
    }

    fn avoid(&mut self, node: NodeChoice) {
        self.failed_at[node.0] = Some(Instant::now());
        for leader in &mut self.leaders {
            *leader = leader.filter(|known| *known != node);
        }
    }
}

impl KnownNodes {
    pub(super) fn new(bases: Vec<String>) -> Self {
        let table = LeaderTable { leaders: Vec::new(), failed_at: vec![None; bases.len()], rotation: bases.len() - 1 };
        Self { bases, table: Mutex::new(table) }
    }

    fn table(&self) -> MutexGuard<'_, LeaderTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn choose(&self, key: Option<PartitionKey>) -> NodeChoice {
        let mut table = self.table();
        table.leader(key).unwrap_or_else(|| table.rotate())
    }

    /// Like [`Self::choose`], but equal keys get the same node, which keeps their order.
    pub(super) fn choose_all(&self, keys: impl Iterator<Item = Option<PartitionKey>>) -> Vec<NodeChoice> {
        let mut table = self.table();
        let fallback = table.rotate();
        keys.map(|key| table.leader(key).unwrap_or(fallback)).collect()
    }

    /// Sends a request, whose URL names the first node, to the best node that accepts a connection.
    pub(super) async fn begin(
        &self,
        transport: &HttpTransport,
        mut request: Request<Full<Bytes>>,
        id: Option<InvocationId>,
    ) -> Result<Response<Incoming>, TransportError> {
        let chosen = request.extensions_mut().remove::<NodeChoice>();
        let first = chosen.unwrap_or_else(|| self.choose(id.map(|id| id.partition_key)));
        request.headers_mut().insert(LEADS_HEADER, HeaderValue::from_static("?"));
        let url = request.uri().to_string();
        let path = url.get(transport.base.len()..).unwrap_or_default();
        let mut node = first;
        loop {
            let uri = Uri::try_from(format!("{}{path}", self.bases[node.0]));
            *request.uri_mut() = uri.map_err(|error| rejected(error.into()))?;
            let response = transport.begin_at_uri(request.clone(), id).await;
            self.observe(node, response.as_ref().ok());
            node = NodeChoice((node.0 + 1) % self.bases.len());
            let was_sent = !matches!(response, Err(TransportError::Overloaded { .. }));
            if was_sent || node == first {
                return response;
            }
        }
    }

    fn observe(&self, node: NodeChoice, response: Option<&Response<Incoming>>) {
        if let Some(digits) = response.and_then(|response| response.headers().get(LEADS_HEADER)) {
            self.table().learn(node, digits.as_bytes());
        } else if response.is_none_or(|response| response.status() >= StatusCode::BAD_GATEWAY) {
            self.table().avoid(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choice_follows_reports_and_avoids_a_failed_node() {
        let nodes = KnownNodes::new(vec![String::new(); 3]);
        let choose = |key| [(); 3].map(|()| nodes.choose(Some(PartitionKey(key))).0);
        assert_eq!(choose(0), [0, 1, 2]);
        nodes.table().learn(NodeChoice(1), b"11");
        nodes.table().learn(NodeChoice(2), b"01");
        assert_eq!([choose(0), choose(u64::MAX)], [[1; 3], [2; 3]]);
        nodes.table().learn(NodeChoice(1), b"00");
        assert_eq!([choose(0), choose(u64::MAX)], [[0, 1, 2], [2; 3]]);
        nodes.table().avoid(NodeChoice(2));
        assert_eq!(choose(u64::MAX), [0, 1, 0]);
        assert_eq!(nodes.choose_all([Some(PartitionKey(0)); 2].into_iter()), [NodeChoice(1); 2]);
        nodes.table().learn(NodeChoice(0), b"0001");
        assert_eq!(choose(u64::MAX), [0; 3]);
    }
}
