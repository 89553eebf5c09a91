//! Restores folders from synthetic snapshots and checks their content and the refusals.
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod log;
mod resume;
mod split;
mod staging;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_model::access::{AccessRow, TokenRow};
use abide_model::codec;
use abide_model::collection::{
    CollectionChange, CollectionHead, CollectionId, CollectionRow, EntryAnswer, ReadEntries,
};
use abide_model::command::{
    Access, Body, Command, FieldChange, Form, Invoke, OutboxMessage, Outcome, StateVersion, Target, Turn,
};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection};
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::index::claim::{ClaimRow, UniqueValue};
use abide_model::index::{IndexCommand, IndexDefinition, IndexField, IndexOrigin, ValueKind};
use abide_model::protocol::{Code, RawMessage};
use abide_model::table::{
    AccessPolicy, AccessTokens, ActiveErasures, Applied, AppliedRow, Claims, Completions, Direction, Duplicates, Empty,
    InvocationRow, Invocations, JournalRow, Journals, LogRestore, ObjectRow, Objects, Outbox, Prepared, RestoredLogRow,
    RestoredLogs, SequenceRow, Sequences, SettingRow, Settings, Table,
};
use abide_model::transaction::PreparedRow;
use abide_model::view::View as _;
use abide_partition::{Input, Output, Partition, PartitionSettings};
use abide_restore::{CopyOptions, Gap, RestoreOptions, copy, open_cluster, restore};
use abide_snapshot::{MemoryStore, ObjectStore, Repository, SnapshotId, SnapshotKind, SnapshotMeta};
use abide_storage::{
    DataDir, EntryKind, FjallLog, FjallLogSettings, FjallState, FjallStateSettings, HardState, LogBatch, LogEntry,
    LogStore, LogWrite, MemLog, MemState, Overlay,
};
use bytes::Bytes;
use futures_util::TryStreamExt as _;

const P0: PartitionId = PartitionId(0);
const P1: PartitionId = PartitionId(1);

type Rows = Vec<(Bytes, Bytes)>;

fn row<T: Table>(key: &T::Key, value: &T::Value) -> (Bytes, Bytes) {
    (T::encode_key(key).to_vec().into(), T::encode_value(value))
}

/// Returns the applied row of a group with three voters.
fn applied(index: u64) -> AppliedRow {
    let voters = vec![1, 2, 3];
    AppliedRow {
        index,
        term: 4,
        log_time: index * 10,
        state_hash: 7,
        voters,
        learners: vec![4],
        ..AppliedRow::default()
    }
}

fn sequences(direction: Direction, other: PartitionId, last: u64) -> (Bytes, Bytes) {
    row::<Sequences>(&(direction, other), &SequenceRow { last })
}

async fn save(repository: &Repository, id: PartitionId, index: u64, features: u32, rows: Rows) -> SnapshotId {
    save_for(repository, id, index, 0, features, rows).await
}

async fn save_for(
    repository: &Repository,
    id: PartitionId,
    index: u64,
    cut: u64,
    features: u32,
    rows: Rows,
) -> SnapshotId {
    save_as(repository, snapshot_meta(id, index, cut, features), rows).await
}

fn snapshot_meta(id: PartitionId, index: u64, cut: u64, features: u32) -> SnapshotMeta {
    SnapshotMeta {
        kind: if id == PartitionId::META { SnapshotKind::Meta } else { SnapshotKind::Partition },
        partition: id,
        index,
        term: 4,
        log_time: Millis(index * 10),
        state_hash: 7,
        node_id: 2,
        features,
        created_at: Millis(index * 1000),
        cut,
        founded_at: 0,
    }
}

async fn save_as(repository: &Repository, meta: SnapshotMeta, mut rows: Rows) -> SnapshotId {
    rows.push(row::<Applied>(&(), &applied(meta.index)));
    rows.sort();
    let rows = rows.into_iter().map(Ok::<_, std::convert::Infallible>);
    repository.create(meta, rows).await.unwrap().id
}

async fn repository() -> Repository {
    let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    Repository::open_or_create(store, "old", 2).await.unwrap()
}

fn options(data: &Path) -> RestoreOptions {
    RestoreOptions {
        data: data.to_path_buf(),
        as_of: None,
        newest_of_each: false,
        cluster_id: "new".into(),
        store_uuid: "disk".into(),
        features: codec::features(),
        without: [].into(),
        without_deployments: false,
        partition_count: None,
        replay: abide_restore::ReplayOptions::default(),
    }
}

/// The stores of a restored folder.
struct Found {
    log: FjallLog,
    state: Arc<FjallState>,
}

