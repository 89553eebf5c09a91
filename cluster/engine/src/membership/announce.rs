//! Announces a member's address at every start. The node sends it to the meta group, and to the nodes in `cluster.join`
//! until meta has recorded it. Nodes therefore find each other even if all of them have moved.

use std::time::Duration;

use abide_macros::boxed;
use abide_model::codec;
use abide_model::command::{AnnounceNode, MetaAction, NodeInfo};
use abide_model::effect::Answer;
use abide_model::error::BUILD_TOO_OLD;
use abide_model::id::NodeId;
use abide_peer::{NotSent, Peers, Refusal, RequestError};
use futures_util::future::join_all;

use super::fitness::{too_old, until_too_old};
use super::join::{JoinError, PAUSE, meta, resolve};
use super::wildcard;
use crate::cluster::Cluster;
use crate::cluster::wire::{Addresses, NodeAddress, PeerRequest, PeerResponse, Request};
use crate::engine::Engine;
use crate::transport::read_reply;

/// Time another node has to identify its cluster.
const MEET_TIMEOUT: Duration = Duration::from_secs(1);

/// The kind of node found at an address of `cluster.join`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Met {
    /// A node of the same cluster, with the addresses that it knows.
    Member(Vec<NodeAddress>),
    /// A node of another cluster.
    Stranger,
    /// No node answered, or the answer was inconclusive.
    Unknown,
    /// This node.
    Ourselves,
}

/// Checks that the data folder belongs to the cluster that the node is configured to join.
///
/// # Errors
/// Returns [`JoinError::OtherCluster`] if every address of `join` leads to a node of another cluster. The check passes
/// if an address is unreachable, because it may belong to the folder's cluster. It also passes if `join` names a known
/// member, because then that member has the wrong folder.
#[boxed]
pub async fn check_cluster(cluster: &Cluster, peers: &Peers, join: &[String], own: &str) -> Result<(), JoinError> {
    let wanted = cluster.wanted();
    let known = |address: &String| address != own && wanted.nodes.values().any(|row| row.address() == address);
    if join.iter().any(known) || !are_strangers(&meet(peers, join, &cluster.reported_addresses(), own).await) {
        return Ok(());
    }
    Err(JoinError::OtherCluster(join.join(", ")))
}

fn are_strangers(met: &[Met]) -> bool {
    let mut others = met.iter().filter(|met| **met != Met::Ourselves).peekable();
    others.peek().is_some() && others.all(|met| *met == Met::Stranger)
}

/// Announces this node's address and build until the meta group has stored them. Returns only when the build turns out
/// to be too old for the cluster, then or later. The node must stop in that case.
#[boxed]
pub async fn announce(engine: Engine, peers: Peers, join: Vec<String>, node: NodeId, info: NodeInfo) -> JoinError {
    let own = info.address.clone();
    let cluster = engine.cluster().clone();
    if cluster.wanted().nodes.len() > 1
        && let Some(problem) = wildcard::problem("this node", &own)
    {
        tracing::warn!("{problem}");
    }
    let refused = async move {
        tokio::select! {
            refused = announce_to_meta(&engine, node, info) => refused,
            () = announce_to_peers(&engine, &peers, &join, &own) => None,
        }
    };
    tokio::select! {
        Some(error) = refused => error,
        error = until_too_old(&cluster) => error,
    }
}

/// Returns the refusal if the meta group finds this build too old.
pub(crate) async fn announce_to_meta(engine: &Engine, node: NodeId, info: NodeInfo) -> Option<JoinError> {
    loop {
        let command = AnnounceNode { node: node.0, info: Some(info.clone()) };
        match meta(engine, MetaAction::Announce(command)).await {
            Ok(Answer::Refused(failure)) if failure.has_code(BUILD_TOO_OLD) => {
                return Some(too_old(&failure.message));
            }
            Ok(Answer::Refused(failure)) => {
                tracing::error!(reason = failure.message, "the cluster does not know this node");
                return None;
            }
            Ok(_) => return None,
            Err(error) => tracing::debug!(%error, "the node is not announced yet"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Exchanges addresses with the nodes of `join` until the future is dropped.
async fn announce_to_peers(engine: &Engine, peers: &Peers, join: &[String], own: &str) {
    loop {
        for met in meet(peers, join, &engine.cluster().reported_addresses(), own).await {
            if let Met::Member(addresses) = met {
                engine.cluster().locate(&addresses);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends the known node addresses to every address of `join` except `own`.
async fn meet(peers: &Peers, join: &[String], known: &[NodeAddress], own: &str) -> Vec<Met> {
    let ask = PeerRequest::Meet(Addresses { nodes: known.to_vec() });
    let request = codec::encode(&Request { ask: Some(ask) });
    let others = join.iter().filter(|address| *address != own);
    let found = join_all(others.map(|address| resolve(address))).await.into_iter().flatten();
    let requests = found.map(|address| {
        let request = request.clone();
        async move { met(peers.request_addr(&address, request, MEET_TIMEOUT).await) }
    });
    join_all(requests).await
}

fn met(answer: Result<bytes::Bytes, RequestError>) -> Met {
    match answer {
        Ok(reply) => match read_reply(&reply) {
            Ok(PeerResponse::Met(addresses)) => Met::Member(addresses.nodes),
            _ => Met::Unknown,
        },
        Err(RequestError::NotSent(NotSent::Refused(Refusal::OtherCluster))) => Met::Stranger,
        Err(RequestError::NotSent(NotSent::Refused(Refusal::Ourselves))) => Met::Ourselves,
        Err(_) => Met::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_foreign_only_if_all_nodes_are_strangers() {
        let member = || Met::Member(Vec::new());
        for (met, foreign) in [
            (vec![], false),
            (vec![Met::Ourselves], false),
            (vec![Met::Stranger], true),
            (vec![Met::Ourselves, Met::Stranger, Met::Stranger], true),
            (vec![Met::Stranger, Met::Unknown], false),
            (vec![Met::Stranger, member()], false),
        ] {
            assert_eq!(are_strangers(&met), foreign, "{met:?}");
        }
    }
}
