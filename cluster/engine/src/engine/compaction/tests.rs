use std::sync::Arc;

use abide_model::command::{Body, JoinNode, MetaAction, MetaCommand, NodeInfo};
use abide_peer::{Declined, RequestError};
use abide_sdk::Registry;
use futures_util::future::BoxFuture;

use super::*;
use crate::cluster::wire::Request;
use crate::cluster::{PeerRequester, RequestFailure};
use crate::engine::PeerAccess;
use crate::headless::{Counter, Headless};

/// Declines every request.
struct DecliningNode;

impl PeerRequester for DecliningNode {
    fn request(&self, _: NodeId, _: Request, _: Duration) -> BoxFuture<'_, Result<PeerResponse, RequestFailure>> {
        let declined = Declined { code: 1, message: "unknown request type".to_owned() };
        Box::pin(std::future::ready(Err(crate::transport::failed(RequestError::Declined(declined)))))
    }
}

#[tokio::test]
async fn compaction_with_an_unreachable_member_names_it_and_compacts_the_others() {
    let features = abide_model::codec::features();
    let node = Headless::founded(Registry::builder().bind::<Counter>().build()).await;
    let cluster = node.engine.cluster().clone();
    let info = NodeInfo {
        store_uuid: "other".into(),
        address: "localhost:2".into(),
        build: "other".into(),
        features,
        ..NodeInfo::default()
    };
    let join = MetaAction::Join(JoinNode { info: Some(info), partitions: 0 });
    node.engine.propose_in(PartitionId::META, Body::Meta(MetaCommand::new(join))).await.unwrap();
    while cluster.is_alone() {
        sleep(POLL_INTERVAL).await;
    }

    let runtime = tokio::runtime::Handle::current().into();
    let peers = PeerAccess { requester: Arc::new(DecliningNode), runtime, leader_patience: CATCH_UP_TIMEOUT };
    let partitions = node.engine.partitions();
    let router = RequestRouter::new(
        abide_sdk::Registry::default(),
        node.handle.clone(),
        node.host.handle(),
        partitions,
        cluster,
        Some(peers),
    );
    let report = Compactor::new(router.clone(), PartitionReader::new(router)).run().await;
    let failed = [(NodeId(2), "the node is unreachable".to_owned())].into();
    assert_eq!(report, CompactionReport { compacted: vec![NodeId(1)], failed });
    node.stop().unwrap();
}