impl Found {
    fn open(data: &Path) -> Self {
        let log = FjallLog::open(&data.join("log"), FjallLogSettings::default()).unwrap();
        let state = FjallState::open(&data.join("state"), FjallStateSettings::default()).unwrap();
        Self { log, state: Arc::new(state) }
    }

    fn view(&self, id: PartitionId) -> Overlay {
        Overlay::new(id.0, self.state.clone())
    }

    fn sequence(&self, id: PartitionId, direction: Direction, other: PartitionId) -> u64 {
        self.view(id).get::<Sequences>(&(direction, other)).unwrap().unwrap_or_default().last
    }

    /// Opens the replica as a node does.
    fn partition(&mut self, id: PartitionId) -> Partition {
        let recovered = self.log.recover(id.0).unwrap();
        Partition::open(PartitionSettings::single(id, 2), recovered, self.view(id)).unwrap()
    }
}

#[tokio::test]
async fn loss_after_the_copy_of_a_survivor_begins_at_its_log_time() {
    let alone = AppliedRow { voters: vec![1], learners: Vec::new(), ..applied(70) };
    let log_time = Millis(700);
    let saved_at = Millis(70_000);
    for (applied, cut, expected) in [(applied(70), 0, log_time), (applied(70), 1, saved_at), (alone, 0, saved_at)] {
        let repository = repository().await;
        for id in [P0, P1, PartitionId::META] {
            let rows = [Ok::<_, std::convert::Infallible>(row::<Applied>(&(), &applied))];
            repository.create(snapshot_meta(id, 70, cut, codec::features()), rows.into_iter()).await.unwrap();
        }
        let folder = tempfile::tempdir().unwrap();
        let report = restore(&repository, &options(folder.path())).await.unwrap();
        assert_eq!(report.span(), (expected, expected));
        assert_eq!(report.meta_created_at, Some(expected));
    }
}

#[tokio::test]
async fn restored_folder_belongs_to_founding_node() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    save(&repository, P0, 70, codec::features(), vec![]).await;
    save(&repository, P1, 90, codec::features(), vec![]).await;
    let setting =
        row::<Settings>(&"snapshot_keep".to_owned(), &SettingRow { value: "7".into(), ..SettingRow::default() });
    save(&repository, PartitionId::META, 30, codec::features(), vec![setting]).await;
    let data = folder.path().join("data");
    let report = restore(&repository, &options(&data)).await.unwrap();
    assert_eq!((report.from.as_str(), report.settings, report.gaps.len()), ("old", 1, 0));
    let identity = DataDir::peek_identity(&data).unwrap().unwrap();
    assert_eq!((identity.cluster_id.as_str(), identity.node_id, identity.partitions), ("new", 1, 2));
    let mut found = Found::open(&data);
    for (id, index) in [(P0, 70), (P1, 90), (PartitionId::META, 1)] {
        let partition = found.partition(id);
        assert!(partition.is_alone() && partition.applied_index() == index, "{id}");
        assert_eq!(partition.log_start(), index);
    }
    let setting = found.view(PartitionId::META).get::<Settings>(&"snapshot_keep".to_owned()).unwrap();
    assert_eq!(setting.unwrap().value, "7");
    drop(found);
    // A restore never overwrites a node's folder.
    assert_eq!(restore(&repository, &options(&data)).await.unwrap_err().code(), "RS001");
}

#[tokio::test]
async fn snapshot_of_meta_has_the_policy_without_the_session_key() {
    let repository = repository().await;
    let public = AccessRow { required: true, version: 3, ..AccessRow::default() };
    let policy = row::<AccessPolicy>(&(), &AccessRow { session_key: vec![7; 32], ..public.clone() });
    let id = save(&repository, PartitionId::META, 30, codec::features(), vec![policy]).await;
    let manifest = repository.manifest(id).await.unwrap();
    let parts: Vec<_> = repository.read(&manifest).try_collect().await.unwrap();
    assert!(parts.into_iter().flatten().any(|saved| saved == row::<AccessPolicy>(&(), &public)));
}

#[tokio::test]
async fn restore_as_of_omits_tokens_that_were_revoked_or_created_later() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    for id in [P0, P1] {
        save(&repository, id, 30, codec::features(), vec![]).await;
    }
    let token =
        |name: &str, hash| row::<AccessTokens>(&name.to_owned(), &TokenRow { hash: vec![hash], ..TokenRow::default() });
    let earlier = vec![token("kept", 1), token("revoked", 2), token("replaced", 3)];
    save(&repository, PartitionId::META, 30, codec::features(), earlier).await;
    save(&repository, PartitionId::META, 40, codec::features(), vec![token("kept", 1), token("replaced", 4)]).await;
    let options = RestoreOptions { as_of: Some(Millis(35_000)), ..options(folder.path()) };
    assert_eq!(restore(&repository, &options).await.unwrap().tokens, ["kept"]);
    let found = Found::open(folder.path());
    assert_eq!(found.view(PartitionId::META).get::<AccessTokens>(&"revoked".to_owned()).unwrap(), None);
}

