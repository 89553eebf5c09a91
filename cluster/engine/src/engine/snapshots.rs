//! Snapshots on demand. Each partition's leader saves its own.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use abide_macros::boxed;
use abide_model::id::{NodeId, PartitionId};
use futures_util::future::join_all;

use super::route::RequestRouter;
use crate::archive::Archive;
use crate::cluster::Route;
use crate::cluster::wire::{PeerRequest, PeerResponse, Save, SavedAll, SavedPartition};

/// Time another node has to save its partitions.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Saves snapshots on request.
pub struct Snapshots {
    router: RequestRouter,
    /// Unset without `snapshot.to`.
    archive: OnceLock<Archive>,
}

impl Snapshots {
    pub(super) fn new(router: RequestRouter) -> Self {
        Self { router, archive: OnceLock::new() }
    }

    pub fn set_archive(&self, archive: Archive) {
        let _ = self.archive.set(archive);
    }

    pub fn archive(&self) -> Option<&Archive> {
        self.archive.get()
    }

    /// Saves the partitions as one cut and returns the outcome of each.
    #[boxed]
    pub async fn save(&self, partitions: &[PartitionId]) -> Vec<SavedPartition> {
        let cut = self.router.cluster().cut() + 1;
        let mut saved = Vec::new();
        let mut here = Vec::new();
        let mut there = BTreeMap::<NodeId, Vec<PartitionId>>::new();
        for id in partitions {
            match self.router.cluster().route(*id) {
                Route::Here => here.push(*id),
                Route::There(node) => there.entry(node).or_default().push(*id),
                Route::NoLeader => saved.push(failed(*id, "the partition has no leader")),
            }
        }
        let others = join_all(there.into_iter().map(|(node, partitions)| self.save_there(node, partitions, cut)));
        let (own, others) = tokio::join!(self.save_here(here, cut), others);
        saved.extend(own.into_iter().chain(others.into_iter().flatten()));
        saved.sort_by_key(|saved| saved.partition);
        saved
    }

    async fn save_here(&self, partitions: Vec<PartitionId>, cut: u64) -> Vec<SavedPartition> {
        if partitions.is_empty() {
            return Vec::new();
        }
        let Some(archive) = self.archive() else {
            let reason = format!("`snapshot.to` is not set on {}", self.router.cluster().node());
            return partitions.into_iter().map(|id| failed(id, &reason)).collect();
        };
        match archive.save(partitions.clone(), cut).await {
            Ok(saved) => saved,
            Err(error) => partitions.into_iter().map(|id| failed(id, &error.to_string())).collect(),
        }
    }

    async fn save_there(&self, node: NodeId, partitions: Vec<PartitionId>, cut: u64) -> Vec<SavedPartition> {
        let save = Save { partitions: partitions.iter().map(|id| id.0).collect(), cut };
        let reason = match self.router.request(node, PeerRequest::Save(save), SAVE_TIMEOUT).await {
            Ok(PeerResponse::Saved(saved)) => return saved.partitions,
            Ok(_) => format!("{node} does not support this request"),
            Err(refusal) => format!("{node}: {refusal}"),
        };
        partitions.into_iter().map(|id| failed(id, &reason)).collect()
    }

    pub(super) async fn serve_save(&self, save: &Save) -> SavedAll {
        let ids = save.partitions.iter().copied().map(PartitionId);
        let (led, others): (Vec<_>, Vec<_>) = ids.partition(|id| self.router.cluster().route(*id) == Route::Here);
        let mut partitions: Vec<_> =
            others.into_iter().map(|id| failed(id, "its leader has changed; try again")).collect();
        partitions.extend(self.save_here(led, save.cut).await);
        SavedAll { partitions }
    }
}

fn failed(id: PartitionId, reason: &str) -> SavedPartition {
    SavedPartition { partition: id.0, failure: reason.to_owned(), ..SavedPartition::default() }
}
