//! This node's view of the cluster: members, partition leaders and replica progress.
//!
//! Membership and the wanted placement come from the meta tables, which every node replicates. The actual state comes
//! from status reports, which nodes exchange several times a second. The drivers update the view, and all other
//! components read it.

mod access;
mod addresses;
mod backup_log;
mod caught_up;
mod connect;
mod contacts;
mod gauges;
mod lifecycle;
mod links;
mod lookups;
mod names;
mod published;
mod quotas;
mod reachability;
mod ready;
mod space;
mod statuses;
mod symptoms;
mod unsaved_erasures;
mod watched;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use abide_model::codec;
use abide_model::id::{Millis, NodeId, PartitionId, ReplicaId};
use abide_model::level::FeatureLevel;
use abide_placement::Wanted;
use bytes::Bytes;

pub(crate) use self::watched::ObjectSignal;
use self::watched::WatchedObjects;
use crate::changes::{Changes, Watcher};
use addresses::AddressBook;
pub use backup_log::{LogBackupSettings, snapshot_interval};
pub use connect::{roster, until_known};
pub use gauges::observe_cluster;
pub(crate) use links::poorly_linked;
pub(crate) use names::PeerPrograms;
pub use names::{CodeName, uses_secrets};
pub use quotas::{AnonymousQuota, QuotaExceeded, QuotaMeters};
pub use reachability::{Claim, Unreached};
pub use ready::{Availability, NotReady, ReadyScope};
pub use space::DiskSpace;
pub use statuses::{LastStatus, SILENCE_MAX};
pub use symptoms::Symptom;
use wire::{BackupStatus, FullStatus, SavedStatus};

pub trait FrameSender: Send + Sync {
    /// Queues a frame without blocking. Frames arrive in order but may be lost.
    fn send(&self, to: NodeId, frame: Bytes);

    /// Returns the outgoing queues that were recently full.
    fn full(&self) -> Vec<FullStatus> {
        Vec::new()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestFailure {
    /// The node did not receive the request.
    #[error("node not reached: {0}")]
    NotSent(String),
    /// The node may have executed the request.
    #[error("no answer: {0}")]
    Unknown(String),
}

/// Sends requests to other nodes.
pub(crate) trait PeerRequester: Send + Sync {
    fn request(
        &self,
        to: NodeId,
        request: wire::Request,
        patience: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<wire::PeerResponse, RequestFailure>> + Send + '_>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// This node leads.
    Here,
    /// Another node is the last known leader.
    There(NodeId),
    /// No leader is known.
    NoLeader,
}

/// This node's view of the cluster. Clones share it.
#[derive(Clone)]
pub struct Cluster(Arc<ClusterInner>);

struct ClusterInner {
    node: NodeId,
    /// Each change is copied to `lookups` while this lock is held.
    leaders: Mutex<BTreeMap<PartitionId, TermLeader>>,
    lookups: lookups::PartitionLookups,
    wanted: RwLock<Arc<Wanted>>,
    wanted_revision: AtomicU64,
    saved: Mutex<BTreeMap<PartitionId, Saved>>,
    backup: Mutex<BackupStatus>,
    /// Absent on a node that saves no backups.
    log_backup: OnceLock<backup_log::LogBackup>,
    /// The latest known cut.
    cut: AtomicU64,
    access: access::AccessState,
    statuses: Mutex<BTreeMap<NodeId, LastStatus>>,
    /// Groups of which this node has a replica.
    hosted: RwLock<BTreeSet<PartitionId>>,
    /// Those of `hosted` whose replica has not caught up since it was opened.
    new_replicas: RwLock<BTreeSet<PartitionId>>,
    contacts: RwLock<BTreeSet<NodeId>>,
    addresses: Mutex<AddressBook>,
    unreached: Mutex<BTreeMap<NodeId, Unreached>>,
    claim: Mutex<Option<Claim>>,
    /// The last replica of each group that was permanently removed from this node.
    removed_replicas: Mutex<BTreeMap<PartitionId, u64>>,
    quotas: QuotaMeters,
    watched: WatchedObjects,
    names: names::OwnNames,
    space: space::SpaceState,
    symptoms: symptoms::Episodes,
    leader_reports: ready::LeaderReports,
    lifecycle: lifecycle::Lifecycle,
    links: links::Links,
    /// Whether [`Cluster::check_caught_up`] has passed since the start.
    has_caught_up: AtomicBool,
    /// The expiry of each listener's certificate, in ms since the Unix epoch.
    certificates: Mutex<BTreeMap<String, u64>>,
    changes: Changes,
}

/// The leader of a partition in one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TermLeader {
    term: u64,
    node: Option<NodeId>,
}

/// The newest known snapshot of a partition in the snapshot store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Saved {
    /// The last index that it covers.
    pub(crate) index: u64,
    pub(crate) created_at: Millis,
    /// Stored bytes of its parts.
    pub(crate) bytes: u64,
}

impl From<Saved> for SavedStatus {
    fn from(saved: Saved) -> Self {
        Self { index: saved.index, created_at: saved.created_at.0, bytes: saved.bytes }
    }
}

impl From<SavedStatus> for Saved {
    fn from(saved: SavedStatus) -> Self {
        Self { index: saved.index, created_at: Millis(saved.created_at), bytes: saved.bytes }
    }
}

impl Cluster {
    /// Creates the empty view with which `node` starts.
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self(Arc::new(ClusterInner {
            node,
            leaders: Mutex::default(),
            lookups: lookups::PartitionLookups::new(),
            wanted: RwLock::default(),
            wanted_revision: AtomicU64::new(0),
            saved: Mutex::default(),
            backup: Mutex::default(),
            log_backup: OnceLock::new(),
            cut: AtomicU64::new(0),
            access: access::AccessState::default(),
            statuses: Mutex::default(),
            hosted: RwLock::default(),
            new_replicas: RwLock::default(),
            contacts: RwLock::default(),
            addresses: Mutex::default(),
            unreached: Mutex::default(),
            claim: Mutex::default(),
            removed_replicas: Mutex::default(),
            quotas: QuotaMeters::default(),
            watched: WatchedObjects::default(),
            names: names::OwnNames::default(),
            space: space::SpaceState::default(),
            symptoms: symptoms::Episodes::default(),
            leader_reports: ready::LeaderReports::default(),
            lifecycle: lifecycle::Lifecycle::default(),
            links: links::Links::new(),
            has_caught_up: AtomicBool::new(false),
            certificates: Mutex::default(),
            changes: Changes::new(),
        }))
    }

    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Returns whether this node is the only member. A node with empty meta tables has joined others and is not alone.
    pub fn is_alone(&self) -> bool {
        self.wanted().nodes.keys().eq([&self.0.node])
    }