#[tokio::test]
async fn mismatched_sequences_are_reconciled() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    // 5 of the 9 messages of p0 were acknowledged. The snapshot of p1 has received only 2 of them.
    // It also predates the last 3 messages that p1 sent.
    let waiting = (6..=9).map(|seq| row::<Outbox>(&(P1, seq), &OutboxMessage::default()));
    let mut rows: Rows = waiting.collect();
    rows.extend([sequences(Direction::Sent, P1, 9), sequences(Direction::Taken, P1, 8)]);
    save(&repository, P0, 70, codec::features(), rows).await;
    save(
        &repository,
        P1,
        60,
        codec::features(),
        vec![sequences(Direction::Taken, P0, 2), sequences(Direction::Sent, P0, 5)],
    )
    .await;
    let report = restore(&repository, &options(folder.path())).await.unwrap();
    let gaps = [Gap { from: P0, to: P1, lost: 3, unknown: 0 }, Gap { from: P1, to: P0, lost: 0, unknown: 3 }];
    assert_eq!(report.gaps, gaps);
    let found = Found::open(folder.path());
    assert_eq!(found.sequence(P1, Direction::Taken, P0), 5, "the next one to be taken is 6");
    assert_eq!(found.sequence(P1, Direction::Sent, P0), 8, "the next one to be sent is 9");
    assert_eq!((found.sequence(P0, Direction::Sent, P1), found.sequence(P0, Direction::Taken, P1)), (9, 8));
}

#[tokio::test]
async fn restore_as_of_selects_snapshots_or_fails() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    for index in [50, 60] {
        save(&repository, P0, index, codec::features(), vec![]).await;
    }
    let first = folder.path().join("first");
    let error = restore(&repository, &options(&first)).await.unwrap_err();
    assert_eq!(error.code(), "RS002", "{error}");
    assert!(error.to_string().contains("p1"), "{error}");
    assert!(!first.exists());
    save(&repository, P1, 55, codec::features(), vec![]).await;
    let as_of = Some(Millis(55_000));
    let second = folder.path().join("second");
    let report = restore(&repository, &RestoreOptions { as_of, ..options(&second) }).await.unwrap();
    assert_eq!(report.partitions.iter().map(|restored| restored.id.index).collect::<Vec<_>>(), [50, 55]);
    let too_early = RestoreOptions { as_of: Some(Millis(1)), ..options(&folder.path().join("third")) };
    let error = restore(&repository, &too_early).await.unwrap_err();
    assert_eq!(error.code(), "RS002");
    assert!(error.to_string().ends_with("can restore 1970-01-01T00:00:55Z") && !too_early.data.exists(), "{error}");
    for (id, index) in [(P0, 70), (P1, 71), (PartitionId::META, 72)] {
        save_for(&repository, id, index, 1, codec::features(), vec![]).await;
    }
    let error = restore(&repository, &too_early).await.unwrap_err();
    assert!(error.to_string().ends_with("00:01:12Z"), "the time of a cut includes the tokens: {error}");
}

#[tokio::test]
async fn copy_of_an_older_folder_has_its_level() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    for id in [P0, P1] {
        save(&repository, id, 70, 12, vec![]).await;
    }
    restore(&repository, &options(folder.path())).await.unwrap();
    // A restore writes at least the floor, so the folder gets the format that its own release would have written.
    let file = folder.path().join("IDENTITY");
    let floor = format!(r#""format": {}"#, codec::FLOOR);
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace(&floor, r#""format": 12"#)).unwrap();
    let options = CopyOptions { data: folder.path().into(), allow_incomplete: false, now: Millis(1) };
    let copied = copy(Arc::new(MemoryStore::default()), &options).await.unwrap();
    assert_eq!(copied.snapshots[0].created.manifest.meta.features, 12);
}

#[tokio::test]
async fn kept_id_starts_above_saved_indexes() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    save(&repository, P1, 55, codec::features(), vec![]).await;
    for index in [50, 60] {
        save(&repository, P0, index, codec::features(), vec![]).await;
    }
    let setting =
        row::<Settings>(&"snapshot_keep".to_owned(), &SettingRow { value: "7".into(), ..SettingRow::default() });
    save(&repository, PartitionId::META, 50, codec::features(), vec![setting]).await;
    save(&repository, PartitionId::META, 65, codec::features(), vec![]).await;
    let options = RestoreOptions { as_of: Some(Millis(55_000)), cluster_id: "old".into(), ..options(folder.path()) };
    assert_eq!(restore(&repository, &options).await.unwrap().settings, 1);
    let mut found = Found::open(folder.path());
    assert_eq!((found.partition(P0).applied_index(), found.partition(P1).applied_index()), (60, 55));
    assert_eq!(found.partition(PartitionId::META).applied_index(), 65, "or none of its snapshots would ever be taken");
    let recovered = found.log.recover(P0.0).unwrap();
    assert!(recovered.start.term > 4);
    assert!(found.log.recover(PartitionId::META.0).unwrap().start.term > 4);
    assert_eq!(recovered.hard_state.vote, 0);
}

