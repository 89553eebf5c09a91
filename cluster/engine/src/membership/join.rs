//! Founds a cluster, or joins one through any of its members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_model::codec;
use abide_model::command::{Body, FoundCluster, JoinNode, MetaAction, MetaOrder, NodeInfo, SetSetting};
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::setting::REPLICATION_FACTOR;
use abide_peer::{AskError, Declined, Peers};
use tokio::sync::watch;
use tokio::time::Instant;

use super::service::EMPTY;
use crate::cluster::wire::{Join, Joined, NodeAddress, PeerRequest, PeerResponse, Request};
use crate::engine::Engine;
use crate::request::EngineError;
use crate::transport::{failed, read_reply};

/// How long an answer to a joining node may take.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);
/// How long a node tries to join before it gives up.
const JOIN_TIME: Duration = Duration::from_secs(60);
/// Pause between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(300);

/// How long a node with an empty folder listens before it founds a cluster. Nodes that know its address call at least once a
/// second.
pub const LISTEN_TIME: Duration = Duration::from_millis(1_500);
/// Addresses of callers that are remembered; one is enough to join.
const CALLERS_MAX: usize = 16;

/// Why a node could not join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster does not take it.
    #[error("the cluster refused this node: {0}")]
    Refused(String),
    /// No node that it was told of answered.
    #[error("no node of `cluster.join` took this node in: {0}")]
    Nobody(String),
    /// The data folder is of another cluster than the nodes that it was told of.
    #[error(
        "the data folder belongs to another cluster than the nodes of `cluster.join` ({0}): start with an empty folder to join \
         them, or correct `cluster.join` (DD002)"
    )]
    OtherCluster(String),
}

/// Where nodes are that belong to a cluster, and take this node, whose folder is empty, for one of theirs.
#[derive(Clone)]
pub struct Callers(Arc<watch::Sender<BTreeSet<String>>>);

impl Default for Callers {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeSet::new())))
    }
}

impl Callers {
    /// Takes note of one.
    pub(crate) fn add(&self, address: String) {
        self.0.send_if_modified(|callers| callers.len() < CALLERS_MAX && callers.insert(address));
    }

    fn all(&self) -> BTreeSet<String> {
        self.0.borrow().clone()
    }

    /// Waits for the first one.
    async fn called(&self) {
        // The sender is part of `self`, so the channel cannot close while this waits.
        let _ = self.0.subscribe().wait_for(|callers| !callers.is_empty()).await;
    }
}

/// A node that looks for a cluster that takes it in.
pub struct Seeker<'a> {
    /// The way to other nodes.
    pub peers: &'a Peers,
    /// `cluster.join`.
    pub addresses: &'a [String],
    /// Nodes that take this one for one of theirs.
    pub callers: &'a Callers,
    /// The join request that describes this node.
    pub join: &'a Join,
}

/// The result of a round in which no contacted node admitted this one.
struct Round {
    /// Addresses of `cluster.join` at which there are only nodes with empty folders.
    empty: BTreeSet<String>,
    /// The last reason, for people.
    reason: String,
}

/// One node's response to a join request.
enum Asked {
    Joined(Joined),
    Empty,
    Other(String),
}