    pub(crate) fn route(&self, partition: PartitionId) -> Route {
        match self.0.lookups.leader(partition) {
            Some(node) if node == self.0.node => Route::Here,
            Some(node) => Route::There(node),
            None => Route::NoLeader,
        }
    }

    /// Returns the term of `partition` if this node leads it.
    pub(crate) fn led_term(&self, partition: PartitionId) -> Option<u64> {
        let leaders = self.0.leaders.lock().unwrap_or_else(PoisonError::into_inner);
        leaders.get(&partition).filter(|known| known.node == Some(self.0.node)).map(|known| known.term)
    }

    /// Records the leader of `partition`, unless a later term is already known.
    pub(crate) fn leads(&self, partition: PartitionId, term: u64, node: Option<NodeId>) {
        let changed = {
            let mut leaders = self.0.leaders.lock().unwrap_or_else(PoisonError::into_inner);
            let known = leaders.entry(partition).or_default();
            let reported = TermLeader { term, node };
            // A term has at most one leader, so `None` never replaces a known one.
            let better = term > known.term || (term == known.term && node.is_some());
            if better && *known != reported {
                *known = reported;
                self.0.lookups.set_leader(partition, node);
                true
            } else {
                false
            }
        };
        if changed {
            self.changed();
        }
    }

    /// Forgets `node` as the leader of `partition`.
    pub(crate) fn forget_leader(&self, partition: PartitionId, node: NodeId) {
        let mut leaders = self.0.leaders.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = leaders.get_mut(&partition).filter(|known| known.node == Some(node)) {
            known.node = None;
            self.0.lookups.set_leader(partition, None);
        }
    }

    /// Returns a watcher that wakes when the view changes.
    pub fn changes(&self) -> Watcher {
        self.0.changes.watch()
    }

    fn changed(&self) {
        self.0.changes.notify();
    }

    pub(crate) fn hosts(&self, partition: PartitionId) -> bool {
        self.0.hosted.read().unwrap_or_else(PoisonError::into_inner).contains(&partition)
    }