/// The complete cut wins, although one partition has a newer snapshot.
#[tokio::test]
async fn restore_prefers_newest_whole_cut() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    for (id, index, cut) in [(P0, 40, 2), (P1, 45, 2), (P0, 50, 3), (P1, 55, 3), (P0, 60, 4)] {
        save_for(&repository, id, index, cut, codec::features(), vec![]).await;
    }
    let indexes = |report: &abide_restore::Report| report.partitions.iter().map(|it| it.id.index).collect::<Vec<_>>();
    let options = RestoreOptions { cluster_id: "old".into(), ..options(&folder.path().join("a")) };
    let report = restore(&repository, &options).await.unwrap();
    assert_eq!((indexes(&report), report.cut), (vec![50, 55], Some(3)));
    assert_eq!(Found::open(&options.data).partition(P1).last_cut(), 4, "the next one is 5");
    let newest = RestoreOptions { newest_of_each: true, data: folder.path().join("c"), ..options.clone() };
    let report = restore(&repository, &newest).await.unwrap();
    assert_eq!((indexes(&report), report.cut), (vec![60, 55], None));
    // As of a time by which only a part of the cut was saved.
    let options = RestoreOptions { as_of: Some(Millis(52_000)), data: folder.path().join("b"), ..options };
    assert_eq!(indexes(&restore(&repository, &options).await.unwrap()), [40, 45]);
    assert_eq!(Found::open(&options.data).partition(P1).last_cut(), 4);
}

/// The meta group has snapshots, but no settings.
#[tokio::test]
async fn kept_id_without_settings_starts_above_saved_indexes() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    for id in [P0, P1, PartitionId::META] {
        save(&repository, id, 40, codec::features(), vec![]).await;
    }
    restore(&repository, &RestoreOptions { cluster_id: "old".into(), ..options(folder.path()) }).await.unwrap();
    assert_eq!(Found::open(folder.path()).partition(PartitionId::META).applied_index(), 40);
}

#[tokio::test]
async fn snapshot_from_newer_version_is_refused() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    save(&repository, P0, 50, codec::features(), vec![]).await;
    save(&repository, P0, 60, codec::features() + 1, vec![]).await;
    save(&repository, P1, 60, codec::features(), vec![]).await;
    assert_eq!(restore(&repository, &options(folder.path())).await.unwrap_err().code(), "RS004");
}

#[tokio::test]
async fn last_whole_cut_one_partition_fails_to_save_survives_retention() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    let save_and_collect = async |id, cut: u64| {
        save_for(&repository, id, cut * 10, cut, codec::features(), vec![]).await;
        repository.collect(id, 1, Duration::ZERO, u64::MAX).await.unwrap().kept.len()
    };
    save_and_collect(P1, 1).await;
    for cut in 1..=30 {
        save_and_collect(P0, cut).await;
    }
    assert_eq!(restore(&repository, &options(folder.path())).await.unwrap().cut, Some(1));
    assert_eq!(repository.cuts().await.unwrap().whole().unwrap().created_at, Millis(10_000));
    assert_eq!(save_and_collect(P1, 31).await, 2);
    assert_eq!(save_and_collect(P0, 31).await, 1, "a new whole cut replaces the old one");
}

#[tokio::test]
async fn partition_left_out_starts_empty_with_matching_sequences() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    let rows = vec![sequences(Direction::Sent, P1, 9), sequences(Direction::Taken, P1, 8)];
    save_for(&repository, P0, 70, 3, codec::features(), rows).await;
    let without =
        |ids: &[PartitionId]| RestoreOptions { without: ids.iter().copied().collect(), ..options(folder.path()) };
    for invalid in [&[P0, P1][..], &[PartitionId(2)], &[PartitionId::META]] {
        assert_eq!(restore(&repository, &without(invalid)).await.unwrap_err().code(), "RS008");
    }
    let report = restore(&repository, &without(&[P1])).await.unwrap();
    assert_eq!((report.cut, report.left_out), (Some(3), vec![P1]));
    let mut found = Found::open(folder.path());
    assert!(found.partition(P1).is_alone());
    assert_eq!((found.sequence(P1, Direction::Taken, P0), found.sequence(P1, Direction::Sent, P0)), (9, 8));
}

