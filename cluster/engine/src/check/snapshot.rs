//! Reads the newest snapshots of a cluster as tables, with a few parts in memory.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use abide_model::table::{Deployments, NodeState, Nodes};
use abide_model::view::{RawView, ReadError, View as _};
use abide_snapshot::{
    BackupKeyFile, FolderStore, Location, Manifest, ObjectStore, Repository, S3Credentials, SealedStore,
    StoreRetryPolicy,
};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tokio::runtime::Handle;

use super::{CheckError, CheckSource, ExportIndex, ExportPage, export};

/// Maximum number of decoded parts per partition in memory. Flows look up their objects in any part.
const PARTS_HELD_MAX: usize = 8;

/// The newest sound snapshot of each partition.
pub struct SnapshotSource {
    repository: Repository,
    runtime: Handle,
    manifests: Vec<Manifest>,
    index: ExportIndex,
}

impl SnapshotSource {
    /// Opens the snapshots of `cluster`, or of the only cluster at `location`. It blocks, and `runtime` needs worker
    /// threads.
    ///
    /// # Errors
    /// [`CheckError`] if the store cannot be read or a partition has no sound snapshot.
    pub fn open(location: &str, cluster: Option<&str>, runtime: &Handle) -> Result<Self, CheckError> {
        let repository = runtime.block_on(repository(location, cluster))?;
        let latest = |partition| {
            let latest = runtime.block_on(repository.latest(partition));
            latest
                .map(|latest| latest.map(|latest| latest.manifest))
                .map_err(|error| CheckError::partition(partition, error))
        };
        let partitions = repository.cluster().partitions;
        let mut manifests = Vec::new();
        for partition in (0..partitions).map(PartitionId) {
            let missing =
                || CheckError::partition(partition, "it has no snapshot; run `abide cluster snapshots create`");
            manifests.push(latest(partition)?.ok_or_else(missing)?);
        }
        let mut index = ExportIndex { partitions, ..ExportIndex::default() };
        if let Some(meta) = latest(PartitionId::META)? {
            let meta = SnapshotView::new(&repository, &meta, runtime);
            let unreadable = |error: ReadError| CheckError::partition(PartitionId::META, error.0);
            index.deployed = deployed_services(&meta).map_err(unreadable)?;
            index.nodes = Some(count_nodes(&meta).map_err(unreadable)?);
        }
        Ok(Self { repository, runtime: runtime.clone(), manifests, index })
    }

    /// Returns the time of the oldest snapshot. The check cannot see later changes.
    #[must_use]
    pub fn created_at(&self) -> Millis {
        self.manifests.iter().map(|manifest| manifest.meta.created_at).min().unwrap_or(Millis(0))
    }
}

impl CheckSource for SnapshotSource {
    fn index(&self) -> &ExportIndex {
        &self.index
    }

    fn read(&self, partition: PartitionId, visit: &mut dyn FnMut(ExportPage)) -> Result<(), CheckError> {
        let view = SnapshotView::new(&self.repository, &self.manifests[partition.0 as usize], &self.runtime);
        let mut from = Some(Bytes::new());
        while let Some(cursor) = from {
            let page = export::page(&view, &cursor).map_err(|error| CheckError::partition(partition, error.0))?;
            from = page.next();
            visit(page);
        }
        Ok(())
    }
}

async fn repository(location: &str, cluster: Option<&str>) -> Result<Repository, CheckError> {
    fn unusable(error: impl ToString) -> CheckError {
        CheckError::Source(error.to_string())
    }
    let store: Arc<dyn ObjectStore> = match location.parse::<Location>().map_err(unusable)? {
        Location::Folder(path) => Arc::new(FolderStore::for_reading(&path)),
        bucket @ (Location::S3(_) | Location::Cloud(_)) => {
            abide_snapshot::open(&bucket, credentials(), StoreRetryPolicy::default()).await.map_err(unusable)?
        }
    };
    let store = SealedStore::open(store, BackupKeyFile::from_environment()).await.map_err(unusable)?;
    if let Some(cluster) = cluster {
        return Repository::open(store, cluster).await.map_err(unusable);
    }
    let clusters = Repository::clusters(&*store).await.map_err(unusable)?;
    let ids: Vec<_> = clusters.into_iter().map(|(id, _)| id).collect();
    let place = store.describe();
    match &ids[..] {
        [only] => Repository::open(store, only).await.map_err(unusable),
        [] => Err(unusable(format!(
            "there are no snapshots in {place}; pass the value of `snapshot.to`, or an admin URL that starts with `http`"
        ))),
        _ => Err(unusable(format!("{place} has several clusters; choose one with `--cluster`: {}", ids.join(", ")))),
    }
}

