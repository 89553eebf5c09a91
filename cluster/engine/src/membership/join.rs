//! Founds a cluster, or joins one through any of its members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::codec;
use abide_model::command::{Body, FoundCluster, JoinNode, MetaAction, MetaCommand, NodeInfo, SetSetting};
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::setting::{MIXED_BUILDS, PARTITION_BUILDS, REPLICATION_FACTOR};
use abide_peer::{Declined, Peers, RequestError};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{replace, wildcard};
use crate::cluster::Cluster;
use crate::cluster::wire::{Join, Joined, NodeAddress, PeerRequest, PeerResponse, Request};
use crate::engine::Engine;
use crate::request::EngineError;
use crate::transport::{failed, read_reply};

/// The code with which a node declines requests while its own folder is empty.
pub(super) const EMPTY: u32 = 4;

/// Timeout of one join request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that an admitting node waits for its own tables to list the new member.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);
/// Total time a node tries to join.
const JOIN_TIME: Duration = Duration::from_secs(60);
pub(super) const PAUSE: Duration = Duration::from_millis(300);

/// How long a node with an empty folder listens before it founds a cluster. Nodes that know its address call at least
/// once a second.
pub const LISTEN_TIME: Duration = Duration::from_millis(1_500);
/// Maximum number of remembered callers. One is enough to join.
const CALLERS_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("the cluster refused this node: {0}")]
    Refused(String),
    #[error("no node of `cluster.join` admitted this node: {0}")]
    Nobody(String),
    #[error(
        "the data folder belongs to another cluster than the nodes of `cluster.join` ({0}): start with an empty folder to join \
         them, or correct `cluster.join` (DD002)"
    )]
    OtherCluster(String),
}

/// Addresses of nodes that expect a member of their cluster here, although this node's folder is empty.
#[derive(Clone)]
pub struct Callers(Arc<watch::Sender<BTreeSet<String>>>);

impl Default for Callers {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeSet::new())))
    }
}

impl Callers {
    pub(crate) fn add(&self, address: String) {
        self.0.send_if_modified(|callers| callers.len() < CALLERS_MAX && callers.insert(address));
    }

    fn all(&self) -> BTreeSet<String> {
        self.0.borrow().clone()
    }

    /// Waits for the first caller.
    async fn called(&self) {
        // The sender is part of `self`, so the channel cannot close while this waits.
        let _ = self.0.subscribe().wait_for(|callers| !callers.is_empty()).await;
    }
}

/// Searches for a cluster that admits this node.
pub struct ClusterSearch<'a> {
    pub peers: &'a Peers,
    /// `cluster.join`.
    pub addresses: &'a [String],
    pub callers: &'a Callers,
    /// The join request that describes this node.
    pub join: &'a Join,
}

/// The result of a round in which no contacted node admitted this one.
struct JoinRound {
    /// Addresses of `cluster.join` at which there are only nodes with empty folders.
    empty: BTreeSet<String>,
    /// The reason for the last failure.
    reason: String,
}

/// One node's response to a join request.
enum JoinReply {
    Joined(Joined),
    Empty,
    Other(String),
}