#[tokio::test]
async fn restored_folder_has_the_format_of_its_snapshots_or_the_floor() {
    let floor = u32::from(codec::FLOOR);
    for (level, format) in [(8, floor), (floor, floor), (codec::features(), codec::features())] {
        let repository = repository().await;
        let folder = tempfile::tempdir().unwrap();
        save(&repository, P0, 50, 8, vec![]).await;
        save(&repository, P1, 50, level, vec![]).await;
        restore(&repository, &options(folder.path())).await.unwrap();
        assert_eq!(DataDir::peek_identity(folder.path()).unwrap().unwrap().format, format);
    }
}

#[tokio::test]
async fn store_with_several_clusters_lists_them_by_date() {
    let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    let refusal = async || open_cluster(Arc::clone(&store), None).await.err();
    assert_eq!(refusal().await.unwrap().code(), "RS003");
    let create = async |id| Repository::open_or_create(Arc::clone(&store), id, 2).await.unwrap();
    save(&create("b").await, P0, 60, codec::features(), vec![]).await;
    assert!(refusal().await.is_none(), "one cluster needs no choice");
    create("a").await;
    save(&create("c").await, P1, 86_400, codec::features(), vec![]).await;
    let text = refusal().await.unwrap().to_string();
    let choices = "c (last saved 1970-01-02T00:00:00Z), b (last saved 1970-01-01T00:01:00Z), a (no snapshot)";
    assert!(text.ends_with(choices), "{text}");
}

#[tokio::test]
async fn restored_logs_record_their_ends() {
    /// More than one page of objects.
    const LOGS: u64 = 5_000;
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    let id = |nonce| CollectionId { created_at: 1, nonce };
    let object = |nonce: u64| {
        let head = CollectionHead { is_log: true, first: 2, len: nonce, ..CollectionHead::default() };
        let collections = vec![CollectionRow { id: id(nonce), head, ..CollectionRow::default() }];
        let key = ObjectId { service: "Feed".into(), key: nonce.to_string() };
        row::<Objects>(&key, &ObjectRow { collections, ..ObjectRow::default() })
    };
    let mut rows: Rows = (0..LOGS).map(object).collect();
    // A flow has created one log with entries, and one that has none yet.
    let unwritten = id(LOGS);
    let flow = InvocationId { partition_key: PartitionKey(1), unique: 1 };
    rows.push(row::<Invocations>(&flow, &InvocationRow::default()));
    for (index, created) in [(1, id(7)), (2, unwritten)] {
        let answer = EntryAnswer { id: Some(created), ..EntryAnswer::default() };
        let message = RawMessage::new(Code::READ_ENTRIES, &ReadEntries { answer, ..ReadEntries::default() });
        rows.push(row::<Journals>(&(flow, index), &JournalRow::new(message, Millis(1))));
    }
    // A prepared turn appends to one log, and creates another.
    let uncommitted = id(LOGS + 2);
    let head = CollectionHead { is_log: true, len: 99, ..CollectionHead::default() };
    let collections =
        [id(8), uncommitted].map(|id| CollectionChange { id, head, ..CollectionChange::default() }).into();
    let prepared = PreparedRow { record: Turn { collections, ..Turn::default() }, ..PreparedRow::default() };
    rows.push(row::<Prepared>(&InvocationId { unique: 2, ..flow }, &prepared));
    let deleted = id(LOGS + 1);
    let earlier = RestoredLogRow { restores: vec![LogRestore { end: 1, epoch: 5 }] };
    rows.extend([row::<RestoredLogs>(&deleted, &earlier), row::<RestoredLogs>(&id(0), &earlier)]);
    save(&repository, P0, 70, 12, rows).await;
    save(&repository, P1, 70, 12, vec![]).await;

    restore(&repository, &options(folder.path())).await.unwrap();
    let found = Found::open(folder.path());
    let view = found.view(P0);
    let ends = |id| -> Vec<u64> {
        let history = view.get::<RestoredLogs>(&id).unwrap().unwrap_or_default();
        history.restores.iter().map(|restore| restore.end).collect()
    };
    assert_eq!(ends(id(0)), [1, 2]);
    assert!((1..LOGS).all(|nonce| ends(id(nonce)) == [2 + nonce]));
    assert_eq!((ends(unwritten), ends(deleted)), (vec![0], vec![]));
    assert_eq!(ends(uncommitted), [0]);
}

