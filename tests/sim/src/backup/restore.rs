//! Restores a cluster from the bucket and compares it with the committed logs.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_model::codec;
use abide_model::command::{Body, Command};
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{
    Applied, Claims, Direction, Duplicates, Expiries, Expiry, IndexDefinitions, Outbox, RestoredLogs, Schedules,
    Sequences, StartedBuilds, Table,
};
use abide_model::view::{RawView, ReadError, View as _};
use abide_partition::{Input, Output, Partition, PartitionSettings};
use abide_restore::{FillOptions, Filled, Gap, Report, RestoreError, fill};
use abide_snapshot::{MemoryStore, PointerMove, Repository, SnapshotMeta};
use abide_storage::{LogBatch, LogStore as _, MemLog, MemState, Overlay, StateStore as _};
use bytes::Bytes;

use super::Capture;
use super::bucket::{CLUSTER, CheckedBucket};
use crate::history::{CommitHistory, FOUNDER};
use crate::model;
use crate::rng::Rng;
use crate::violation::{Check, Invariant, check, stopped};

/// The most rounds in which restored partitions exchange their messages.
const STEPS_MAX: usize = 100_000;

type Rows = BTreeMap<Bytes, Bytes>;

/// Returns the states of each cut that has all partitions, in the order of the partitions.
pub(super) fn whole_cuts(captures: &[Capture], partition_count: u32) -> impl Iterator<Item = Vec<&Capture>> {
    let mut cuts: BTreeMap<u64, BTreeMap<PartitionId, &Capture>> = BTreeMap::new();
    for capture in captures {
        cuts.entry(capture.meta.cut).or_default().insert(capture.meta.partition, capture);
    }
    let whole = cuts.into_values().filter(move |states| states.len() == partition_count as usize);
    whole.map(|states| states.into_values().collect())
}

/// Saves a whole cut to a store without faults.
pub(super) async fn save_cut(cut: &[&Capture], omitted_tables: &[u8]) -> Check<Repository> {
    let repository = Repository::open_or_create(Arc::new(MemoryStore::default()), CLUSTER, cut.len() as u32);
    let repository = repository.await.map_err(stopped)?.on_calling_thread();
    for capture in cut {
        let mut rows = capture.rows.clone();
        rows.retain(|(key, _)| !omitted_tables.contains(&key[0]));
        repository.create(capture.meta.clone(), rows.into_iter().map(Ok::<_, Infallible>)).await.map_err(stopped)?;
    }
    Ok(repository)
}

/// Returns the options to restore the newest cut.
pub(crate) fn fill_options(cluster_id: &str) -> FillOptions {
    FillOptions {
        as_of: None,
        newest_of_each: false,
        cluster_id: cluster_id.to_owned(),
        features: codec::features(),
        without: [].into(),
        without_deployments: false,
        partition_count: None,
        replay: abide_restore::ReplayOptions::default(),
        spool_folder: std::env::temp_dir(),
        nonce: 1,
    }
}

/// Checks that the states of each whole cut agree on the messages between them.
pub(super) fn check_cuts(captures: &[Capture], partition_count: u32) -> Check {
    let exchange = |capture: &&Capture| -> Rows {
        capture.rows.iter().filter(|(key, _)| [Sequences::TAG, Outbox::TAG].contains(&key[0])).cloned().collect()
    };
    for states in whole_cuts(captures, partition_count) {
        let cut = states[0].meta.cut;
        let gaps = gaps(&states.iter().map(exchange).collect::<Vec<_>>());
        check(gaps.is_empty(), Invariant::I24Restored, || format!("cut {cut} is inconsistent: {gaps:?}"))?;
    }
    Ok(())
}

