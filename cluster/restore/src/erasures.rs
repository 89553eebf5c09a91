//! Keeps erased data from returning through a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_model::command::{Body, Command};
use abide_model::erasure::{Erasure, ErasureId, ErasureOrder, KeySelection};
use abide_model::id::{Millis, PartitionId};
use abide_model::level;
use abide_model::table::{ActiveErasures, AuditEntries, Erasures, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use abide_snapshot::{ERASURE_SPREAD_MS, ErasureBatch, Repository};

use crate::load::LoadedPartition;
use crate::offline::OfflineTables;
use crate::repository::successors;
use crate::rewrite::{put, update};
use crate::{AuditRedactor, FillOrder, RestoreError, error};

/// Bytes of memory for the erasures that a command reads to hide their keys.
const SAVED_BYTES_MAX: usize = 256 << 20;
/// Bytes of memory for the erasures that a restore repeats at once.
const PORTION_BYTES_SOFT_MAX: usize = 8 << 20;
/// Estimated bytes of memory per erasure, without its texts.
const ERASURE_OVERHEAD_BYTES: usize = 256;

/// The erasures whose data an operator wants back.
#[derive(Clone, Debug, Default)]
pub struct UndoneErasures {
    pub ids: BTreeSet<ErasureId>,
    pub all: bool,
}

/// The erasures that followed the restored moment.
#[derive(Clone, Debug, Default)]
pub struct RepeatedErasures {
    /// These have begun again. Their keys serve no request until they end.
    pub repeated: Vec<ErasureId>,
    /// The data of these has returned, because its feature level has no erasures.
    pub unsupported: Vec<ErasureId>,
}

/// The recorded erasures that a past state may lack.
#[derive(Debug, Default)]
pub struct SavedErasures {
    by_id: BTreeMap<ErasureId, KeySelection>,
    /// The erasures by their key or prefix.
    by_key: BTreeMap<String, Vec<ErasureId>>,
    prefix_lengths: BTreeSet<usize>,
    bytes: usize,
    undone: UndoneErasures,
    /// The undone erasures that no record or table has named.
    unknown: BTreeSet<ErasureId>,
}

impl SavedErasures {
    /// Reads the wanted erasures that may follow `since`, also those of the clusters that have replaced this one. It
    /// omits the foundings before `founded_at`, because the restore that followed them has dealt with their erasures.
    ///
    /// # Errors
    /// [`RestoreError::ErasureRecord`], [`RestoreError::TooManyErasures`], or any error of the store.
    pub async fn read_selected(
        repository: &Repository,
        founded_at: u64,
        since: Millis,
        undone: &UndoneErasures,
        is_wanted: impl Fn(&KeySelection) -> bool,
    ) -> Result<Self, RestoreError> {
        let mut saved = Self { undone: undone.clone(), ..Self::default() };
        if undone.all {
            return Ok(saved);
        }
        saved.unknown.clone_from(&undone.ids);
        let add = |id: ErasureId, keys: KeySelection| {
            saved.unknown.remove(&id);
            if is_wanted(&keys) {
                saved.insert(id, keys);
            }
            if saved.bytes > SAVED_BYTES_MAX { Err(RestoreError::TooManyErasures) } else { Ok(()) }
        };
        visit_records(repository, founded_at, since, add).await?;
        Ok(saved)
    }

    /// Fails with [`RestoreError::UnknownErasure`] unless the records and [`Self::add_active`] have named each undone
    /// erasure.
    pub fn check_undone(&self) -> Result<(), RestoreError> {
        self.unknown.first().map_or(Ok(()), |id| Err(RestoreError::UnknownErasure(*id)))
    }

    /// Adds the unfinished erasures of a partition. The store records an erasure only after a partition has finished it.
    ///
    /// # Errors
    /// [`ReadError`] when the tables cannot be read.
    pub fn add_active(&mut self, tables: &dyn RawView) -> Result<(), ReadError> {
        let (from, to) = ActiveErasures::whole();
        tables.scan_bytes::<ActiveErasures>(&from, &to, &mut |_, row| {
            if let Some(id) = ErasureId::from_bytes(&row.erasure.id) {
                self.insert(id, row.erasure.keys);
            }
            ControlFlow::Continue(())
        })
    }

    fn insert(&mut self, id: ErasureId, keys: KeySelection) {
        self.unknown.remove(&id);
        if self.undone.all || self.undone.ids.contains(&id) || self.by_id.contains_key(&id) {
            return;
        }
        self.bytes += ERASURE_OVERHEAD_BYTES + keys.service.len() + 2 * keys.key.len();
        self.prefix_lengths.extend(keys.is_prefix.then_some(keys.key.len()));
        self.by_key.entry(keys.key.clone()).or_default().push(id);
        self.by_id.insert(id, keys);
    }

    /// Returns the erasures of a key in `service`, or else in any service.
    fn of_key(&self, service: Option<&str>, key: &str) -> impl Iterator<Item = &ErasureId> {
        let prefixes = self.prefix_lengths.range(..key.len()).filter_map(move |length| key.get(..*length));
        let ids = prefixes.chain([key]).filter_map(move |prefix| self.by_key.get(prefix)).flatten();
        ids.filter(move |id| {
            let keys = &self.by_id[*id];
            keys.contains(service.unwrap_or(&keys.service), key)
        })
    }

    /// Returns an erasure of the key that the tables of its partition had not finished at `time`. Their data of that
    /// key must not be shown.
    pub fn covering(
        &self,
        service: &str,
        key: &str,
        tables: &dyn RawView,
        time: Millis,
    ) -> Result<Option<ErasureId>, ReadError> {
        for id in self.of_key(Some(service), key) {
            let is_unfinished = match tables.get::<Erasures>(id)? {
                Some(row) => row.finished_at == 0,
                None => may_follow(*id, time),
            };
            if is_unfinished {
                return Ok(Some(*id));
            }
        }
        Ok(None)
    }
}

/// The tables decide for a recent erasure, so clocks do not matter. They have forgotten an old one.
fn may_follow(id: ErasureId, time: Millis) -> bool {
    id.started_at().plus(ERASURE_SPREAD_MS) > time
}

/// Passes each record to `visit`. Nodes record an erasure independently, so most arrive several times.
async fn visit_records(
    repository: &Repository,
    founded_at: u64,
    since: Millis,
    mut visit: impl FnMut(ErasureId, KeySelection) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    let mut visit_batch = |batch: ErasureBatch| -> Result<(), RestoreError> {
        for erasure in batch.erasures {
            if let Some(id) = ErasureId::from_bytes(&erasure.id).filter(|_| batch.founded_at >= founded_at) {
                visit(id, erasure.keys)?;
            }
        }
        Ok(())
    };
    for cluster in successors(repository).await?.iter().chain([repository]) {
        cluster.visit_erasures(since, &mut visit_batch).await.map_err(|error| match error {
            RestoreError::Snapshot(error) if error.is_about_snapshot() => RestoreError::ErasureRecord(error),
            error => error,
        })?;
    }
    Ok(())
}

/// Fails unless the store has a record of each undone erasure.
pub(crate) async fn check_undone(repository: &Repository, undone: &UndoneErasures) -> Result<(), RestoreError> {
    let Some(oldest) = undone.ids.first() else { return Ok(()) };
    SavedErasures::read_selected(repository, 0, oldest.started_at(), undone, |_| false).await?.check_undone()
}

/// Begins the erasures that followed the snapshots or the replay. The first node finishes them.
pub(crate) async fn repeat(
    repository: &Repository,
    order: &FillOrder,
    loaded: &[LoadedPartition],
    tables: &OfflineTables<'_>,
) -> Result<RepeatedErasures, RestoreError> {
    let undone = &order.replay.undone_erasures;
    if undone.all {
        return Ok(RepeatedErasures::default());
    }
    let metas = || loaded.iter().map(|one| &one.manifest.meta);
    let founded_at = metas().map(|meta| meta.founded_at).filter(|time| *time > 0).min().unwrap_or_default();
    let since = metas().map(|meta| meta.created_at).min().unwrap_or_default();
    let is_supported = tables.level >= level::ERASURE.into();
    let mut ids = BTreeSet::new();
    let mut portion = SavedErasures::default();
    let add = |id: ErasureId, keys: KeySelection| -> Result<(), RestoreError> {
        let is_later = may_follow(id, tables.log_time) && !undone.ids.contains(&id);
        if is_later && partition_without(id, tables)?.is_some() && ids.insert(id) && is_supported {
            portion.insert(id, keys);
        }
        if portion.bytes >= PORTION_BYTES_SOFT_MAX {
            begin(std::mem::take(&mut portion), order.replay.redactor, tables)?;
        }
        Ok(())
    };
    visit_records(repository, founded_at, since, add).await?;
    begin(portion, order.replay.redactor, tables)?;
    let ids = Vec::from_iter(ids);
    Ok(match is_supported {
        true => RepeatedErasures { repeated: ids, ..RepeatedErasures::default() },
        false => RepeatedErasures { unsupported: ids, ..RepeatedErasures::default() },
    })
}

/// Returns a partition that has not begun the erasure. The others would ignore its order.
fn partition_without(id: ErasureId, tables: &OfflineTables<'_>) -> Result<Option<PartitionId>, RestoreError> {
    for partition in tables.partitions() {
        if tables.view(partition).get::<Erasures>(&id).map_err(error::rows(partition))?.is_none() {
            return Ok(Some(partition));
        }
    }
    Ok(None)
}

/// Begins `erasures` in all partitions, and removes their keys from the audit log.
fn begin(
    erasures: SavedErasures,
    redactor: Option<AuditRedactor>,
    tables: &OfflineTables<'_>,
) -> Result<(), RestoreError> {
    if erasures.by_id.is_empty() {
        return Ok(());
    }
    if let Some(redact) = redactor {
        let is_erased = |service: Option<&str>, key: &str| erasures.of_key(service, key).next().is_some();
        update::<AuditEntries>(tables.store, PartitionId::META, |_, place, entry| {
            Ok(Vec::from_iter(redact(&entry, &is_erased).map(|redacted| put::<AuditEntries>(&place, &redacted))))
        })?;
    }
    // Messages in flight would otherwise arrive after the erasures, and create the keys again.
    tables.deliver_all()?;
    let mut orders: BTreeMap<PartitionId, Vec<Command>> = BTreeMap::new();
    for (id, keys) in erasures.by_id {
        let Some(partition) = partition_without(id, tables)? else { continue };
        let start = Some(Erasure { id: id.to_bytes(), keys, ..Erasure::default() });
        let order = Box::new(ErasureOrder { start, ..ErasureOrder::default() });
        orders.entry(partition).or_default().push(Command::new(Body::Erasure(order)));
    }
    for (partition, orders) in orders {
        tables.apply(partition, orders)?;
    }
    tables.deliver_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_finds_its_own_erasures_and_those_of_its_prefixes() {
        let mut saved = SavedErasures::default();
        let prefixes = ["", "a", "b", "aé", "aéx", "aéxy", "ab"].map(|prefix| KeySelection::prefix("A", prefix));
        let others = [KeySelection::key("A", "a"), KeySelection::key("A", "aéx"), KeySelection::prefix("B", "a")];
        for (id, keys) in (0..).zip(prefixes.into_iter().chain(others)) {
            saved.insert(ErasureId(id), keys);
        }
        let found = |service| Vec::from_iter(saved.of_key(service, "aéx").map(|id| id.0));
        assert_eq!(found(Some("A")), [0, 1, 3, 4, 8]);
        assert_eq!(found(None), [0, 1, 9, 3, 4, 8]);
    }
}