#[tokio::test]
async fn copy_applies_uncommitted_entries_or_reports_them() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    for id in [P0, P1] {
        save(&repository, id, 70, codec::features(), vec![]).await;
    }
    restore(&repository, &options(folder.path())).await.unwrap();
    let term = Found::open(folder.path()).log.recover(P0.0).unwrap().start.term;
    let append = |index, data: &'static [u8]| {
        let entries = vec![LogEntry { index, term, kind: EntryKind::Normal, data: data.into() }];
        let writes = vec![LogWrite { partition: P0.0, entries, ..LogWrite::default() }];
        Found::open(folder.path()).log.commit(&LogBatch { writes, sync: true }).unwrap();
    };
    let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    let strict = CopyOptions { data: folder.path().into(), allow_incomplete: false, now: Millis(1) };
    append(71, b"");
    let copied = copy(Arc::clone(&store), &strict).await.unwrap();
    assert_eq!(copied.snapshots.iter().map(|copied| copied.created.id.index).collect::<Vec<_>>(), [71, 70]);

    append(72, b"\xFF from a newer build");
    assert_eq!(copy(Arc::clone(&store), &strict).await.unwrap_err().code(), "RS006");
    let lenient = CopyOptions { allow_incomplete: true, ..strict };
    assert_eq!(copy(store, &lenient).await.unwrap().superseded, [P0], "the tables alone are older than the copy");
    let copied = copy(Arc::new(MemoryStore::default()), &lenient).await.unwrap();
    assert_eq!((copied.snapshots[0].created.id.index, copied.snapshots[0].missing), (70, 2));
}

/// The end of a survivor's log of `P0`. The entries up to 70 are in its tables.
#[derive(Clone, Copy)]
struct LogEnd {
    term: u64,
    index: u64,
    commit: u64,
}

/// Saves a folder whose log ends at `end`, and returns whether `P0` was saved. Each restore gives `P1` a random term.
async fn save_survivor(store: &Arc<dyn ObjectStore>, end: LogEnd) -> bool {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    for id in [P0, P1] {
        save(&repository, id, 70, codec::features(), vec![]).await;
    }
    restore(&repository, &options(folder.path())).await.unwrap();
    let entry = |index| LogEntry { index, term: end.term, kind: EntryKind::Normal, data: Bytes::new() };
    let write = LogWrite {
        partition: P0.0,
        entries: (71..=end.index).map(entry).collect(),
        hard_state: Some(HardState { term: end.term, vote: 0, commit: end.commit }),
        ..LogWrite::default()
    };
    Found::open(folder.path()).log.commit(&LogBatch { writes: vec![write], sync: true }).unwrap();
    let options = CopyOptions { data: folder.path().into(), allow_incomplete: false, now: Millis(1) };
    !copy(Arc::clone(store), &options).await.unwrap().superseded.contains(&P0)
}

/// Returns the term and index of the snapshot of `P0` that a restore would take.
async fn newest_saved(store: &Arc<dyn ObjectStore>) -> (u64, u64) {
    let repository = Repository::open(Arc::clone(store), "new").await.unwrap();
    let latest = repository.latest(P0).await.unwrap().unwrap();
    assert_eq!(repository.pointed(P0).await.unwrap(), Some(latest.id));
    (latest.manifest.meta.term, latest.id.index)
}

#[tokio::test]
async fn copies_in_any_order_keep_the_log_of_the_later_leader() {
    let deposed = LogEnd { term: 5_000, index: 75, commit: 70 };
    for index in [72, 75] {
        let later = LogEnd { term: 5_001, index, commit: 70 };
        for ends in [[deposed, later], [later, deposed]] {
            let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
            for end in ends {
                save_survivor(&store, end).await;
            }
            assert_eq!(newest_saved(&store).await, (later.term, index));
        }
    }
}

/// A restore that keeps the cluster id can continue in a lower term than the store has.
#[tokio::test]
async fn copy_with_later_commits_in_a_lower_term_is_saved() {
    let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    save_survivor(&store, LogEnd { term: 5_007, index: 72, commit: 72 }).await;
    assert!(!save_survivor(&store, LogEnd { term: 5_002, index: 75, commit: 71 }).await);
    assert!(save_survivor(&store, LogEnd { term: 5_002, index: 75, commit: 74 }).await);
    assert_eq!(newest_saved(&store).await, (5_002, 75));
}

