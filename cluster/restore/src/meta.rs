//! Restores the tables of the meta group that outlive a cluster.

use std::sync::Arc;

use abide_model::access::without_session_key;
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{
    AccessPolicy, AccessTokens, Applied, AppliedRow, AuditBounds, AuditEntries, Cluster, Deployments, Holds, Nodes,
    Placements, ScopeRules, Settings, Subscriptions, Table, TypeHistories,
};
use abide_model::view::ReadError;
use abide_snapshot::Repository;
use abide_storage::{LogPosition, LogWrite, StateStore, load_rows};
use bytes::Bytes;
use futures_util::TryStreamExt as _;

use crate::candidates::Candidates;
use crate::load::blocking;
use crate::moment::Moment;
use crate::replay::LogHole;
use crate::{AccessRestriction, FillOptions, PassedOver, RestoreError, access, applied, error};

/// The restored rows count as the first entry of the meta log.
pub(crate) const START: LogPosition = LogPosition { index: 1, term: 1 };

#[derive(Clone, Copy, PartialEq, Eq)]
enum TableDecision {
    Restore,
    Drop,
}

/// The decision for each table of the meta group, by its tag. A test fails for a table that is missing here.
const TABLES: &[(u8, TableDecision)] = &[
    // The founding command of the new cluster writes these three.
    (Cluster::TAG, TableDecision::Drop),
    (Nodes::TAG, TableDecision::Drop),
    (Placements::TAG, TableDecision::Drop),
    (Settings::TAG, TableDecision::Restore),
    (Deployments::TAG, TableDecision::Restore),
    // Without the policy, a restore would open a protected cluster.
    (AccessPolicy::TAG, TableDecision::Restore),
    (AccessTokens::TAG, TableDecision::Restore),
    (AuditEntries::TAG, TableDecision::Restore),
    (AuditBounds::TAG, TableDecision::Restore),
    // The partitions still have the work that was held.
    (Holds::TAG, TableDecision::Restore),
    // The partitions have the offsets.
    (Subscriptions::TAG, TableDecision::Restore),
    (ScopeRules::TAG, TableDecision::Restore),
    // The restored objects have these forms.
    (TypeHistories::TAG, TableDecision::Restore),
];

/// A deployment in the snapshot of the meta group. Its headers are omitted, because they may be secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedDeployment {
    pub id: String,
    pub uri: String,
    /// The JSON manifest, which names the services.
    pub manifest: Bytes,
    /// `false` after [`FillOptions::without_deployments`].
    pub is_restored: bool,
}

/// The result of restoring the meta group.
pub(crate) struct RestoredMeta {
    /// The time of the snapshot; `None` if there was no sound one.
    pub(crate) created_at: Option<Millis>,
    pub(crate) settings: usize,
    pub(crate) deployments: Vec<SavedDeployment>,
    pub(crate) tokens: Vec<String>,
    pub(crate) restrictions: Vec<AccessRestriction>,
    pub(crate) damage: Option<String>,
    /// Beginning of the meta group's log, if it does not begin empty.
    pub(crate) log: Option<LogWrite>,
    pub(crate) passed: Vec<PassedOver>,
}