impl ClusterSearch<'_> {
    /// Sends join requests until a member admits this node.
    #[boxed]
    pub async fn join(&self) -> Result<Joined, JoinError> {
        let joined = self.seek(None).await?;
        joined.ok_or_else(|| JoinError::Nobody("there is no cluster".to_owned()))
    }

    /// Like [`ClusterSearch::join`], for a node with an empty folder. Returns `None` if the node should found a cluster
    /// (see `founds`) and no node contacted it during `listen`.
    #[boxed]
    pub async fn join_or_found(&self, listen: Duration) -> Result<Option<Joined>, JoinError> {
        self.seek(Some(listen)).await
    }

    async fn seek(&self, listen: Option<Duration>) -> Result<Option<Joined>, JoinError> {
        let begun = Instant::now();
        let mut logged = String::new();
        loop {
            let round = match self.try_all().await? {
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
            if logged != round.reason {
                tracing::warn!(reason = round.reason, "cannot join the cluster yet; retrying");
                logged = round.reason;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Queries each node that may know a cluster, one at a time.
    async fn try_all(&self) -> Result<Result<Joined, JoinRound>, JoinError> {
        let mut round = JoinRound { empty: BTreeSet::new(), reason: "`cluster.join` lists no other node".to_owned() };
        let others = self.addresses.iter().filter(|address| **address != self.join.address).cloned();
        for address in others.chain(self.callers.all()) {
            let mut empty = true;
            for found in resolve(&address).await {
                match self.request(&found).await? {
                    JoinReply::Joined(joined) => {
                        if !self.addresses.contains(&address) {
                            tracing::warn!(
                                address,
                                cluster = joined.cluster_id,
                                "this node, whose folder is empty, has joined the cluster of a node that knew its address"
                            );
                        }
                        return Ok(Ok(joined));
                    }
                    JoinReply::Empty => {
                        let text = "its folder is empty as well; the first node of `cluster.join` founds the cluster";
                        round.reason = format!("{address}: {text}");
                    }
                    JoinReply::Other(reason) => {
                        empty = false;
                        round.reason = format!("{address}: {reason}");
                    }
                }
            }
            if empty {
                round.empty.insert(address);
            }
        }
        if let Some(problem) = wildcard::problem("this node", &self.join.address) {
            round.reason = format!("{}; {problem}", round.reason);
        }
        Ok(Err(round))
    }

    async fn request(&self, address: &str) -> Result<JoinReply, JoinError> {
        let request = codec::encode(&Request { ask: Some(PeerRequest::Join(self.join.clone())) });
        let reply = match self.peers.request_addr(address, request, JOIN_TIMEOUT).await {
            Err(RequestError::Declined(Declined { code: EMPTY, .. })) => return Ok(JoinReply::Empty),
            reply => reply.map_err(failed).and_then(|reply| read_reply(&reply)),
        };
        Ok(match reply {
            Ok(PeerResponse::Joined(joined)) => JoinReply::Joined(joined),
            Ok(PeerResponse::Refused(refusal)) => match refusal.read() {
                Refusal::Invalid(failure) => return Err(JoinError::Refused(failure.message)),
                refusal => JoinReply::Other(refusal.to_string()),
            },
            Ok(_) => JoinReply::Other("unexpected response type".to_owned()),
            Err(error) => JoinReply::Other(error.to_string()),
        })
    }
}

/// Returns whether a node with an empty folder founds a cluster. It does if `addresses` is empty, or if it is listed
/// first and all others are `empty` too. A silent node may belong to an existing cluster, whose objects must not
/// restart empty.
fn founds(own: &str, addresses: &[String], empty: &BTreeSet<String>) -> bool {
    let mut others = addresses.iter().filter(|address| *address != own);
    addresses.first().is_none_or(|first| first == own) && others.all(|address| empty.contains(address))
}

/// Resolves a host name to all its addresses. Returns the name itself if it does not resolve.
pub(super) async fn resolve(address: &str) -> Vec<String> {
    let found = tokio::net::lookup_host(address).await.map(|found| found.map(|found| found.to_string()).collect());
    found.ok().filter(|found: &Vec<_>| !found.is_empty()).unwrap_or_else(|| vec![address.to_owned()])
}

/// Admits a node: obtains its id from the meta group and returns the members.
pub(crate) async fn admit_node(engine: &Engine, join: Join) -> Result<Joined, Refusal> {
    if engine.cluster().wanted().cluster.cluster_id.is_empty() {
        // The cluster is being founded, or this node has not learned of it yet. The joining node retries after this
        // refusal.
        return Err(Refusal::NotLeader);
    }
    let info = NodeInfo {
        store_uuid: join.store_uuid.clone(),
        address: join.address.clone(),
        zone: join.zone.clone(),
        build: join.build.clone(),
        features: join.features,
        ..NodeInfo::default()
    };
    let command = JoinNode { info: Some(info), partitions: 0 };
    let node = match meta(engine, MetaAction::Join(command)).await.map_err(refusal_of)? {
        Answer::Node(node) => node,
        Answer::Refused(failure) => return Err(Refusal::Invalid(failure)),
        _ => return Err(Refusal::OutcomeUnknown),
    };
    // The joining node repeats its request until it has a response, so a failure here cannot leave the replacement out.
    replace_predecessors(engine, node, &join).await?;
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

/// Returns a live member that has the address of the joining node. A lost machine counts as alive for its first two
/// seconds.
pub(super) fn live_member_at(cluster: &Cluster, join: &Join) -> Option<NodeId> {
    replace::members_at(cluster, &join.address, &join.store_uuid).into_iter().find(|member| cluster.is_alive(*member))
}

/// Starts the replacement of the dead members at the address at which `node` has joined.
async fn replace_predecessors(engine: &Engine, node: NodeId, join: &Join) -> Result<(), Refusal> {
    let cluster = engine.cluster();
    // Tables that list the new member also list all earlier ones.
    let mut changes = cluster.changes();
    let listed = async {
        while !cluster.wanted().nodes.contains_key(&node) {
            changes.changed().await.map_err(|_| Refusal::ShuttingDown)?;
        }
        Ok::<(), Refusal>(())
    };
    tokio::time::timeout(LISTING_TIMEOUT, listed).await.map_err(|_| Refusal::NotLeader)??;
    let members = replace::members_at(cluster, &join.address, &join.store_uuid);
    for dead in members.into_iter().filter(|member| *member < node) {
        // A node that was paused reads the last reports of a lost machine late. The joining node asks again.
        if cluster.is_alive(dead) {
            return Err(Refusal::NotLeader);
        }
        tracing::warn!(%node, %dead, address = join.address, "an empty node replaces the dead member at its address");
        meta(engine, MetaAction::ReplaceNode(dead.0)).await.map_err(refusal_of)?;
    }
    Ok(())
}

fn refusal_of(error: EngineError) -> Refusal {
    match error {
        EngineError::Refused(refusal) => refusal,
        other => Refusal::Invalid(Failure::new(u32::from(other.code().0), other.to_string())),
    }
}

pub(crate) async fn meta(engine: &Engine, action: MetaAction) -> Result<Answer, EngineError> {
    engine.propose_in(PartitionId::META, Body::Meta(MetaCommand::new(action))).await
}

/// The first value of the setting [`PARTITION_BUILDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionBuilds {
    /// The default of the cluster's feature level applies.
    Unset,
    Mixed,
    One,
}

/// Records a new cluster in its meta group, and waits until this node sees it. Repeating the call has no effect.
#[boxed]
pub async fn found(
    engine: &Engine,
    cluster_id: &str,
    partitions: u32,
    info: NodeInfo,
    replication_factor: u32,
    builds: PartitionBuilds,
) -> Result<(), EngineError> {
    let runs_one_build = builds == PartitionBuilds::One;
    let command =
        FoundCluster { cluster_id: cluster_id.to_owned(), partitions, node: 1, info: Some(info), runs_one_build };
    let answer = meta(engine, MetaAction::Found(command)).await?;
    tracing::info!(?answer, "the cluster is founded");
    if answer == Answer::Done {
        // The driver answers before it publishes the tables.
        let mut changes = engine.cluster().changes();
        while !engine.cluster().has_meta_tables() && changes.changed().await.is_ok() {}
    }
    let replication_factor = replication_factor.to_string();
    if replication_factor != REPLICATION_FACTOR.default {
        set_if_unset(engine, REPLICATION_FACTOR.name, replication_factor).await?;
    }
    if builds == PartitionBuilds::Mixed {
        set_if_unset(engine, PARTITION_BUILDS.name, MIXED_BUILDS.to_owned()).await?;
    }
    Ok(())
}

/// Stores a setting of the founder. A founder that was killed before this command finds its cluster without the setting.
async fn set_if_unset(engine: &Engine, name: &str, value: String) -> Result<(), EngineError> {
    if !engine.cluster().wanted().settings.contains_key(name) {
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
    use crate::driver::{DriverHandle, Event, Events, Query};
    use crate::request::Retention;

    /// The engine of a node that leads meta. The test plays its driver.
    struct Founder {
        engine: Engine,
        events: Events,
        host: Host,
    }

    impl Founder {
        fn new() -> Self {
            let registry = Registry::builder().build();
            let (driver, events) = DriverHandle::new(16);
            let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
            let retention = Retention { completed_ms: 0, journal_ms: 0, workflow_ms: 0 };
            let cluster = Cluster::new(NodeId(1));
            cluster.leads(PartitionId::META, 1, Some(NodeId(1)));
            let engine = Engine::new(registry, driver, host.handle(), 1, retention, cluster, None);
            Self { engine, events, host }
        }
    }

    /// The refusal must be retryable, because a final one would stop the joining node.
    #[tokio::test]
    async fn join_before_founding_gets_retryable_refusal() {
        let Founder { engine, events, host: _host } = Founder::new();
        assert_eq!(admit_node(&engine, Join::default()).await.unwrap_err(), Refusal::NotLeader);
        assert!(events.events[0].try_recv().is_err(), "the request must not reach the driver");
    }

    #[tokio::test]
    async fn address_of_live_member_is_taken_only_by_its_own_folder() {
        let cluster = Cluster::new(NodeId(1));
        let info = NodeInfo { store_uuid: "old".into(), address: "b:1".into(), ..NodeInfo::default() };
        let nodes = [(NodeId(2), NodeRow { info: Some(info), ..NodeRow::default() })].into();
        cluster.set_wanted(Wanted { nodes, ..Wanted::default() });
        cluster.record_status(NodeId(2), crate::cluster::wire::NodeStatus::default());
        let obstacle = |store_uuid: &str, address: &str| {
            live_member_at(
                &cluster,
                &Join { store_uuid: store_uuid.into(), address: address.into(), ..Join::default() },
            )
        };
        assert_eq!(
            [obstacle("new", "b:1"), obstacle("old", "b:1"), obstacle("new", "c:1")],
            [Some(NodeId(2)), None, None]
        );
        cluster.silent(NodeId(2));
        assert_eq!(obstacle("new", "b:1"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn founder_after_its_answer_waits_for_the_tables() {
        let Founder { engine, events, host: _host } = Founder::new();
        let cluster = engine.cluster().clone();
        let founding =
            tokio::spawn(async move { found(&engine, "c", 1, NodeInfo::default(), 3, PartitionBuilds::One).await });
        let until_idle = || tokio::time::sleep(Duration::from_millis(1));

        until_idle().await;
        let Ok(Event::Query(query)) = events.events[0].try_recv() else { panic!("no query") };
        let Query::Control { responder, .. } = *query else { panic!("no order") };
        responder.send(Ok(Answer::Done)).unwrap();
        until_idle().await;
        assert!(!founding.is_finished());

        cluster.set_wanted(Wanted { nodes: [(NodeId(1), NodeRow::default())].into(), ..Wanted::default() });
        founding.await.unwrap().unwrap();
    }

    /// A founder may be killed between founding the cluster and storing the setting.
    #[tokio::test]
    async fn founder_sets_replication_factor_if_missing() {
        let Founder { engine, events, host: _host } = Founder::new();
        let cluster = engine.cluster().clone();
        let nodes = || [(NodeId(1), NodeRow::default())].into();
        let settings = |value: &str| [(REPLICATION_FACTOR.name.to_owned(), value.to_owned())].into();
        for (wanted, requested, expected) in [
            (Wanted::default(), 5, Some("5")),
            (Wanted { nodes: nodes(), ..Wanted::default() }, 5, Some("5")),
            (Wanted { nodes: nodes(), settings: settings("2"), ..Wanted::default() }, 5, None),
            (Wanted::default(), 3, None),
        ] {
            cluster.set_wanted(wanted);
            let engine = engine.clone();
            let founding = tokio::spawn(async move {
                found(&engine, "c", 1, NodeInfo::default(), requested, PartitionBuilds::One).await
            });
            let mut commands = Vec::new();
            while !founding.is_finished() {
                tokio::task::yield_now().await;
                let Ok(Event::Query(query)) = events.events[0].try_recv() else { continue };
                let Query::Control { body: Body::Meta(command), responder, .. } = *query else { panic!("no order") };
                commands.extend(command.action);
                responder.send(Ok(Answer::Done)).unwrap();
                if cluster.wanted().nodes.is_empty() {
                    cluster.set_wanted(Wanted { nodes: nodes(), ..Wanted::default() });
                }
            }
            founding.await.unwrap().unwrap();
            let set = commands.iter().find_map(|command| match command {
                MetaAction::SetSetting(set) => set.value.as_deref(),
                _ => None,
            });
            assert_eq!(set, expected, "{commands:?}");
        }
    }

    #[test]
    fn first_node_founds_only_if_all_are_empty() {
        let list = |addresses: &[&str]| addresses.iter().map(|address| (*address).to_owned()).collect::<Vec<_>>();
        let all = list(&["a:1", "b:1", "c:1"]);
        for (own, addresses, empty, expected) in [
            ("a:1", list(&[]), list(&[]), true),
            ("a:1", all.clone(), list(&["b:1", "c:1"]), true),
            ("b:1", all.clone(), list(&["a:1", "c:1"]), false),
            ("d:1", all.clone(), all.clone(), false),
            // A silent node may belong to a cluster.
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
    async fn resolve_returns_addresses_or_name() {
        assert_eq!(resolve("127.0.0.7:9").await, ["127.0.0.7:9"]);
        assert!(resolve("localhost:9").await.iter().all(|found| found.ends_with(":9") && !found.starts_with("local")));
        assert_eq!(resolve("nowhere").await, ["nowhere"]);
    }

    #[tokio::test]
    async fn callers_are_bounded() {
        let callers = Callers::default();
        for number in 0..2 * CALLERS_MAX {
            callers.add(format!("a:{number}"));
        }
        assert_eq!(callers.all().len(), CALLERS_MAX);
        callers.called().await;
    }
}