impl Seeker<'_> {
    /// Asks members until one takes this node in.
    pub async fn join(&self) -> Result<Joined, JoinError> {
        let joined = self.seek(None).await?;
        joined.ok_or_else(|| JoinError::Nobody("there is no cluster".to_owned()))
    }

    /// Like [`Seeker::join`], for a node with an empty folder. Returns `None` if the node should found a cluster (see [`founds`])
    /// and no node contacted it during `listen`.
    pub async fn join_or_found(&self, listen: Duration) -> Result<Option<Joined>, JoinError> {
        self.seek(Some(listen)).await
    }

    async fn seek(&self, listen: Option<Duration>) -> Result<Option<Joined>, JoinError> {
        let begun = Instant::now();
        let mut said = String::new();
        loop {
            let round = match self.ask_all().await? {
                Ok(joined) => return Ok(Some(joined)),
                Err(round) => round,
            };
            if let Some(listen) = listen
                && self.callers.all().is_empty()
                && founds(&self.join.address, self.addresses, &round.empty)
            {
                let left = listen.saturating_sub(begun.elapsed());
                if left.is_zero() {
                    return Ok(None);
                }
                // Wake early if another node calls, so that the next round contacts it.
                let _ = tokio::time::timeout(left, self.callers.called()).await;
                continue;
            }
            if begun.elapsed() > JOIN_TIME {
                return Err(JoinError::Nobody(round.reason));
            }
            // Log why the node cannot join, each time the reason changes.
            if said != round.reason {
                tracing::warn!(reason = round.reason, "no node takes this node in yet; they are asked again");
                said = round.reason;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Queries each node that may know a cluster, one at a time.
    async fn ask_all(&self) -> Result<Result<Joined, Round>, JoinError> {
        let mut round = Round { empty: BTreeSet::new(), reason: "it was told of none".to_owned() };
        let others = self.addresses.iter().filter(|address| **address != self.join.address).cloned();
        for address in others.chain(self.callers.all()) {
            let mut empty = true;
            for found in resolve(&address).await {
                match self.ask(&found).await? {
                    Asked::Joined(joined) => {
                        if !self.addresses.contains(&address) {
                            tracing::warn!(
                                address,
                                cluster = joined.cluster_id,
                                "this node, whose folder is empty, has joined the cluster of a node that knew its address"
                            );
                        }
                        return Ok(Ok(joined));
                    }
                    Asked::Empty => {
                        let text = "its folder is empty as well; the first node of `cluster.join` founds the cluster";
                        round.reason = format!("{address}: {text}");
                    }
                    Asked::Other(reason) => {
                        empty = false;
                        round.reason = format!("{address}: {reason}");
                    }
                }
            }
            if empty {
                round.empty.insert(address);
            }
        }
        Ok(Err(round))
    }

    async fn ask(&self, address: &str) -> Result<Asked, JoinError> {
        let request = codec::encode(&Request { ask: Some(PeerRequest::Join(self.join.clone())) });
        let reply = match self.peers.ask_addr(address, request, JOIN_PATIENCE).await {
            Err(AskError::Declined(Declined { code: EMPTY, .. })) => return Ok(Asked::Empty),
            reply => reply.map_err(failed).and_then(|reply| read_reply(&reply)),
        };
        Ok(match reply {
            Ok(PeerResponse::Joined(joined)) => Asked::Joined(joined),
            Ok(PeerResponse::Refused(refusal)) => match refusal.read() {
                Refusal::Invalid(failure) => return Err(JoinError::Refused(failure.message)),
                refusal => Asked::Other(refusal.to_string()),
            },
            Ok(_) => Asked::Other("the answer is of another kind".to_owned()),
            Err(error) => Asked::Other(error.to_string()),
        })
    }
}

/// Returns whether a node with an empty folder founds a cluster. It does if `addresses` is empty, or if it is listed first and
/// all others are `empty` too. A silent node may belong to an existing cluster, whose objects must not restart empty.
fn founds(own: &str, addresses: &[String], empty: &BTreeSet<String>) -> bool {
    let mut others = addresses.iter().filter(|address| *address != own);
    addresses.first().is_none_or(|first| first == own) && others.all(|address| empty.contains(address))
}

/// All addresses that a host name stands for; the name itself while it stands for none.
pub(super) async fn resolve(address: &str) -> Vec<String> {
    let found = tokio::net::lookup_host(address).await.map(|found| found.map(|found| found.to_string()).collect());
    found.ok().filter(|found: &Vec<_>| !found.is_empty()).unwrap_or_else(|| vec![address.to_owned()])
}

/// Admits a node: obtains its id from the meta group and returns the members.
pub(crate) async fn welcome(engine: &Engine, join: Join) -> Result<Joined, Refusal> {
    if engine.cluster().wanted().cluster.cluster_id.is_empty() {
        // The cluster is being founded, or this node has not learned of it yet. The joining node retries after this refusal.
        return Err(Refusal::NotLeader);
    }
    let info = NodeInfo {
        store_uuid: join.store_uuid,
        address: join.address,
        zone: join.zone,
        build: join.build,
        features: join.features,
        ..NodeInfo::default()
    };
    let order = JoinNode { info: Some(info), partitions: 0 };
    let node = match meta(engine, MetaAction::Join(order)).await.map_err(refusal_of)? {
        Answer::Node(node) => node,
        Answer::Refused(failure) => return Err(Refusal::Invalid(failure)),
        _ => return Err(Refusal::OutcomeUnknown),
    };
    let wanted = engine.cluster().wanted();
    let cluster = &wanted.cluster;
    let others = wanted.nodes.keys().filter(|other| **other != node);
    let address = |other: &NodeId| engine.cluster().address(*other).unwrap_or_default();
    Ok(Joined {
        cluster_id: cluster.cluster_id.clone(),
        node: node.0,
        partitions: cluster.partitions,
        nodes: others.map(|other| NodeAddress { node: other.0, address: address(other), boot: 0 }).collect(),
    })
}

fn refusal_of(error: EngineError) -> Refusal {
    match error {
        EngineError::Refused(refusal) => refusal,
        other => Refusal::Invalid(Failure::new(u32::from(other.code().0), other.to_string())),
    }
}

/// Gives an order to the meta group.
pub(crate) async fn meta(engine: &Engine, action: MetaAction) -> Result<Answer, EngineError> {
    engine.order_in(PartitionId::META, Body::Meta(MetaOrder::new(action))).await
}

/// Makes the cluster of a founding node known to its meta group; nothing happens when it is.
pub async fn found(
    engine: &Engine,
    cluster_id: &str,
    partitions: u32,
    info: NodeInfo,
    replication_factor: u32,
) -> Result<(), EngineError> {
    let order = FoundCluster { cluster_id: cluster_id.to_owned(), partitions, node: 1, info: Some(info) };
    let answer = meta(engine, MetaAction::Found(order)).await?;
    tracing::info!(?answer, "the cluster is founded");
    let (name, value) = (REPLICATION_FACTOR.name, replication_factor.to_string());
    // A node that was killed between the two orders finds its cluster without the setting.
    if value != REPLICATION_FACTOR.default && !engine.cluster().wanted().settings.contains_key(name) {
        meta(engine, MetaAction::SetSetting(SetSetting { name: name.to_owned(), value: Some(value) })).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use abide_host::{Host, HostSettings};
    use abide_model::table::NodeRow;
    use abide_placement::Wanted;
    use abide_sdk::Registry;

    use super::*;
    use crate::cluster::Cluster;
    use crate::driver::{DriverHandle, Event, Query};
    use crate::request::Retention;

    /// The refusal must be retryable, because a final one would stop the joining node.
    #[tokio::test]
    async fn who_asks_before_the_cluster_is_founded_may_ask_again() {
        let registry = Registry::builder().build();
        let (driver, events) = DriverHandle::new(16);
        let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
        let retention = Retention { completed_ms: 0, journal_ms: 0, workflow_ms: 0 };
        let cluster = Cluster::new(NodeId(1));
        cluster.leads(PartitionId::META, 1, Some(NodeId(1)));
        let engine = Engine::new(registry, driver, host.handle(), 1, retention, cluster, None);
        assert_eq!(welcome(&engine, Join::default()).await.unwrap_err(), Refusal::NotLeader);
        assert!(events.events.try_recv().is_err(), "there is nobody to ask");
    }

    /// A node that was killed between its first two orders forgot how many replicas it was told to keep.
    #[tokio::test]
    async fn the_founder_sets_the_replication_factor_until_it_is_set() {
        let registry = Registry::builder().build();
        let (driver, events) = DriverHandle::new(16);
        let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
        let retention = Retention { completed_ms: 0, journal_ms: 0, workflow_ms: 0 };
        let cluster = Cluster::new(NodeId(1));
        cluster.leads(PartitionId::META, 1, Some(NodeId(1)));
        let engine = Engine::new(registry, driver, host.handle(), 1, retention, cluster.clone(), None);
        let nodes = || [(NodeId(1), NodeRow::default())].into();
        let settings = |value: &str| [(REPLICATION_FACTOR.name.to_owned(), value.to_owned())].into();
        for (wanted, asked, expected) in [
            (Wanted::default(), 5, Some("5")),
            (Wanted { nodes: nodes(), ..Wanted::default() }, 5, Some("5")),
            (Wanted { nodes: nodes(), settings: settings("2"), ..Wanted::default() }, 5, None),
            (Wanted::default(), 3, None),
        ] {
            cluster.set_wanted(wanted);
            let engine = engine.clone();
            let founding = tokio::spawn(async move { found(&engine, "c", 1, NodeInfo::default(), asked).await });
            let mut orders = Vec::new();
            while !founding.is_finished() {
                tokio::task::yield_now().await;
                let Ok(Event::Query(query)) = events.events.try_recv() else { continue };
                let Query::Control { body: Body::Meta(order), responder, .. } = *query else { panic!("no order") };
                orders.extend(order.action);
                responder.send(Ok(Answer::Done)).unwrap();
            }
            founding.await.unwrap().unwrap();
            let set = orders.iter().find_map(|order| match order {
                MetaAction::SetSetting(set) => set.value.as_deref(),
                _ => None,
            });
            assert_eq!(set, expected, "{orders:?}");
        }
    }

    #[test]
    fn one_node_founds_and_only_when_there_is_no_cluster() {
        let list = |addresses: &[&str]| addresses.iter().map(|address| (*address).to_owned()).collect::<Vec<_>>();
        let all = list(&["a:1", "b:1", "c:1"]);
        for (own, addresses, empty, expected) in [
            ("a:1", list(&[]), list(&[]), true),
            ("a:1", all.clone(), list(&["b:1", "c:1"]), true),
            ("b:1", all.clone(), list(&["a:1", "c:1"]), false),
            ("d:1", all.clone(), all.clone(), false),
            // One that does not answer may be of a cluster.
            ("a:1", all.clone(), list(&["b:1"]), false),
            ("a:1", all, list(&[]), false),
            ("a:1", list(&["a:1"]), list(&[]), true),
            ("a:1", list(&["b:1"]), list(&["b:1"]), false),
        ] {
            let empty = empty.into_iter().collect();
            assert_eq!(founds(own, &addresses, &empty), expected, "{own} of {addresses:?}, {empty:?} empty");
        }
    }

    #[tokio::test]
    async fn names_are_looked_up() {
        assert_eq!(resolve("127.0.0.7:9").await, ["127.0.0.7:9"]);
        assert!(resolve("localhost:9").await.iter().all(|found| found.ends_with(":9") && !found.starts_with("local")));
        assert_eq!(resolve("nowhere").await, ["nowhere"]);
    }

    #[tokio::test]
    async fn callers_are_remembered_up_to_a_bound() {
        let callers = Callers::default();
        for number in 0..2 * CALLERS_MAX {
            callers.add(format!("a:{number}"));
        }
        assert_eq!(callers.all().len(), CALLERS_MAX);
        callers.called().await;
    }
}