/// Restores the `replayed` meta group, or else its newest sound snapshot, if any. With `keeps_id`, the log starts above all saved
/// indexes, because the store refuses older snapshots.
pub(crate) async fn carry_over(
    repository: &Repository,
    options: &FillOptions,
    replayed: Option<SavedMeta>,
    keeps_id: bool,
    store: &Arc<dyn StateStore>,
) -> Result<RestoredMeta, RestoreError> {
    let start = if keeps_id { start_after_snapshots(repository).await? } else { START };
    let mut past = match (replayed, options.as_of) {
        (Some(replayed), _) => replayed,
        (None, Some(as_of)) => first_sound(repository, Some(repository.cuts().await?.meta_time(as_of))).await?,
        (None, None) => first_sound(repository, None).await?,
    };
    let newest = newest(repository, options).await?;
    let damage = past.hole.as_ref().map(ToString::to_string).or_else(|| newest.damage());
    if past.created_at.is_none() {
        past = SavedMeta { passed: past.passed, ..newest.clone() };
    }
    let later = access::restrict(repository, options, &mut past, &newest).await?;
    let restrictions = later.restrictions;
    let damage = damage.or(later.damage);
    let SavedMeta { mut rows, created_at, passed, .. } = past;
    let tokens = token_names(&rows).map_err(error::rows(PartitionId::META))?;
    // Earlier builds saved the key. The new cluster draws its own, so neither accepts the sessions of the other.
    for (key, value) in &mut rows {
        *value = without_session_key(key, value.clone()).map_err(error::rows(PartitionId::META))?;
    }
    let settings = rows.iter().filter(|(key, _)| is_in::<Settings>(key)).count();
    let deployments = deployments(&rows, options).map_err(error::rows(PartitionId::META))?;
    if options.without_deployments {
        rows.retain(|(key, _)| !is_in::<Deployments>(key));
    }
    let mut carried =
        RestoredMeta { created_at, settings, deployments, tokens, restrictions, damage, log: None, passed };
    if !rows.is_empty() || start != START {
        let store = Arc::clone(store);
        let store = blocking(move || load_rows(&*store, PartitionId::META.0, 0, rows).map(|()| store)).await?;
        applied::write(&*store, PartitionId::META, &applied::alone(AppliedRow::default(), start))?;
        carried.log = Some(applied::log(PartitionId::META, start));
    }
    Ok(carried)
}

/// The restorable rows of the meta group at one time, or none.
#[derive(Clone, Default)]
pub(crate) struct SavedMeta {
    pub(crate) rows: Vec<(Bytes, Bytes)>,
    pub(crate) founded_at: u64,
    pub(crate) index: u64,
    pub(crate) created_at: Option<Millis>,
    pub(crate) passed: Vec<PassedOver>,
    pub(crate) hole: Option<LogHole>,
}

impl SavedMeta {
    /// Describes the damage that hides later changes.
    pub(crate) fn damage(&self) -> Option<String> {
        let later = self.passed.iter().find(|passed| passed.id.index > self.index);
        let snapshot = later.map(|passed| format!("the snapshot {} is unusable ({})", passed.id, passed.reason));
        self.hole.as_ref().map(ToString::to_string).or(snapshot)
    }

    /// A restore reuses indexes, so the founding counts first.
    fn follows(&self, other: &Self) -> bool {
        self.founded_at.cmp(&other.founded_at).then(self.index.cmp(&other.index)).is_gt()
    }

    pub(crate) fn add(&mut self, rows: impl Iterator<Item = (Bytes, Bytes)>) {
        let is_restored = |key: &Bytes| key.first().is_some_and(|tag| TABLES.contains(&(*tag, TableDecision::Restore)));
        self.rows.extend(rows.filter(|(key, _)| is_restored(key)));
    }
}

async fn first_sound(repository: &Repository, as_of: Option<Millis>) -> Result<SavedMeta, RestoreError> {
    let mut candidates = Candidates::of(repository, PartitionId::META, as_of).await?;
    while let Some((id, manifest)) = candidates.next().await? {
        match read(repository, &manifest).await {
            Ok(saved) => return Ok(SavedMeta { passed: candidates.passed, ..saved }),
            Err(RestoreError::Snapshot(error)) if error.is_about_snapshot() => candidates.pass(id, &error),
            Err(error) => return Err(error),
        }
    }
    Ok(SavedMeta { passed: candidates.passed, ..SavedMeta::default() })
}