/// The time of all commands in the tests of erasures.
const NOW: Millis = Millis(1_000_000);
/// Number of keys to erase. Both partitions get some of them.
const ERASED_KEYS: u128 = 16;

/// The moment of a snapshot, relative to an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErasureStage {
    Before,
    /// `P0` has begun its share, and its message to `P1` is still in the outbox.
    During,
    After,
}

/// Executes the outputs of a partition, and returns its messages with their receivers.
fn take_messages(partition: &mut Partition) -> Vec<(PartitionId, Body)> {
    let mut messages = Vec::new();
    while let Some(output) = partition.poll_output().unwrap() {
        match output {
            Output::Persist { .. } => partition.handle(Input::Persisted, NOW).unwrap(),
            Output::Deliver { to, delivery } => messages.push((to, Body::Deliver(delivery))),
            Output::Acknowledge { to, ack } => messages.push((to, Body::OutboxAck(ack))),
            _ => {}
        }
    }
    messages
}

fn propose(partitions: &mut [Partition], to: PartitionId, body: Body) {
    partitions[to.0 as usize].handle(Input::Propose(Command::new(body)), NOW).unwrap();
}

/// Delivers messages and fires due timers until none is left.
fn run_until_idle(partitions: &mut [Partition]) {
    for _ in 0..1_000 {
        let messages: Vec<_> = partitions.iter_mut().flat_map(take_messages).collect();
        let has_due_timer = partitions.iter().any(|partition| partition.poll_timeout().is_some_and(|due| due <= NOW));
        if messages.is_empty() && !has_due_timer {
            return;
        }
        for (to, body) in messages {
            propose(partitions, to, body);
        }
        for partition in &mut *partitions {
            partition.handle(Input::Wake, NOW).unwrap();
        }
    }
    panic!("the partitions never become idle");
}

fn elect(partitions: &mut [Partition]) {
    for partition in &mut *partitions {
        partition.handle(Input::Features(codec::features()), NOW).unwrap();
        partition.handle(Input::Campaign, NOW).unwrap();
    }
    run_until_idle(partitions);
}

fn row_count<T: Table>(partition: &Partition) -> usize {
    let (from, to) = T::whole();
    let mut count = 0;
    let scanned = partition.view().scan_bytes::<T>(&from, &to, &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    count
}

/// Returns a turn that leaves state and a stored result.
fn first_turn(key: &str, unique: u128) -> Turn {
    let id = InvocationId { partition_key: PartitionKey::of(key), unique };
    let id = Bytes::copy_from_slice(&id.to_bytes());
    let target = Target {
        service: "Customer".into(),
        handler: "open".into(),
        key: Some(key.into()),
        access: Access::Exclusive.into(),
        form: Form::Turn.into(),
        ..Target::default()
    };
    let invoke = Invoke {
        id: id.clone(),
        target: Some(target),
        idempotency_key: Some("first".into()),
        retention_ms: 60_000,
        ..Invoke::default()
    };
    Turn {
        id,
        accept: Some(Box::new(invoke)),
        activation: 1,
        base: Some(StateVersion::default()),
        changes: vec![FieldChange { field: "visits".into(), value: Some("1".into()) }],
        outcome: Some(Outcome::success("1".into())),
        ..Turn::default()
    }
}

/// Returns two partitions at `stage` of an erasure of all their keys.
fn partitions_at(stage: ErasureStage) -> [Partition; 2] {
    let mut partitions = [P0, P1].map(|id| {
        let tables = Overlay::new(id.0, Arc::new(MemState::new()));
        Partition::open(PartitionSettings::single(id, 2), MemLog::new().recover(id.0).unwrap(), tables).unwrap()
    });
    elect(&mut partitions);
    for number in 0..ERASED_KEYS {
        let key = format!("ada{number}");
        propose(&mut partitions, PartitionId::of(PartitionKey::of(&key), 2), Body::Turn(first_turn(&key, number + 1)));
    }
    run_until_idle(&mut partitions);
    if stage == ErasureStage::Before {
        return partitions;
    }
    start_erasure(&mut partitions);
    if stage == ErasureStage::During {
        take_messages(&mut partitions[0]);
        assert_eq!(partitions.each_ref().map(row_count::<ActiveErasures>), [1, 0]);
    } else {
        run_until_idle(&mut partitions);
    }
    partitions
}

fn start_erasure(partitions: &mut [Partition]) {
    let keys = KeySelection::prefix("Customer", "ada");
    let start = Some(Erasure { id: ErasureId::new(NOW, 1).to_bytes(), keys, started_by: Bytes::new() });
    propose(partitions, P0, Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() })));
}

