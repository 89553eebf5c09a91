//! Keeps erased data from returning through a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_model::command::{Body, Command};
use abide_model::erasure::{Erasure, ErasureId, ErasureOrder, KeySelection};
use abide_model::id::{Millis, PartitionId};
use abide_model::level;
use abide_model::table::{ActiveErasures, Erasures, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use abide_snapshot::{ERASURE_SPREAD_MS, Repository};

use crate::load::LoadedPartition;
use crate::offline::OfflineTables;
use crate::repository::successors;
use crate::{FillOrder, RestoreError, error};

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
    /// The erasures of single keys, by key.
    by_key: BTreeMap<String, Vec<ErasureId>>,
    prefixes: Vec<ErasureId>,
    undone: UndoneErasures,
}

impl SavedErasures {
    /// Reads the erasures that may follow `since`, also those of the clusters that have replaced this one. It omits the
    /// foundings before `founded_at`, because the restore that followed them has dealt with their erasures.
    ///
    /// # Errors
    /// [`RestoreError::ErasureRecord`], [`RestoreError::UnknownErasure`], or any error of the store.
    pub async fn read(
        repository: &Repository,
        founded_at: u64,
        since: Millis,
        undone: &UndoneErasures,
    ) -> Result<Self, RestoreError> {
        let mut saved = Self { undone: undone.clone(), ..Self::default() };
        if undone.all {
            return Ok(saved);
        }
        for cluster in successors(repository).await?.iter().chain([repository]) {
            let batches = cluster.erasures(since).await.map_err(|error| match error.is_about_snapshot() {
                true => RestoreError::ErasureRecord(error),
                false => error.into(),
            })?;
            let erasures =
                batches.into_iter().filter(|batch| batch.founded_at >= founded_at).flat_map(|it| it.erasures);
            saved
                .by_id
                .extend(erasures.filter_map(|erasure| Some((ErasureId::from_bytes(&erasure.id)?, erasure.keys))));
        }
        for id in &undone.ids {
            saved.by_id.remove(id).ok_or(RestoreError::UnknownErasure(*id))?;
        }
        for (id, keys) in std::mem::take(&mut saved.by_id) {
            saved.insert(id, keys);
        }
        Ok(saved)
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
        if self.undone.all || self.undone.ids.contains(&id) || self.by_id.contains_key(&id) {
            return;
        }
        let index = if keys.is_prefix { &mut self.prefixes } else { self.by_key.entry(keys.key.clone()).or_default() };
        index.push(id);
        self.by_id.insert(id, keys);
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
        for id in self.by_key.get(key).into_iter().flatten().chain(&self.prefixes) {
            if !self.by_id[id].contains(service, key) {
                continue;
            }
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

/// Begins the erasures that followed the snapshots or the replay. The first node finishes them.
pub(crate) async fn repeat(
    repository: &Repository,
    order: &FillOrder,
    loaded: &[LoadedPartition],
    tables: &OfflineTables<'_>,
) -> Result<RepeatedErasures, RestoreError> {
    let metas = || loaded.iter().map(|one| &one.manifest.meta);
    let founded_at = metas().map(|meta| meta.founded_at).min().unwrap_or_default();
    let since = metas().map(|meta| meta.created_at).min().unwrap_or_default();
    let saved = SavedErasures::read(repository, founded_at, since, &order.replay.undone_erasures).await?;
    let mut later: BTreeMap<PartitionId, Vec<Command>> = BTreeMap::new();
    let mut ids = Vec::new();
    for (id, keys) in saved.by_id.into_iter().filter(|(id, _)| may_follow(*id, tables.log_time)) {
        // A partition that has begun an erasure ignores the order, so it goes to one that has not.
        for partition in tables.partitions() {
            if tables.view(partition).get::<Erasures>(&id).map_err(error::rows(partition))?.is_none() {
                let start = Some(Erasure { id: id.to_bytes(), keys, ..Erasure::default() });
                let order = Box::new(ErasureOrder { start, ..ErasureOrder::default() });
                later.entry(partition).or_default().push(Command::new(Body::Erasure(order)));
                ids.push(id);
                break;
            }
        }
    }
    if ids.is_empty() || tables.level < level::ERASURE.into() {
        return Ok(RepeatedErasures { unsupported: ids, ..RepeatedErasures::default() });
    }
    // Messages in flight would otherwise arrive after the erasures, and create the keys again.
    tables.deliver_all()?;
    for (partition, orders) in later {
        tables.apply(partition, orders)?;
    }
    tables.deliver_all()?;
    Ok(RepeatedErasures { repeated: ids, ..RepeatedErasures::default() })
}