/// Returns the latest state of the meta group that the store has.
pub(crate) async fn newest(repository: &Repository, options: &FillOptions) -> Result<SavedMeta, RestoreError> {
    let saved = first_sound(repository, None).await?;
    let replayed = match Moment::newest_meta(repository, options).await {
        // A restore from snapshots must work beside a log that this build cannot read.
        Err(error) if error.is_unreadable_backup() => {
            let after = saved.created_at.unwrap_or_default();
            let hole = LogHole { partition: PartitionId::META, after, damage: Some(error.to_string()) };
            return Ok(SavedMeta { hole: Some(hole), ..saved });
        }
        result => result?,
    };
    // The copy of a surviving folder may be ahead of the log, or behind it.
    Ok(replayed.filter(|replayed| !saved.follows(replayed)).unwrap_or(saved))
}

fn token_names(rows: &[(Bytes, Bytes)]) -> Result<Vec<String>, ReadError> {
    rows.iter().filter(|(key, _)| is_in::<AccessTokens>(key)).map(|(key, _)| AccessTokens::decode_key(key)).collect()
}

/// Returns a position after all stored snapshots. The term grows too, or an offline copy of the old cluster would
/// replace the new cluster's snapshots.
async fn start_after_snapshots(repository: &Repository) -> Result<LogPosition, RestoreError> {
    let mut candidates = Candidates::of(repository, PartitionId::META, None).await?;
    let index = START.index.max(candidates.highest());
    let newest = candidates.next().await?;
    let term = newest.map_or(START.term, |(_, manifest)| manifest.meta.term + applied::TERMS_SKIPPED_MIN);
    Ok(LogPosition { index, term })
}

pub(crate) fn is_in<T: Table>(key: &[u8]) -> bool {
    key.first() == Some(&T::TAG)
}

fn deployments(rows: &[(Bytes, Bytes)], options: &FillOptions) -> Result<Vec<SavedDeployment>, ReadError> {
    let mut found = Vec::new();
    for (key, value) in rows.iter().filter(|(key, _)| is_in::<Deployments>(key)) {
        let row = Deployments::decode_value(value)?;
        found.push(SavedDeployment {
            id: Deployments::decode_key(key)?,
            uri: row.uri,
            manifest: row.manifest,
            is_restored: !options.without_deployments,
        });
    }
    Ok(found)
}

async fn read(repository: &Repository, manifest: &abide_snapshot::Manifest) -> Result<SavedMeta, RestoreError> {
    let mut saved = SavedMeta {
        founded_at: manifest.meta.founded_at,
        index: manifest.meta.index,
        created_at: Some(manifest.meta.created_at),
        ..SavedMeta::default()
    };
    let mut parts = std::pin::pin!(repository.read(manifest));
    while let Some(part) = parts.try_next().await? {
        let rows = Vec::from_iter(part);
        if let Some((_, value)) = rows.iter().find(|(key, _)| is_in::<Applied>(key))
            && applied::may_lag(&Applied::decode_value(value).map_err(error::rows(PartitionId::META))?, manifest)
        {
            saved.created_at = Some(manifest.meta.log_time);
        }
        saved.add(rows.into_iter());
    }
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    /// Returns the tables that the sources at `path` write.
    fn written_tables(path: &Path) -> BTreeSet<String> {
        if path.is_dir() {
            return fs::read_dir(path).unwrap().flat_map(|entry| written_tables(&entry.unwrap().path())).collect();
        }
        let text = fs::read_to_string(path).unwrap();
        let writes = ["txn.put::<", "txn.insert::<"].into_iter().flat_map(|call| text.split(call).skip(1));
        writes.map(|rest| rest.split('>').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn every_table_of_meta_has_a_decision() {
        let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../actors/machine/src/command");
        let written = &written_tables(&rules.join("meta")) | &written_tables(&rules.join("meta.rs"));
        let lines = include_str!("meta.rs").lines().map(str::trim);
        let decided = lines.filter_map(|line| Some(line.strip_prefix('(')?.split_once("::TAG, ")?.0.to_owned()));
        assert_eq!(written, decided.collect(), "decide in `TABLES` whether a restore keeps the new table");
    }
}