/// Restores and starts all partitions. Returns them if they kept the cluster's id.
pub(super) async fn rehearse(
    bucket: &mut CheckedBucket,
    history: &mut CommitHistory,
    rng: &mut Rng,
) -> Check<Vec<Partition>> {
    // The repository is missing if every upload failed.
    let Ok(repository) = bucket.repository() else { return Ok(Vec::new()) };
    let cluster_id = rng.pick(&[CLUSTER, "another"]);
    let newest_of_each = rng.chance(2_500);
    let cut = bucket.newest_whole_cut(history.partition_count).filter(|_| !newest_of_each);
    let expected: Vec<_> = (0..history.partition_count).map(|p| bucket.newest_sound(p, cut)).collect();
    let store = Arc::new(MemState::new());
    let mut options = FillOptions { newest_of_each, ..fill_options(cluster_id) };
    // The rows must equal those of the snapshots. The mixed workload checks the repetition of later erasures.
    options.replay.undone_erasures.all = true;
    let Filled { log, report, .. } = match fill(&repository, &options, store.clone()).await {
        Ok(filled) => filled,
        Err(RestoreError::NothingSound { partition, .. }) if expected[partition.0 as usize].is_none() => {
            return Ok(Vec::new());
        }
        Err(error) => return wrong(format!("{error}; expected the indexes {expected:?}")),
    };
    bucket.counts.count(if cut.is_some() { "restored cuts" } else { "mixed restores" });
    let mut tables = Vec::new();
    for (restored, expected) in report.partitions.iter().zip(&expected) {
        let id = restored.id;
        check(Some(id.index) == *expected, Invariant::I24Restored, || {
            format!("{id} was restored instead of index {expected:?}; skipped: {:?}", restored.passed)
        })?;
        let replayed = rows(history.replay(id.partition, id.index)?.view()).map_err(stopped)?;
        same_rows(id.partition.0, &report, &replayed, &Overlay::new(id.partition.0, store.clone()))?;
        tables.push(replayed);
    }
    let gaps = gaps(&tables);
    check(report.gaps == gaps, Invariant::I24Restored, || {
        format!("the restore reports {:?}, expected {gaps:?}", report.gaps)
    })?;
    let mut disk = MemLog::new();
    disk.commit(&LogBatch { writes: log, sync: true }).map_err(stopped)?;
    store.sync().map_err(stopped)?;
    let partitions = start(history, disk, &store)?;
    Ok(if options.cluster_id == CLUSTER { partitions } else { Vec::new() })
}

/// Checks that the first snapshot after a restore supersedes all earlier ones of the cluster.
pub(super) async fn save_again(bucket: &CheckedBucket, restored: &mut [Partition], template: &SnapshotMeta) -> Check {
    for (partition, replica) in (0..).map(PartitionId).zip(restored) {
        let state = replica.export().map_err(stopped)?.expect("no checkpoint is in progress");
        let index = state.point.index;
        let term = state.point.term;
        let state_hash = state.state_hash;
        let meta = SnapshotMeta { partition, index, term, state_hash, cut: 0, ..template.clone() };
        let rows = state.rows.page(None, usize::MAX).map_err(stopped)?;
        let created = bucket.repository()?.create(meta, rows.into_iter().map(Ok::<_, Infallible>)).await;
        let pointer = created.map(|created| created.pointer);
        check(matches!(pointer, Ok(PointerMove::Moved)), Invariant::I24Restored, || {
            format!("the first snapshot of the restored {partition} ended with {pointer:?}")
        })?;
    }
    Ok(())
}