    pub(crate) fn set_hosted(&self, partition: PartitionId, hosted: bool) {
        self.0.watched.reset(partition);
        if !hosted {
            // The replica may have campaigned in a term that the group never reaches. That term would hide the leader
            // for good.
            let mut leaders = self.0.leaders.lock().unwrap_or_else(PoisonError::into_inner);
            leaders.retain(|of, known| *of != partition || known.node.is_some());
        }
        for set in [&self.0.new_replicas, &self.0.hosted] {
            let mut all = set.write().unwrap_or_else(PoisonError::into_inner);
            if hosted {
                all.insert(partition);
            } else {
                all.remove(&partition);
            }
        }
    }

    pub(crate) fn note_removed_replica(&self, partition: PartitionId, replica: u64) {
        self.0.removed_replicas.lock().unwrap_or_else(PoisonError::into_inner).insert(partition, replica);
    }

    /// Returns the permanently removed replicas that the placement still wants on this node.
    pub(crate) fn missing(&self) -> Vec<(PartitionId, ReplicaId)> {
        let removed_replicas = self.0.removed_replicas.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let wanted = self.wanted();
        let is_wanted = |(partition, replica): &(PartitionId, ReplicaId)| {
            wanted.placements.get(partition).is_some_and(|row| row.on(self.0.node) == Some(*replica))
        };
        removed_replicas.into_iter().map(|(id, replica)| (id, ReplicaId::from_u64(replica))).filter(is_wanted).collect()
    }

    /// Returns a lower bound of the applied index. A request sent now enters the log after it.
    pub(crate) fn applied(&self, partition: PartitionId) -> u64 {
        self.0.lookups.applied(partition)
    }

    pub(crate) fn note_applied(&self, partition: PartitionId, index: u64) {
        self.0.lookups.raise_applied(partition, index);
    }

    /// Returns the number of the latest known cut.
    pub(crate) fn cut(&self) -> u64 {
        self.0.cut.load(Ordering::Relaxed)
    }

    pub(crate) fn note_cut(&self, number: u64) {
        self.0.cut.fetch_max(number, Ordering::Relaxed);
    }

    pub(crate) fn saved(&self, partition: PartitionId) -> Option<Saved> {
        self.all_saved().get(&partition).copied()
    }

    /// Records a snapshot unless a later one is known.
    pub(crate) fn note_saved(&self, partition: PartitionId, saved: Saved) {
        let mut all = self.all_saved();
        let known = all.entry(partition).or_insert(saved);
        let is_later = crate::clock::later_of(known.created_at, saved.created_at) != known.created_at;
        if saved.index > known.index || (saved.index == known.index && is_later) {
            *known = saved;
        }
    }

    /// Locks the backup status that this node reports to the others.
    pub(crate) fn backup(&self) -> MutexGuard<'_, BackupStatus> {
        self.0.backup.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records when the certificate of `listener` (`ingress`, `admin` or `peer`) expires.
    pub fn set_certificate_expiry(&self, listener: &str, at: Millis) {
        self.certificates().insert(listener.to_owned(), at.0);
    }

    pub(crate) fn certificates(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.certificates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn all_saved(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Saved>> {
        self.0.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the contents of the meta tables.
    pub fn wanted(&self) -> Arc<Wanted> {
        Arc::clone(&self.0.wanted.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the feature level in force. The cluster's row rises only while all nodes run, so in old data it can be
    /// below the floor.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        FeatureLevel(self.wanted().cluster.features.max(codec::FLOOR.into()))
    }

    /// Returns whether this node has the meta tables. A node that still founds or joins its cluster lacks them, and a
    /// test world has no meta group.
    #[must_use]
    pub fn has_meta_tables(&self) -> bool {
        !self.wanted().nodes.is_empty()
    }

    pub fn set_wanted(&self, wanted: Wanted) {
        self.0.quotas.configure(&wanted.settings);
        self.0.access.note_row(&wanted.access);
        let mut current = self.0.wanted.write().unwrap_or_else(PoisonError::into_inner);
        *current = Arc::new(wanted);
        // The lock is still held, so no thread sees the new tables with the old revision.
        self.0.wanted_revision.fetch_add(1, Ordering::Release);
        drop(current);
        self.changed();
    }

    /// Returns a number that grows with each [`Cluster::set_wanted`].
    pub(crate) fn wanted_revision(&self) -> u64 {
        self.0.wanted_revision.load(Ordering::Acquire)
    }
}

pub(crate) fn node_of(replica: u64) -> NodeId {
    ReplicaId::from_u64(replica).node
}

#[cfg(test)]
mod tests;
