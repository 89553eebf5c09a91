//! Compacts the stores of all nodes, so that erased bytes leave their data folders.
//!
//! In the first round, all nodes catch up and trim their logs. No node can send erased bytes to another one afterwards.
//! In the second round, one node after the other repeats that and rewrites its files, so a quorum keeps its full speed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{Applied, NodeState};
use abide_model::view::{RawView, ReadError, View};
use futures_util::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep};

use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::cluster::wire::{CompactRound, PeerRequest, PeerResponse, RoundOutcome};
use crate::driver::{RewriteError, TrimDelay, TrimRequest};

/// Time a replica has to catch up with its leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time a leader keeps entries for a live follower. The follower receives a snapshot afterwards.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time a replica has to write its checkpoint, finish its transfers and trim its log.
const TRIM_TIMEOUT: Duration = Duration::from_secs(120);
/// Time another node has for the first round.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(180);
/// Time another node has for the second round.
const SECOND_ROUND_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The outcome of a compaction. It lists each member of the cluster once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    pub compacted: Vec<NodeId>,
    /// The nodes that may still hold erased bytes, each with the reason.
    pub failed: BTreeMap<NodeId, String>,
}

#[derive(Debug, thiserror::Error)]
enum CompactionError {
    #[error("its replica of {0} cannot confirm that it is up to date; see `abide cluster status`")]
    Behind(PartitionId),
    #[error("its replica of {0} {1}; repeat the request later")]
    Untrimmed(PartitionId, TrimDelay),
    #[error("the node is overloaded or stopping")]
    Unavailable,
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
    #[error("the node is unreachable")]
    Unreachable,
    #[error("the node did not report the result")]
    NoResult,
    #[error("{0}")]
    Remote(String),
}

/// Compacts the stores on request.
pub struct Compactor {
    router: RequestRouter,
    reader: PartitionReader,
}

impl Compactor {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader) -> Self {
        Self { router, reader }
    }

    /// Removes everything that was erased, deleted or overwritten before this call from the files of all members.
    /// The caller must first wait for unfinished erasures.
    #[boxed]
    pub async fn run(&self) -> CompactionReport {
        let mut report = CompactionReport::default();
        let members = self.members();
        let trimmed = join_all(members.iter().map(|node| self.round_on(*node, CompactRound { rewrites: false }))).await;
        for (node, result) in members.into_iter().zip(trimmed) {
            if let Err(error) = result {
                report.failed.insert(node, error.to_string());
            }
        }
        // The members are read again for each node, because a node may join meanwhile.
        while let Some(node) = self.next_member(&report) {
            match self.round_on(node, CompactRound { rewrites: true }).await {
                Ok(()) => report.compacted.push(node),
                Err(error) => {
                    report.failed.insert(node, error.to_string());
                }
            }
        }
        for (node, reason) in &report.failed {
            tracing::warn!(%node, %reason, "a node was not compacted");
        }
        report
    }

    fn members(&self) -> BTreeSet<NodeId> {
        let cluster = self.router.cluster();
        let wanted = cluster.wanted();
        let members = wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed);
        members.map(|(node, _)| *node).chain([cluster.node()]).collect()
    }

    fn next_member(&self, report: &CompactionReport) -> Option<NodeId> {
        self.members().into_iter().find(|node| !report.compacted.contains(node) && !report.failed.contains_key(node))
    }

    async fn round_on(&self, node: NodeId, round: CompactRound) -> Result<(), CompactionError> {
        if node == self.router.cluster().node() {
            return self.round_here(round).await;
        }
        let timeout = if round.rewrites { SECOND_ROUND_TIMEOUT } else { FIRST_ROUND_TIMEOUT };
        match self.router.request(node, PeerRequest::Compact(round), timeout).await {
            Ok(PeerResponse::Compacted(RoundOutcome { failure: None })) => Ok(()),
            Ok(PeerResponse::Compacted(RoundOutcome { failure: Some(reason) })) => Err(CompactionError::Remote(reason)),
            Err(Refusal::NotLeader) => Err(CompactionError::Unreachable),
            Ok(_) | Err(_) => Err(CompactionError::NoResult),
        }
    }

    pub(super) async fn serve_round(&self, round: CompactRound) -> RoundOutcome {
        RoundOutcome { failure: self.round_here(round).await.err().map(|error| error.to_string()) }
    }

    async fn round_here(&self, round: CompactRound) -> Result<(), CompactionError> {
        // A partition without a local replica may still have rows here.
        let groups = (0..self.router.partitions()).map(PartitionId).chain([PartitionId::META]);
        try_join_all(groups.map(|partition| self.trim(partition))).await?;
        if round.rewrites {
            let result = self.router.driver().rewrite_stores().map_err(|_| CompactionError::Unavailable)?;
            result.await.map_err(|_| CompactionError::NoResult)??;
            tracing::info!("the stores are compacted");
        }
        Ok(())
    }

    async fn trim(&self, partition: PartitionId) -> Result<(), CompactionError> {
        let through = self.catch_up(partition).await?;
        let started = Instant::now();
        loop {
            let request = TrimRequest { partition, through, spares_followers: started.elapsed() < FOLLOWER_TIMEOUT };
            let error = match self.router.driver().trim_all(request) {
                Ok(response) => match response.await.map_err(|_| CompactionError::Unavailable)? {
                    Some(delay) => CompactionError::Untrimmed(partition, delay),
                    None => return Ok(()),
                },
                Err(Refusal::Overloaded) => CompactionError::Unavailable,
                Err(_) => return Err(CompactionError::Unavailable),
            };
            if started.elapsed() > TRIM_TIMEOUT {
                return Err(error);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns an applied index that follows every write before this call, or 0 without a local replica.
    async fn catch_up(&self, partition: PartitionId) -> Result<u64, CompactionError> {
        let started = Instant::now();
        while self.router.cluster().hosts(partition) {
            if let Ok(index) = self.reader.read_local(partition, applied_index).await {
                return Ok(index);
            }
            if started.elapsed() > CATCH_UP_TIMEOUT {
                return Err(CompactionError::Behind(partition));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(0)
    }
}

fn applied_index(view: &dyn RawView) -> Result<u64, ReadError> {
    Ok(view.get::<Applied>(&())?.map_or(0, |applied| applied.index))
}

#[cfg(test)]
mod tests;