/// Starts the restored partitions and checks that all pending messages arrive.
fn start(history: &CommitHistory, mut log: MemLog, store: &Arc<MemState>) -> Check<Vec<Partition>> {
    let now = Millis(history.model.parts.iter().map(|part| part.log_time).max().unwrap_or(0) + 1);
    let mut partitions = Vec::new();
    for p in 0..history.partition_count {
        let recovered = log.recover(p).map_err(stopped)?;
        let overlay = Overlay::open(p, recovered.generation, store.clone());
        let single = PartitionSettings::single(PartitionId(p), history.partition_count);
        let settings = PartitionSettings { replica: FOUNDER, bootstrap_voters: vec![FOUNDER], ..single };
        let mut partition = Partition::open(settings, recovered, overlay).map_err(stopped)?;
        check(partition.is_alone(), Invariant::I24Restored, || format!("p{p} was restored with other members"))?;
        partition.handle(Input::Features(codec::features()), now).map_err(stopped)?;
        partition.handle(Input::Campaign, now).map_err(stopped)?;
        partitions.push(partition);
    }
    for _ in 0..STEPS_MAX {
        let mut mail = Vec::new();
        let mut worked = false;
        for partition in &mut partitions {
            while let Some(output) = partition.poll_output().map_err(stopped)? {
                worked = true;
                match output {
                    Output::Persist { write, .. } => {
                        let batch = LogBatch { writes: vec![write], sync: true };
                        log.commit(&batch).map_err(stopped)?;
                        partition.handle(Input::Persisted, now).map_err(stopped)?;
                    }
                    Output::Deliver { to, delivery } => mail.push((to, Command::new(Body::Deliver(delivery)))),
                    Output::Acknowledge { to, ack } => mail.push((to, Command::new(Body::OutboxAck(ack)))),
                    _ => {}
                }
            }
        }
        for (to, command) in mail {
            if let Some(partition) = partitions.get_mut(to.0 as usize) {
                partition.handle(Input::Propose(command), now).map_err(stopped)?;
            }
        }
        if !worked {
            break;
        }
    }
    for (p, partition) in partitions.iter().enumerate() {
        check(partition.leading().is_some(), Invariant::I24Restored, || format!("p{p} was restored without a leader"))?;
        model::index::compare(partition.view(), &history.model.parts[p])?;
        let mut left = 0;
        let (from, to) = Outbox::whole();
        let counted = partition.view().scan_bytes::<Outbox>(&from, &to, &mut |_, _| {
            left += 1;
            ControlFlow::Continue(())
        });
        counted.map_err(stopped)?;
        check(left == 0, Invariant::I24Restored, || {
            format!("p{p} was restored, and {left} of its messages do not arrive")
        })?;
    }
    Ok(partitions)
}

/// Returns the messages on which the partitions disagree, by their sequence numbers.
fn gaps(tables: &[Rows]) -> Vec<Gap> {
    let last = |p: usize, direction, other: usize| {
        let key = Sequences::encode_key(&(direction, partition(other)));
        let row = tables.get(p).and_then(|rows| rows.get(&key[..]));
        row.and_then(|row| Sequences::decode_value(row).ok()).map_or(0, |row| row.last)
    };
    let mut expected = Vec::new();
    for from in 0..tables.len() {
        for to in 0..tables.len() {
            let sent = last(from, Direction::Sent, to);
            let taken = last(to, Direction::Taken, from);
            let forgotten = oldest_kept(&tables[from], partition(to)).map_or(sent, |kept| kept - 1);
            let lost = forgotten.saturating_sub(taken);
            let unknown = taken.saturating_sub(sent);
            if lost > 0 || unknown > 0 {
                expected.push(Gap { from: partition(from), to: partition(to), lost, unknown });
            }
        }
    }
    expected
}

/// Returns the number of the oldest message for `to` in the outbox.
fn oldest_kept(rows: &Rows, to: PartitionId) -> Option<u64> {
    let all = rows.keys().filter(|key| key.first() == Some(&Outbox::TAG));
    let keys = all.filter_map(|key| Outbox::decode_key(key).ok());
    keys.filter(|(receiver, _)| *receiver == to).map(|(_, number)| number).min()
}

fn partition(p: usize) -> PartitionId {
    PartitionId(u32::try_from(p).unwrap_or(0))
}

