use abide_model::id::NodeId;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::*;
use crate::cluster::wire::{PeerResponse, Request};
use crate::cluster::{Cluster, PeerRequester, RequestFailure};
use crate::engine::PeerAccess;
use crate::headless::Headless;

/// Returns its refusals from the last to the first, and then no rows.
struct RefusingLeader(Mutex<Vec<Refusal>>);

impl PeerRequester for RefusingLeader {
    fn request(&self, _: NodeId, _: Request, _: Duration) -> BoxFuture<'_, Result<PeerResponse, RequestFailure>> {
        let refused = self.0.lock().pop().map(|refusal| PeerResponse::Refused(refusal.into()));
        Box::pin(std::future::ready(Ok(refused.unwrap_or(PeerResponse::Rows(RowsFound::default())))))
    }
}

#[tokio::test]
async fn remote_inspection_outlasts_a_failover_and_reports_other_refusals() {
    let node = Headless::founded(abide_sdk::Registry::default()).await;
    let cluster = Cluster::new(NodeId(1));
    cluster.leads(PartitionId(0), 1, Some(NodeId(2)));
    let leader = RefusingLeader(Mutex::new(vec![Refusal::Overloaded, Refusal::ShuttingDown, Refusal::Interrupted]));
    let peers =
        PeerAccess { requester: Arc::new(leader), runtime: Handle::current().into(), leader_patience: READ_TIMEOUT };
    let router = RequestRouter::new(
        abide_sdk::Registry::default(),
        node.handle.clone(),
        node.host.handle(),
        1,
        cluster,
        Some(peers),
    );
    let seen = PartitionReader::new(router).inspect(PartitionId(0), |view| view.get_raw(b"row")).await;
    assert!(matches!(seen, Err(EngineError::Refused(Refusal::Overloaded))), "{seen:?}");
    node.stop().unwrap();
}
