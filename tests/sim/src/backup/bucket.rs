//! The contents of the object store, checked after every write and deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_model::id::PartitionId;
use abide_snapshot::{Manifest, MemoryStore, PartError, PartHash, Repository, SnapshotError, SnapshotId, StoreError};
use abide_storage::ExportedRows;
use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _};

use super::Capture;
use crate::counts::EventCounts;
use crate::violation::{Check, Invariant, Violation, check};

pub(super) const CLUSTER: &str = "sim";

#[derive(Default)]
pub(super) struct CheckedBucket {
    pub(super) memory: MemoryStore,
    pub(super) counts: EventCounts,
    /// The captured hash and rows by partition and index.
    states: BTreeMap<(PartitionId, u64), (u64, ExportedRows)>,
    /// The number of writes so far, which orders damage and manifests.
    writes: u64,
    damaged: BTreeMap<String, InjectedDamage>,
    /// The readable manifests.
    manifests: BTreeMap<SnapshotId, StoredManifest>,
    pointers: BTreeMap<PartitionId, SnapshotId>,
}

struct InjectedDamage {
    write: u64,
    changes_size: bool,
}

struct StoredManifest {
    write: u64,
    cut: u64,
    part_keys: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectRole {
    Part,
    Manifest(SnapshotId),
    Pointer(PartitionId),
    Other,
}

impl ObjectRole {
    pub(super) fn of(key: &str) -> Self {
        let mut segments = key.split('/').skip(1);
        let partition = segments.next().and_then(|folder| folder.strip_prefix('p')?.parse().ok());
        match (partition, segments.next(), segments.next()) {
            (Some(_), Some("parts"), _) => Self::Part,
            (Some(_), Some("snapshots"), Some(id)) => id.parse().map_or(Self::Other, Self::Manifest),
            (Some(partition), Some("latest"), _) => Self::Pointer(PartitionId(partition)),
            _ => Self::Other,
        }
    }
}

pub(crate) fn at_once<T>(answer: impl Future<Output = T>) -> T {
    tokio::task::unconstrained(answer).now_or_never().expect("an in-memory store answers immediately")
}

impl CheckedBucket {
    pub(super) fn new(captures: &[Capture]) -> Check<Self> {
        let mut bucket = Self::default();
        for Capture { meta, rows } in captures {
            let known = bucket.states.insert((meta.partition, meta.index), (meta.state_hash, rows.clone()));
            check(known.is_none_or(|known| known.1 == *rows), Invariant::I9Determinism, || {
                format!("{}: two replicas have different rows at index {}", meta.partition, meta.index)
            })?;
        }
        Ok(bucket)
    }

    /// Opens the repository without faults.
    pub(super) fn repository(&self) -> Check<Repository> {
        at_once(Repository::open(Arc::new(self.memory.clone()), CLUSTER))
            .map(Repository::on_calling_thread)
            .map_err(broken)
    }

    pub(super) fn written(&mut self, key: &str, sent: &Bytes, stored: Bytes) -> Check {
        self.writes += 1;
        self.damaged.remove(key);
        if stored != sent {
            self.counts.count("damaged objects");
            self.damaged.insert(
                key.to_owned(),
                InjectedDamage { write: self.writes, changes_size: stored.len() != sent.len() },
            );
        }
        match ObjectRole::of(key) {
            ObjectRole::Manifest(id) => {
                self.manifests.remove(&id);
                if let Ok((manifest, _)) = Manifest::decode(key, stored) {
                    let part_keys = manifest.parts.iter().map(|part| part_key(id.partition, part.hash)).collect();
                    self.manifests.insert(id, StoredManifest { write: self.writes, cut: manifest.meta.cut, part_keys });
                }
                Ok(())
            }
            ObjectRole::Pointer(partition) => self.check_pointer(partition),
            ObjectRole::Part | ObjectRole::Other => Ok(()),
        }
    }

    pub(super) fn deleted(&mut self, key: &str) -> Check {
        self.damaged.remove(key);
        let is_needed = match ObjectRole::of(key) {
            ObjectRole::Part => {
                self.manifests.values().flat_map(|manifest| &manifest.part_keys).any(|part| part == key)
            }
            ObjectRole::Manifest(id) => {
                self.manifests.remove(&id);
                self.pointers.get(&id.partition) == Some(&id)
            }
            ObjectRole::Pointer(_) | ObjectRole::Other => false,
        };
        check(!is_needed, Invariant::I23Bucket, || format!("`{key}` was deleted while it was referenced"))
    }