/// Returns the access key in the variables that nodes read, or else the provider chain.
fn credentials() -> S3Credentials {
    let variable = |name| abide_api::input::environment(&format!("ABIDE_SNAPSHOT__{name}"));
    // A secret has no comment, because it may contain any text.
    let secret = |name| {
        let value = std::env::var(format!("ABIDE_SNAPSHOT__{name}")).ok()?;
        Some(abide_api::input::unquote(&value).to_owned()).filter(|value| !value.is_empty())
    };
    match (variable("ACCESS_KEY_ID"), secret("SECRET_ACCESS_KEY")) {
        (Some(access_key_id), Some(secret_access_key)) => {
            S3Credentials::Static { access_key_id, secret_access_key, session_token: secret("SESSION_TOKEN") }
        }
        _ => S3Credentials::Chain,
    }
}

fn count_nodes(meta: &dyn RawView) -> Result<usize, ReadError> {
    Ok(meta.all::<Nodes>()?.iter().filter(|(_, row)| row.state() != NodeState::Removed).count())
}

fn deployed_services(meta: &dyn RawView) -> Result<BTreeSet<String>, ReadError> {
    let mut names = BTreeSet::new();
    for (_, row) in meta.all::<Deployments>()? {
        // Nodes skip a deployment whose manifest they cannot parse, too.
        if let Ok(manifest) = abide_remote::Manifest::parse(&row.manifest) {
            names.extend(manifest.services().map(|(name, ..)| name.to_owned()));
        }
    }
    Ok(names)
}

type PartRows = Rc<Vec<(Bytes, Bytes)>>;

/// The tables in one snapshot. Reads block.
struct SnapshotView<'a> {
    repository: &'a Repository,
    manifest: &'a Manifest,
    runtime: &'a Handle,
    /// Decoded parts with their numbers, least recently used first.
    held: RefCell<VecDeque<(usize, PartRows)>>,
}

impl<'a> SnapshotView<'a> {
    fn new(repository: &'a Repository, manifest: &'a Manifest, runtime: &'a Handle) -> Self {
        Self { repository, manifest, runtime, held: RefCell::default() }
    }

    /// Returns the number of the part that would hold `key`.
    fn part_of(&self, key: &[u8]) -> usize {
        self.manifest.parts.partition_point(|part| part.first_key[..] <= *key).saturating_sub(1)
    }

    fn release(&self, number: usize) -> Option<PartRows> {
        let mut held = self.held.borrow_mut();
        let place = held.iter().position(|(held, _)| *held == number)?;
        held.remove(place).map(|(_, rows)| rows)
    }

    fn rows(&self, number: usize) -> Result<PartRows, ReadError> {
        let rows = match self.release(number) {
            Some(rows) => rows,
            None => self.fetch(number)?,
        };
        let mut held = self.held.borrow_mut();
        if held.len() >= PARTS_HELD_MAX {
            held.pop_front();
        }
        held.push_back((number, Rc::clone(&rows)));
        Ok(rows)
    }

    fn fetch(&self, number: usize) -> Result<PartRows, ReadError> {
        let Manifest { cluster_id, partitions, meta, parts } = self.manifest;
        let parts = parts.get(number).cloned().into_iter().collect();
        let one = Manifest { cluster_id: cluster_id.clone(), partitions: *partitions, meta: meta.clone(), parts };
        let read = self.runtime.block_on(self.repository.read(&one).try_collect::<Vec<_>>());
        Ok(Rc::new(read.map_err(|error| ReadError(error.to_string()))?.into_iter().flatten().collect()))
    }
}

impl RawView for SnapshotView<'_> {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let rows = self.rows(self.part_of(key))?;
        Ok(rows.binary_search_by(|(known, _)| known[..].cmp(key)).ok().map(|place| rows[place].1.clone()))
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let parts = self.manifest.parts.iter().enumerate().skip(self.part_of(from));
        for (number, _) in parts.take_while(|(_, part)| part.first_key[..] < *to) {
            let rows = self.rows(number)?;
            let start = rows.partition_point(|(key, _)| key[..] < *from);
            for (key, value) in &rows[start..] {
                if key[..] >= *to || visit(key, value).is_break() {
                    return Ok(());
                }
            }
            // A scan that leaves a part behind rarely returns to it. The last part serves the remaining tables.
            if number + 1 < self.manifest.parts.len() {
                self.release(number);
            }
        }
        Ok(())
    }
}
