//! Keeps erased data from returning through a backup.
//!
//! A restore repeats the erasures that followed its moment.

mod traces;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_model::command::{Body, Command};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, ErasureRow, KeySelection, UnauditedRow};
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{ActiveErasures, AuditEntries, Erasures, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use abide_snapshot::{ERASURE_SPREAD_MS, ErasureBatch, Repository};

use crate::load::LoadedPartition;
use crate::offline::OfflineTables;
use crate::repository::{Relatives, restored_at};
use crate::rewrite::{put, update};
use crate::subscriptions::KafkaExposure;
use crate::{ErasureDecision, FillOptions, RestoreError, error, subscriptions};
use traces::TraceSearch;

/// Bytes of memory for the erasures that a command reads to hide their keys.
const SAVED_BYTES_MAX: usize = 256 << 20;
/// Bytes of memory for the erasures that a restore repeats at once.
const CHUNK_BYTES_SOFT_MAX: usize = 8 << 20;
/// Most ids in each set of erasures whose keys a restore lacks or does not need. They take about 100 MiB.
const KEYLESS_MAX: usize = 4 << 20;
/// Most ids that the refusal of a restore names.
const NAMED_IDS_MAX: usize = 100;
/// Most ids that the refusal of a restore names for each related cluster.
const UNDECIDED_IDS_MAX: usize = 5;
/// Estimated bytes of memory per erasure, without its texts.
const ERASURE_OVERHEAD_BYTES: usize = 256;

/// See [`ErasureBatch::stored_names`].
type StoredNames = BTreeMap<String, String>;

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
    /// The data of these has returned, because the release that saved the snapshots kept no records of erasures.
    pub unsupported: Vec<ErasureId>,
    /// The error of the first object that could not be searched for erasures.
    pub damage: Option<String>,
    /// The subscriptions that wait for an operator, because the records that they read again may recreate erased keys.
    pub paused_subscriptions: BTreeSet<String>,
    /// The keys of `repeated`, which that operator must erase again. Empty in a cluster without Kafka.
    pub keys: Vec<KeySelection>,
}

/// The clusters whose erasures count for a past state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErasureScope {
    /// For a cluster that still serves, and so has the data of its relatives' erasures anyway.
    Own,
    /// With all clusters that stem from the same original, because any of them may have replaced this one.
    WithRelatives,
}

/// The recorded erasures that a past state may lack.
#[derive(Debug, Default)]
pub struct SavedErasures {
    by_id: BTreeMap<ErasureId, KeySelection>,
    /// The erasures by their key or prefix.
    by_key: BTreeMap<String, Vec<ErasureId>>,
    prefix_lengths: BTreeSet<usize>,
    /// The erasures that only the tables have named. Those keep a digest instead of the key.
    unrecorded: BTreeMap<ErasureId, UnauditedRow>,
    since: Millis,
    bytes: usize,
    undone: UndoneErasures,
    /// The undone erasures that no record or table has named.
    unknown: BTreeSet<ErasureId>,
}

impl SavedErasures {
    /// Reads the wanted erasures that may follow `since`. It omits the foundings before `founded_at`, because the
    /// restore that followed them has dealt with their erasures.
    ///
    /// # Errors
    /// [`RestoreError::ErasureRecord`], [`RestoreError::TooManyErasures`], or any error of the store.
    pub async fn read_selected(
        repository: &Repository,
        scope: ErasureScope,
        founded_at: u64,
        since: Millis,
        undone: &UndoneErasures,
        is_wanted: impl Fn(&KeySelection) -> bool,
    ) -> Result<Self, RestoreError> {
        let mut saved = Self { undone: undone.clone(), since, ..Self::default() };
        if undone.all {
            return Ok(saved);
        }
        saved.unknown.clone_from(&undone.ids);
        let relatives = match scope {
            ErasureScope::Own => Vec::new(),
            ErasureScope::WithRelatives => Relatives::of(repository).await?.clusters,
        };
        let restored_at = restored_at(repository, founded_at).await?;
        let others = relatives.into_iter().map(|cluster| ErasureSource::other(cluster, restored_at));
        let own = ErasureSource { cluster: repository.clone(), founded_at, since, moment: since, earliest: Millis(0) };
        for source in others.chain([own]) {
            let add = |id: ErasureId, keys: KeySelection, _: &StoredNames| {
                saved.unknown.remove(&id);
                if id.started_at() >= source.earliest && is_wanted(&keys) {
                    saved.insert(id, keys);
                }
                if saved.bytes > SAVED_BYTES_MAX { Err(RestoreError::TooManyErasures) } else { Ok(()) }
            };
            visit_records(&source.cluster, source.founded_at, since, add).await?;
        }
        Ok(saved)
    }