    /// Checks that the pointer moved forward to a complete snapshot of the captured state.
    fn check_pointer(&mut self, partition: PartitionId) -> Check {
        let repository = self.repository()?;
        // A damaged pointer names no snapshot.
        let Ok(Some(id)) = at_once(repository.pointed(partition)) else { return Ok(()) };
        let before = self.pointers.insert(partition, id);
        check(before.is_none_or(|before| before.index <= id.index), Invariant::I23Bucket, || {
            format!("the pointer moved back from {before:?} to {id}")
        })?;
        let faults = at_once(repository.verify(id, true)).map_err(broken)?.faults;
        for fault in &faults {
            check(self.is_undetectable(id, fault), Invariant::I23Bucket, || {
                format!("the pointer names {id}, but {fault}")
            })?;
        }
        if !faults.is_empty() {
            return Ok(());
        }
        let manifest = at_once(repository.manifest(id)).map_err(broken)?;
        let parts: Vec<_> = at_once(repository.read(&manifest).try_collect()).map_err(broken)?;
        let rows = parts.into_iter().flatten().collect();
        let is_equal = self.states.get(&(partition, id.index)) == Some(&(manifest.meta.state_hash, rows));
        check(is_equal, Invariant::I23Bucket, || format!("{id} differs from the captured state"))
    }

    /// Returns whether the uploader could not see `fault`: the damage kept the object's size or came after the
    /// manifest.
    fn is_undetectable(&self, id: SnapshotId, fault: &SnapshotError) -> bool {
        let key = match fault {
            SnapshotError::Part(PartError::Damaged { hash, .. }) => part_key(id.partition, *hash),
            SnapshotError::Store(StoreError::NotFound { key } | StoreError::Corrupt { key, .. }) => key.clone(),
            _ => return false,
        };
        let manifest_write = self.manifests.get(&id).map_or(0, |manifest| manifest.write);
        self.damaged.get(&key).is_some_and(|damage| !damage.changes_size || damage.write > manifest_write)
    }

    /// Verifies all snapshots and removes their damaged parts, so that the next upload sends them again.
    pub(super) fn remove_damaged_parts(&self) -> Check {
        for id in self.manifests.keys() {
            for fault in at_once(self.repository()?.verify(*id, true)).map_err(broken)?.faults {
                if let SnapshotError::Part(PartError::Damaged { hash, .. }) = fault {
                    let key = part_key(id.partition, hash);
                    check(self.damaged.contains_key(&key), Invariant::I23Bucket, || {
                        format!("`{key}` was uploaded damaged")
                    })?;
                    self.memory.remove(&key);
                }
            }
        }
        Ok(())
    }

    /// Returns the newest cut in which every partition has an undamaged snapshot.
    pub(super) fn newest_whole_cut(&self, partition_count: u32) -> Option<u64> {
        let cuts: BTreeSet<_> = self.manifests.values().map(|manifest| manifest.cut).filter(|cut| *cut > 0).collect();
        cuts.into_iter().rfind(|cut| (0..partition_count).all(|p| self.newest_sound(p, Some(*cut)).is_some()))
    }

    /// Returns the index of the partition's newest undamaged snapshot, optionally within one cut.
    pub(super) fn newest_sound(&self, partition: u32, cut: Option<u64>) -> Option<u64> {
        let is_sound = |key: &String| self.memory.content(key).is_some() && !self.damaged.contains_key(key);
        let snapshots =
            self.manifests.iter().filter(|(id, it)| id.partition.0 == partition && cut.is_none_or(|cut| it.cut == cut));
        snapshots.filter(|(_, manifest)| manifest.part_keys.iter().all(is_sound)).map(|(id, _)| id.index).max()
    }
}

fn part_key(partition: PartitionId, hash: PartHash) -> String {
    format!("{CLUSTER}/p{:04}/parts/{hash}", partition.0)
}

fn broken(error: SnapshotError) -> Violation {
    Invariant::I23Bucket.violation(error)
}