/// Checks that the restored rows equal the replayed ones, except for the members, adjusted sequence numbers and the
/// histories of logs.
fn same_rows(p: u32, report: &Report, before: &Rows, view: &Overlay) -> Check {
    let mut found = rows(view).map_err(stopped)?;
    found.retain(|key, _| key.first() != Some(&RestoredLogs::TAG));
    let mut expected = before.clone();
    let gap = |direction: Direction, other: PartitionId| {
        report.gaps.iter().any(|gap| match direction {
            Direction::Sent => (gap.from.0, gap.to) == (p, other) && gap.unknown > 0,
            Direction::Taken => (gap.to.0, gap.from) == (p, other) && gap.lost > 0,
        })
    };
    for rows in [&mut found, &mut expected] {
        rows.retain(|key, _| {
            let number = (key.first() == Some(&Sequences::TAG)).then(|| Sequences::decode_key(key).ok()).flatten();
            !number.is_some_and(|(direction, other)| gap(direction, other))
        });
        if !report.gaps.is_empty() {
            drop_active_runs(rows);
            drop_claims(rows);
            // Such a restore marks the build, so that all waiters repeat their requests.
            rows.retain(|key, _| key.first() != Some(&StartedBuilds::TAG));
        }
    }
    let key = Bytes::copy_from_slice(&Applied::encode_key(&()));
    let row = |rows: &mut Rows| rows.remove(&key).and_then(|row| Applied::decode_value(&row).ok());
    let (Some(mine), Some(theirs)) = (row(&mut found), row(&mut expected)) else {
        return wrong(format!("p{p} has no applied index"));
    };
    let kept =
        |row: &abide_model::table::AppliedRow| (row.log_time, row.leader_term, row.state_hash, row.last_incarnation);
    let is_ahead =
        mine.index >= theirs.index && mine.term > theirs.term && mine.forgotten_version > theirs.forgotten_version;
    check(kept(&mine) == kept(&theirs) && is_ahead, Invariant::I24Restored, || {
        format!("p{p} was restored to {mine:?}, expected {theirs:?}")
    })?;
    check(mine.voters == [FOUNDER], Invariant::I24Restored, || format!("p{p} was restored with {:?}", mine.voters))?;
    check(found == expected, Invariant::I24Restored, || {
        let other = found.iter().find(|(key, value)| expected.get(*key) != Some(value));
        let gone = expected.keys().find(|key| !found.contains_key(*key));
        format!("p{p} was restored with other rows: {other:?} is there, {gone:?} is not")
    })
}

/// Ignores the active runs of schedules, because a restore with gaps removes the lost ones.
fn drop_active_runs(rows: &mut Rows) {
    for (_, value) in rows.iter_mut().filter(|(key, _)| key.first() == Some(&Schedules::TAG)) {
        if let Ok(mut row) = Schedules::decode_value(value) {
            row.active.clear();
            *value = Schedules::encode_value(&row);
        }
    }
}

/// Ignores the claims and the walks that record them, because a restore with gaps records all unique values again.
fn drop_claims(rows: &mut Rows) {
    let mut walks = Vec::new();
    for (_, value) in rows.iter_mut().filter(|(key, _)| key[0] == IndexDefinitions::TAG) {
        if let Some(mut row) = IndexDefinitions::decode_value(value).ok().filter(|row| row.definition.is_unique) {
            walks.push(Expiry::Index(row.definition.id()));
            row.claim_cursor = None;
            row.lacks_claims = false;
            *value = IndexDefinitions::encode_value(&row);
        }
    }
    rows.retain(|key, _| {
        let is_walk = key[0] == Expiries::TAG && Expiries::decode_key(key).is_ok_and(|key| walks.contains(&key.what));
        !is_walk && ![Claims::TAG, Duplicates::TAG].contains(&key[0])
    });
}

pub(super) fn rows(view: &dyn RawView) -> Result<Rows, ReadError> {
    let mut rows = Rows::new();
    view.scan_raw(&[], &[u8::MAX], &mut |key, value| {
        rows.insert(Bytes::copy_from_slice(key), value.clone());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

fn wrong<T>(text: String) -> Check<T> {
    Err(Invariant::I24Restored.violation(text))
}