    /// Fails with [`RestoreError::UnknownErasure`] unless the records and [`Self::add_active`] have named each undone
    /// erasure.
    pub fn check_undone(&self) -> Result<(), RestoreError> {
        self.unknown.first().map_or(Ok(()), |id| Err(RestoreError::UnknownErasure(*id)))
    }

    /// Adds the unfinished erasures of a partition. A copy of a store may lack their records.
    ///
    /// # Errors
    /// [`ReadError`] when the tables cannot be read.
    pub fn add_active(&mut self, tables: &dyn RawView) -> Result<(), ReadError> {
        for (_, row) in tables.all::<ActiveErasures>()? {
            if let Some(id) = ErasureId::from_bytes(&row.erasure.id) {
                self.insert(id, row.erasure.keys);
            }
        }
        Ok(())
    }

    /// Adds the wanted erasures that a partition has finished, but whose records are missing. A copy of a store may
    /// receive a segment before those. Call it after [`Self::add_active`].
    ///
    /// # Errors
    /// [`RestoreError::TooManyErasures`], or the tables cannot be read.
    pub fn add_unrecorded(
        &mut self,
        partition: PartitionId,
        tables: &dyn RawView,
        is_wanted: impl Fn(ErasureId, &UnauditedRow) -> bool,
    ) -> Result<(), RestoreError> {
        let first = ErasureId::new(Millis(self.since.0.saturating_sub(ERASURE_SPREAD_MS)), 0);
        let mut visit = |id: ErasureId, row: ErasureRow| {
            if let Some(facts) = row.facts.filter(|facts| self.admit(id) && is_wanted(id, facts)) {
                self.bytes += ERASURE_OVERHEAD_BYTES + facts.service.len() + facts.handler.len();
                self.unrecorded.insert(id, facts);
            }
            if self.bytes > SAVED_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let scanned = tables.scan_bytes::<Erasures>(&Erasures::encode_key(&first), &Erasures::whole().1, &mut visit);
        scanned.map_err(error::rows(partition))?;
        if self.bytes > SAVED_BYTES_MAX { Err(RestoreError::TooManyErasures) } else { Ok(()) }
    }

    /// Notes that an erasure exists. Returns whether it still has to be added.
    fn admit(&mut self, id: ErasureId) -> bool {
        self.unknown.remove(&id);
        !(self.undone.all || self.undone.ids.contains(&id) || self.by_id.contains_key(&id))
    }

    fn insert(&mut self, id: ErasureId, keys: KeySelection) {
        if !self.admit(id) {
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
        let unrecorded = self.unrecorded.iter().filter(|(id, facts)| facts.covers(**id, service, key));
        for id in self.of_key(Some(service), key).chain(unrecorded.map(|(id, _)| id)) {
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
    cluster: &Repository,
    founded_at: u64,
    since: Millis,
    mut visit: impl FnMut(ErasureId, KeySelection, &StoredNames) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    let visit_batch = |batch: ErasureBatch| -> Result<(), RestoreError> {
        for erasure in batch.erasures {
            if let Some(id) = ErasureId::from_bytes(&erasure.id).filter(|_| batch.founded_at >= founded_at) {
                visit(id, erasure.keys, &batch.stored_names)?;
            }
        }
        Ok(())
    };
    cluster.visit_erasures(since, visit_batch).await.map_err(|error| match error {
        RestoreError::Snapshot(error) if error.is_about_snapshot() => RestoreError::ErasureRecord(error),
        error => error,
    })
}

/// Fails unless the store names each undone erasure.
pub(crate) async fn check_undone(repository: &Repository, undone: &UndoneErasures) -> Result<(), RestoreError> {
    let Some(oldest) = undone.ids.first() else { return Ok(()) };
    let since = Millis(oldest.started_at().0.saturating_sub(ERASURE_SPREAD_MS));
    let scope = ErasureScope::WithRelatives;
    let mut saved = SavedErasures::read_selected(repository, scope, 0, oldest.started_at(), undone, |_| false).await?;
    if !saved.unknown.is_empty() {
        let visit = |id, _| {
            saved.unknown.remove(&id);
            Ok(())
        };
        let mut search = TraceSearch { founded_at: 0, since, visit, damage: None };
        for cluster in Relatives::of(repository).await?.clusters.iter().chain([repository]) {
            search.find_all(cluster).await?;
        }
    }
    saved.check_undone()
}

/// A cluster whose erasures count for a past state.
struct ErasureSource {
    cluster: Repository,
    /// Earlier foundings do not count.
    founded_at: u64,
    /// The time from which its records count.
    since: Millis,
    /// The time from which its cuts and its log are searched at first.
    moment: Millis,
    /// The earliest start of an erasure that counts.
    earliest: Millis,
}

impl ErasureSource {
    /// The restored cluster never had the erasures of another, so their age does not matter. The restore that founded
    /// it has dealt with those before `since`.
    fn other(cluster: Repository, since: Millis) -> Self {
        Self { cluster, founded_at: 0, since, moment: since, earliest: since }
    }

    fn search<V>(&self, since: Millis, visit: V) -> TraceSearch<V> {
        TraceSearch { founded_at: self.founded_at, since, visit, damage: None }
    }
}

/// The erasures that a restore has found so far.
struct Repetition<'a> {
    options: &'a FillOptions,
    tables: &'a OfflineTables<'a>,
    ids: BTreeSet<ErasureId>,
    /// Those of `ids` that have yet to begin.
    chunk: SavedErasures,
    /// The erasures that the tables lack, and whose keys are unknown.
    keyless: BTreeSet<ErasureId>,
    /// Erasures that all partitions have. Each snapshot names them again, and a check reads every partition.
    begun: BTreeSet<ErasureId>,
    stored_names: StoredNames,
    kafka: KafkaExposure,
    /// See [`RepeatedErasures::keys`].
    keys: Vec<KeySelection>,
    key_bytes: usize,
    damage: Option<String>,
}

impl Repetition<'_> {
    /// Returns whether the erasure counts, and has neither reached the tables nor been added.
    fn is_missing(&mut self, source: &ErasureSource, id: ErasureId) -> Result<bool, RestoreError> {
        let counts = id.started_at() >= source.earliest && !self.options.replay.undone_erasures.ids.contains(&id);
        if !counts || self.ids.contains(&id) || self.begun.contains(&id) {
            return Ok(false);
        }
        let is_begun = partition_without(id, self.tables)?.is_none();
        self.begun.extend((is_begun && self.begun.len() < KEYLESS_MAX).then_some(id));
        Ok(!is_begun)
    }

    /// Adds the erasures that the records, the snapshots or the logs of `sources` name.
    async fn add_all(&mut self, sources: &[ErasureSource]) -> Result<(), RestoreError> {
        for source in sources {
            let add = |id, keys, names: &StoredNames| {
                self.stored_names.extend(names.clone());
                self.add(source, id, Some(keys))
            };
            visit_records(&source.cluster, source.founded_at, source.since, add).await?;
        }
        for source in sources {
            let mut search = source.search(source.moment, |id, keys| self.add(source, id, keys));
            search.find_all(&source.cluster).await?;
            let damage = search.damage;
            self.damage = self.damage.take().or(damage);
        }
        self.settle_keyless()?;
        for source in sources {
            // Only a store that lacks records pays for the download of the whole log.
            if !self.keyless.is_empty() {
                let mut search = source.search(source.since, |id, keys| self.add(source, id, keys));
                search.read_logs(&source.cluster, &BTreeMap::new()).await?;
                let damage = search.damage;
                self.damage = self.damage.take().or(damage);
            }
        }
        self.settle_keyless()
    }

    /// Fails if one of `relatives` has an erasure that the restore would lack, or cannot be searched for one.
    async fn refuse_undecided(&mut self, relatives: &[ErasureSource]) -> Result<(), RestoreError> {
        let mut undecided = Vec::new();
        for source in relatives {
            let found = match self.first_missing(source).await {
                Ok(ids) => Vec::from_iter(ids.iter().map(ToString::to_string)).join(", "),
                Err(RestoreError::ErasureRecord(error) | RestoreError::Snapshot(error)) if !error.is_retryable() => {
                    format!("unknown ones, because {error}")
                }
                Err(error) => return Err(error),
            };
            undecided.extend((!found.is_empty()).then(|| format!("{} ({found})", source.cluster.cluster().cluster_id)));
        }
        if undecided.is_empty() {
            Ok(())
        } else {
            Err(RestoreError::UndecidedErasures { clusters: undecided.join(", ") })
        }
    }

    async fn first_missing(&mut self, source: &ErasureSource) -> Result<BTreeSet<ErasureId>, RestoreError> {
        let mut ids = BTreeSet::new();
        let mut note = |id: ErasureId| -> Result<(), RestoreError> {
            let is_wanted = ids.len() < UNDECIDED_IDS_MAX && self.is_missing(source, id)?;
            ids.extend(is_wanted.then_some(id));
            Ok(())
        };
        visit_records(&source.cluster, source.founded_at, source.since, |id, _, _| note(id)).await?;
        let mut search = source.search(source.moment, |id, _: Option<KeySelection>| note(id));
        search.find_all(&source.cluster).await?;
        let damage = search.damage;
        self.damage = self.damage.take().or(damage);
        Ok(ids)
    }

    fn add(&mut self, source: &ErasureSource, id: ErasureId, keys: Option<KeySelection>) -> Result<(), RestoreError> {
        if !self.is_missing(source, id)? {
            return Ok(());
        }
        let Some(keys) = keys else {
            self.keyless.insert(id);
            return if self.keyless.len() > KEYLESS_MAX { Err(RestoreError::TooManyErasures) } else { Ok(()) };
        };
        self.ids.insert(id);
        self.keyless.remove(&id);
        self.chunk.insert(id, keys);
        if self.chunk.bytes >= CHUNK_BYTES_SOFT_MAX { self.begin_chunk() } else { Ok(()) }
    }

    /// Removes the keys of the chunk from the audit log and the subscriptions, and begins its erasures.
    fn begin_chunk(&mut self) -> Result<(), RestoreError> {
        let chunk = std::mem::take(&mut self.chunk);
        if chunk.by_id.is_empty() {
            return Ok(());
        }
        if let Some(redact) = self.options.replay.redactor {
            let is_erased = |service: Option<&str>, key: &str| {
                let stored = service.map(|name| self.stored_names.get(name).map_or(name, String::as_str));
                chunk.of_key(stored, key).next().is_some()
            };
            update::<AuditEntries>(self.tables.store, PartitionId::META, |_, place, entry| {
                Ok(Vec::from_iter(redact(&entry, &is_erased).map(|redacted| put::<AuditEntries>(&place, &redacted))))
            })?;
        }
        subscriptions::exclude_erased(self.tables.store, &chunk.by_id, &mut self.kafka)?;
        if self.kafka.has_clusters {
            self.keys.extend(chunk.by_id.values().cloned());
            self.key_bytes += chunk.bytes;
        }
        if self.key_bytes > SAVED_BYTES_MAX {
            return Err(RestoreError::TooManyErasures);
        }
        begin(chunk, self.tables)
    }

    /// Forgets the keyless erasures that need no repetition, because their messages were in flight.
    fn settle_keyless(&mut self) -> Result<(), RestoreError> {
        if self.keyless.is_empty() {
            return Ok(());
        }
        self.tables.deliver_all()?;
        let mut lacking = BTreeSet::new();
        for partition in self.tables.partitions().filter(|partition| !self.options.without.contains(partition)) {
            let view = self.tables.view(partition);
            for id in &self.keyless {
                lacking.extend(view.get::<Erasures>(id).map_err(error::rows(partition))?.is_none().then_some(*id));
            }
        }
        self.keyless = lacking;
        Ok(())
    }
}

/// Begins the erasures that followed the snapshots or the replay. The first node finishes them.
///
/// An erasure counts if a record, a snapshot or the log names it. The restore fails if none of them has its keys.
/// Earlier releases saved no records, so the restore of their newest state only reports such erasures.
/// It also fails if a related cluster has erasures on which the operator has not decided.
pub(crate) async fn repeat(
    repository: &Repository,
    options: &FillOptions,
    loaded: &[LoadedPartition],
    replayed_until: Option<Millis>,
    tables: &OfflineTables<'_>,
) -> Result<RepeatedErasures, RestoreError> {
    if options.replay.undone_erasures.all {
        return Ok(RepeatedErasures::default());
    }
    let metas = || loaded.iter().map(|one| &one.manifest.meta);
    let founded_at = metas().map(|meta| meta.founded_at).filter(|time| *time > 0).min().unwrap_or_default();
    // The copy of a folder may have been made long after its last change.
    let times = metas().map(|meta| if meta.cut > 0 { meta.created_at } else { meta.created_at.min(meta.log_time) });
    let since = times.min().unwrap_or_default();
    let moment = replayed_until.unwrap_or(since);
    // The tables decide for a recent erasure, as in `may_follow`.
    let earliest = Millis(tables.log_time.plus(1).0.saturating_sub(ERASURE_SPREAD_MS));
    let mut sources = vec![ErasureSource { cluster: repository.clone(), founded_at, since, moment, earliest }];
    let restored_at = restored_at(repository, founded_at).await?;
    let decisions = &options.replay.other_clusters;
    for (id, decision) in decisions {
        if *decision == ErasureDecision::Repeat && *id != repository.cluster().cluster_id {
            sources
                .push(ErasureSource::other(Repository::open(Arc::clone(repository.store()), id).await?, restored_at));
        }
    }
    let Relatives { clusters, damage } = Relatives::of(repository).await?;
    let undecided = clusters.into_iter().filter(|other| !decisions.contains_key(&other.cluster().cluster_id));
    let undecided = Vec::from_iter(undecided.map(|other| ErasureSource::other(other, restored_at)));
    let mut found = Repetition {
        options,
        tables,
        ids: BTreeSet::new(),
        chunk: SavedErasures::default(),
        keyless: BTreeSet::new(),
        begun: BTreeSet::new(),
        stored_names: StoredNames::new(),
        kafka: KafkaExposure::default(),
        keys: Vec::new(),
        key_bytes: 0,
        damage,
    };
    found.add_all(&sources).await?;
    let recovers_earlier_release = founded_at == 0 && options.as_of.is_none();
    if !found.keyless.is_empty() && !recovers_earlier_release {
        let named = Vec::from_iter(found.keyless.iter().take(NAMED_IDS_MAX).map(ToString::to_string));
        return Err(RestoreError::UnrecordedErasure { named: named.join(","), count: found.keyless.len() });
    }
    found.refuse_undecided(&undecided).await?;
    found.begin_chunk()?;
    Ok(RepeatedErasures {
        unsupported: Vec::from_iter(found.keyless),
        damage: found.damage,
        repeated: Vec::from_iter(found.ids),
        paused_subscriptions: found.kafka.paused,
        keys: found.keys,
    })
}

/// Returns a partition that has not begun the erasure. The others would ignore its command.
fn partition_without(id: ErasureId, tables: &OfflineTables<'_>) -> Result<Option<PartitionId>, RestoreError> {
    for partition in tables.partitions() {
        if tables.view(partition).get::<Erasures>(&id).map_err(error::rows(partition))?.is_none() {
            return Ok(Some(partition));
        }
    }
    Ok(None)
}

/// Begins `erasures` in all partitions.
fn begin(erasures: SavedErasures, tables: &OfflineTables<'_>) -> Result<(), RestoreError> {
    // Messages in flight would otherwise arrive after the erasures, and create the keys again.
    tables.deliver_all()?;
    let mut commands: BTreeMap<PartitionId, Vec<Command>> = BTreeMap::new();
    for (id, keys) in erasures.by_id {
        let Some(partition) = partition_without(id, tables)? else { continue };
        let start = Some(Erasure { id: id.to_bytes(), keys, ..Erasure::default() });
        let erasure = Box::new(ErasureCommand { start, ..ErasureCommand::default() });
        commands.entry(partition).or_default().push(Command::new(Body::Erasure(erasure)));
    }
    for (partition, commands) in commands {
        tables.apply(partition, commands)?;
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