async fn save_at(repository: &Repository, id: PartitionId, stage: ErasureStage) {
    save_partition(repository, id, &mut partitions_at(stage), Vec::new()).await;
}

/// Saves the partition `id` together with further `rows`.
async fn save_partition(repository: &Repository, id: PartitionId, all: &mut [Partition], mut rows: Rows) {
    let exported = all[id.0 as usize].export().unwrap().unwrap();
    let meta = SnapshotMeta {
        kind: SnapshotKind::Partition,
        partition: id,
        index: exported.point.index,
        term: exported.point.term,
        log_time: exported.log_time,
        state_hash: exported.state_hash,
        node_id: 1,
        features: codec::features(),
        created_at: NOW,
        cut: 0,
        founded_at: 0,
    };
    rows.extend(exported.rows.page(None, usize::MAX).unwrap());
    rows.sort();
    repository.create(meta, rows.into_iter().map(Ok::<_, std::convert::Infallible>)).await.unwrap();
}

#[tokio::test]
async fn restore_undoes_a_later_erasure_and_finishes_a_running_one() {
    use ErasureStage::{After, Before, During};

    let [first, second] = partitions_at(Before).each_ref().map(row_count::<Objects>);
    assert!(first > 0 && second > 0, "{first} and {second} keys");
    for (stages, lost_messages, kept) in [
        ([Before, Before], 0, [first, second]),
        ([During, During], 0, [0, 0]),
        ([After, After], 0, [0, 0]),
        // Mixed snapshots lose the message that erases the keys of `P1`.
        ([After, Before], 1, [0, second]),
    ] {
        let repository = repository().await;
        let folder = tempfile::tempdir().unwrap();
        save_at(&repository, P0, stages[0]).await;
        save_at(&repository, P1, stages[1]).await;
        let report = restore(&repository, &options(folder.path())).await.unwrap();
        assert_eq!(report.erasures.unsupported.is_empty(), lost_messages == 0, "{stages:?}");
        assert_eq!(report.lost(), lost_messages, "{stages:?}");
        let mut found = Found::open(folder.path());
        let mut partitions = [P0, P1].map(|id| found.partition(id));
        elect(&mut partitions);
        assert_eq!(partitions.each_ref().map(row_count::<Objects>), kept, "{stages:?}");
        assert_eq!(partitions.each_ref().map(row_count::<Completions>), kept, "{stages:?}");
        assert_eq!(partitions.each_ref().map(row_count::<ActiveErasures>), [0, 0], "{stages:?}");
    }
}

#[tokio::test]
async fn only_mismatched_snapshots_list_prepared_turns_and_record_claims_again() {
    let fields = vec![IndexField::new("visits", ValueKind::Any)];
    let index = IndexDefinition {
        service: "Customer".into(),
        name: "by_visits".into(),
        fields,
        is_unique: true,
        ..Default::default()
    };
    let mut saved = partitions_at(ErasureStage::Before);
    for id in [P0, P1] {
        propose(&mut saved, id, Body::Index(Box::new(IndexCommand::adding(index.clone(), IndexOrigin::Code))));
    }
    run_until_idle(&mut saved);
    let unreleased = UniqueValue::of(index.id(), &index, "gone", Some(b"2")).unwrap();
    let turn = InvocationId { partition_key: PartitionKey(1), unique: 99 };
    for lost in [0, 1] {
        let repository = repository().await;
        let folder = tempfile::tempdir().unwrap();
        let rows = vec![
            row::<Claims>(&(unreleased, "gone".to_owned()), &ClaimRow::default()),
            row::<Duplicates>(&unreleased, &Empty {}),
            row::<Prepared>(&turn, &PreparedRow::default()),
            sequences(Direction::Sent, P0, lost),
        ];
        save_partition(&repository, P0, &mut saved, rows).await;
        save_partition(&repository, P1, &mut saved, Vec::new()).await;
        let risks = restore(&repository, &options(folder.path())).await.unwrap().transactions;
        let listed = risks.map(|risks| (risks.prepared[0].id, Vec::from_iter(risks.unique_fields)));
        assert_eq!(listed, (lost > 0).then(|| (turn, vec!["Customer.visits".to_owned()])));

        let mut found = Found::open(folder.path());
        let mut partitions = [P0, P1].map(|id| found.partition(id));
        elect(&mut partitions);
        // All objects have the same value.
        let kept = usize::from(lost == 0);
        assert_eq!(partitions.iter().map(row_count::<Claims>).sum::<usize>(), ERASED_KEYS as usize + kept);
        assert_eq!(partitions.iter().map(row_count::<Duplicates>).sum::<usize>(), 1 + kept);
    }
}
