//! The continuous log beside saved folders, damage and erasures. Entry `n` of each group is from second `n`.

mod clocks;
mod meta;

use std::ops::RangeInclusive;
use std::sync::Arc;

use abide_model::access::{AuditClass, AuditRow, TokenRow};
use abide_model::codec;
use abide_model::command::{Body, Command, Deliver, Entry, OutboxBody, OutboxMessage};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, ErasureMessage, ErasureRow, KeySelection};
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{AccessTokens, AuditEntries, Cluster, ClusterRow, Erasures};
use abide_model::view::View as _;
use abide_restore::{
    CheckedPeriod, CopyOptions, ErasureDecision, ErasureScope, LogUse, ReplayOptions, Report, RestoreOptions,
    SavedErasures, UndoneErasures, copy, restore, resume, verify,
};
use abide_snapshot::{
    Depth, ErasureBatch, LogGap, LogRun, MemoryStore, Repository, SavedEntry, Segment, SnapshotMeta, Timeline,
};
use abide_storage::{DataDir, StateStore as _, load_rows};
use bytes::Bytes;

use super::{ErasureStage, Found, NOW, P0, P1, Rows, options, partitions_at, repository, row, save_as, snapshot_meta};

const FOUNDED_AT: u64 = 7;
const GROUPS: [PartitionId; 3] = [P0, P1, PartitionId::META];

/// Saves all groups at `index`. The cut 0 stands for the copy of a folder, which is made much later.
async fn save_all(repository: &Repository, index: u64, cut: u64, meta_rows: Rows) {
    for (id, rows) in GROUPS.into_iter().zip([Vec::new(), Vec::new(), meta_rows]) {
        let meta = snapshot_meta(id, index, cut, codec::features());
        let created_at = if cut == 0 { Millis(900_000) } else { meta.created_at };
        save_as(repository, SnapshotMeta { founded_at: FOUNDED_AT, created_at, ..meta }, rows).await;
    }
}

/// Returns a log that begins with a cut at entry 10.
async fn logged(meta_rows: Rows) -> Repository {
    let repository = repository().await;
    repository.put_gap(FOUNDED_AT, LogGap::start(Millis(1))).await.unwrap();
    save_all(&repository, 10, 1, meta_rows).await;
    repository
}

async fn upload(repository: &Repository, indexes: RangeInclusive<u64>) {
    for index in indexes {
        let mut segment = Segment::new(FOUNDED_AT);
        for id in GROUPS {
            let mut run = LogRun::new(id, index - 1, vec![SavedEntry { term: 4, data: Bytes::new() }]);
            run.complete_at = index * 1000;
            segment.runs.push(run);
        }
        repository.put_segment(&segment, Millis(index * 1000), 0).await.unwrap();
    }
}

/// Damages a segment, and returns its key.
async fn damage(repository: &Repository, index: u64) -> String {
    let key = format!("old/log/{FOUNDED_AT:013}/0000000/{:013}-{:016x}", index * 1000, 0);
    repository.store().put(&key, "junk".into()).await.unwrap();
    key
}

async fn record_erasure(repository: &Repository, founded_at: u64, unique: u64, key: &str) -> ErasureId {
    let id = ErasureId::new(NOW, unique.into());
    let erasure = Erasure { id: id.to_bytes(), keys: KeySelection::key("Account", key), ..Erasure::default() };
    let stored_names = [("Wallet".to_owned(), "Account".to_owned())].into();
    repository
        .put_erasures(&ErasureBatch { founded_at, erasures: vec![erasure], stored_names }, NOW, unique)
        .await
        .unwrap();
    id
}

/// Replaces the segment of entry `index` with one in which `P1` applies `body`.
async fn log_command(repository: &Repository, index: u64, body: Body) {
    let entry = Entry { proposed_at: index * 1000, commands: vec![Command::new(body)], ..Entry::default() };
    let mut segment = Segment::new(FOUNDED_AT);
    segment.runs.push(
        LogRun::new(P1, index - 1, vec![SavedEntry { term: 4, data: codec::encode(&entry) }]).compress().unwrap(),
    );
    repository.put_segment(&segment, Millis(index * 1000), 0).await.unwrap();
}

fn erasure_of(id: ErasureId) -> Erasure {
    Erasure { id: id.to_bytes(), keys: KeySelection::key("Account", "ada"), ..Erasure::default() }
}

/// Saves a cut whose tables have finished an erasure, without a record.
async fn save_erased(repository: &Repository, index: u64, cut: u64, id: ErasureId) {
    for partition in [P0, P1] {
        let meta = SnapshotMeta { founded_at: FOUNDED_AT, ..snapshot_meta(partition, index, cut, codec::features()) };
        let finished = ErasureRow { finished_at: 1, ..ErasureRow::default() };
        save_as(repository, meta, vec![row::<Erasures>(&id, &finished)]).await;
    }
}

#[tokio::test]
async fn unrecorded_erasure_in_the_log_is_repeated_beyond_a_damaged_segment() {
    let id = ErasureId::new(Millis(18_000), 1);
    let by_operator =
        Body::Erasure(Box::new(ErasureCommand { start: Some(erasure_of(id)), ..ErasureCommand::default() }));
    let message = ErasureMessage { erasure: erasure_of(id), ..ErasureMessage::default() };
    let messages = vec![OutboxMessage::new(OutboxBody::Erase(Box::new(message)))];
    let by_handler = Body::Deliver(Deliver { from: P0.0, first: 1, messages, cut: 0 });
    for body in [by_operator, by_handler] {
        let repository = logged(Vec::new()).await;
        upload(&repository, 11..=20).await;
        log_command(&repository, 18, body).await;
        let damaged = damage(&repository, 16).await;
        let early = |options: &mut RestoreOptions| options.as_of = Some(Millis(12_000));
        let erasures = report(&repository, early).await.erasures;
        assert_eq!(erasures.repeated, [id]);
        assert!(erasures.damage.unwrap().contains(&damaged));

        // The search for the keys goes back beyond the newest cut.
        save_erased(&repository, 90, 2, id).await;
        assert_eq!(report(&repository, early).await.erasures.repeated, [id]);
    }
}

#[tokio::test]
async fn unrecorded_erasure_only_in_a_cut_is_refused_unless_undone() {
    const DAY_SECONDS: u64 = 24 * 60 * 60;
    let repository = logged(Vec::new()).await;
    let id = ErasureId::new(Millis(18_000), 1);
    save_erased(&repository, 20, 2, id).await;
    // The newest cut has forgotten the erasure.
    save_all(&repository, 8 * DAY_SECONDS, 3, Vec::new()).await;
    let folder = tempfile::tempdir().unwrap();
    let early = RestoreOptions { as_of: Some(Millis(10_000)), ..options(folder.path()) };
    let error = restore(&repository, &early).await.unwrap_err();
    assert!(error.code() == "RS014" && error.to_string().contains(&format!("--undo-erasure {id}")), "{error}");
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);

    let undone = report(&repository, |options| {
        options.as_of = early.as_of;
        options.replay.undone_erasures.ids.insert(id);
    });
    assert!(undone.await.erasures.repeated.is_empty());
    assert!(report(&repository, |options| options.as_of = Some(Millis(20_000))).await.erasures.repeated.is_empty());
}

async fn report(repository: &Repository, change: impl FnOnce(&mut RestoreOptions)) -> Report {
    let folder = tempfile::tempdir().unwrap();
    let mut options = options(folder.path());
    change(&mut options);
    restore(repository, &options).await.unwrap()
}

async fn checked(repository: &Repository) -> Vec<CheckedPeriod> {
    let cuts = repository.cuts().await.unwrap();
    let range = repository.log_ranges(&cuts).await.unwrap()[0];
    verify(repository, &cuts, range, tempfile::tempdir().unwrap().path()).await.unwrap()
}

fn token(name: &str) -> (Bytes, Bytes) {
    row::<AccessTokens>(&name.to_owned(), &TokenRow { hash: name.into(), ..TokenRow::default() })
}

#[tokio::test]
async fn saved_folder_behind_the_log_neither_replaces_nor_hides_it() {
    let repository = logged(vec![token("kept")]).await;
    upload(&repository, 11..=15).await;
    save_all(&repository, 12, 0, vec![token("revoked")]).await;
    let default = report(&repository, |_| {}).await;
    assert_eq!(default.tokens, ["kept"]);
    assert_eq!(default.meta_created_at, Some(Millis(15_000)));

    let newest = report(&repository, |options| options.newest_of_each = true).await;
    assert!(newest.partitions.iter().all(|restored| restored.is_behind_log) && newest.tokens.is_empty());
    assert_eq!(newest.span().0, newest.partitions[0].log_time);
}

#[tokio::test]
async fn saved_folder_ahead_of_the_log_supplies_its_revocations() {
    let repository = logged(vec![token("kept"), token("revoked")]).await;
    upload(&repository, 11..=15).await;
    save_all(&repository, 20, 0, vec![token("kept")]).await;
    assert_eq!(report(&repository, |_| {}).await.tokens, ["kept"]);
    assert!(!report(&repository, |options| options.newest_of_each = true).await.partitions[0].is_behind_log);
}

#[tokio::test]
async fn saved_folder_is_spared_the_erasures_of_earlier_foundings() {
    let folder = tempfile::tempdir().unwrap();
    restore(&logged(vec![token("any")]).await, &options(folder.path())).await.unwrap();
    let found = Found::open(folder.path());
    let cluster = ClusterRow { features: codec::features(), created_at: FOUNDED_AT + 1, ..ClusterRow::default() };
    load_rows(&*found.state, PartitionId::META.0, 0, [row::<Cluster>(&(), &cluster)]).unwrap();
    found.state.sync().unwrap();
    drop(found);
    let store = Arc::new(MemoryStore::default());
    copy(store.clone(), &CopyOptions { data: folder.path().into(), allow_incomplete: false, now: NOW }).await.unwrap();

    let saved = Repository::open(store, "new").await.unwrap();
    record_erasure(&saved, FOUNDED_AT, 1, "undone").await;
    let later = record_erasure(&saved, FOUNDED_AT + 1, 2, "erased").await;
    assert_eq!(report(&saved, |_| {}).await.erasures.repeated, [later]);
}

async fn restore_as(parent: &Repository, id: &str) -> Repository {
    restore_at(parent, id, Millis(0)).await
}

/// Restores `parent` as `id`, and records that in the store as its first node would.
async fn restore_at(parent: &Repository, id: &str, began_at: Millis) -> Repository {
    let folder = tempfile::tempdir().unwrap();
    let replay = ReplayOptions { began_at, ..ReplayOptions::default() };
    restore(parent, &RestoreOptions { cluster_id: id.into(), replay, ..options(folder.path()) }).await.unwrap();
    let note = DataDir::restore_note(folder.path()).unwrap().unwrap();
    let child = Repository::open_or_create(Arc::clone(parent.store()), id, 2).await.unwrap();
    child.claim(&Timeline::from_stored(note.into()).unwrap()).await.unwrap();
    child
}

async fn remove_folder(repository: &Repository, folder: &str) {
    for object in repository.store().list(folder, Depth::All, None).await.unwrap().objects {
        repository.store().delete(&object.key).await.unwrap();
    }
}

async fn refusal(repository: &Repository) -> String {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let error = restore(repository, &options(&data)).await.unwrap_err();
    assert!(error.code() == "RS014" && !data.exists(), "{error}");
    error.to_string()
}

async fn refusal_at_startup(repository: &Repository) -> String {
    let folder = tempfile::tempdir().unwrap();
    let outcome = resume(Arc::clone(repository.store()), folder.path(), "disk", ReplayOptions::default()).await;
    outcome.map(drop).unwrap_err().to_string()
}

async fn repeated_after(repository: &Repository, other: &str, decision: ErasureDecision) -> Vec<ErasureId> {
    report(repository, |options| options.replay.other_clusters = [(other.to_owned(), decision)].into())
        .await
        .erasures
        .repeated
}

#[tokio::test]
async fn erasure_in_a_restored_cluster_needs_a_decision_whoever_has_saved_last() {
    let old = logged(Vec::new()).await;
    let child = restore_as(&old, "child").await;
    let id = record_erasure(&child, FOUNDED_AT + 1, 1, "ada").await;
    // The last save of the parent is more than a week after the erasure.
    let much_later = NOW.0 / 1000 + 8 * 24 * 60 * 60;
    for (saver, index, cut) in [(&child, 12, 2), (&old, 20, 2), (&old, much_later, 3)] {
        save_all(saver, index, cut, Vec::new()).await;
        let text = refusal(&old).await;
        assert!(text.contains(&format!("child ({id})")) && text.contains("--repeat-erasures-of"), "{text}");
        assert_eq!(repeated_after(&old, "child", ErasureDecision::Repeat).await, [id]);
        assert_eq!(repeated_after(&old, "child", ErasureDecision::Ignore).await, []);
    }

    let undone = UndoneErasures::default();
    let [tables, _] = partitions_at(ErasureStage::Before);
    for (scope, expected) in [(ErasureScope::Own, None), (ErasureScope::WithRelatives, Some(id))] {
        let saved = SavedErasures::read_selected(&old, scope, FOUNDED_AT, Millis(0), &undone, |_| true).await.unwrap();
        assert_eq!(saved.covering("Account", "ada", tables.view(), Millis(0)).unwrap(), expected);
    }
}

#[tokio::test]
async fn erasure_of_a_parent_after_the_restore_hides_its_key_in_the_past_of_the_child() {
    let undone = UndoneErasures::default();
    let [tables, _] = partitions_at(ErasureStage::Before);
    let [before, after] = [NOW.0 - 1, NOW.0 + 1];
    for (restored_at, founded_at, is_hidden) in [(before, before, true), (before, after, true), (after, after, false)] {
        let old = logged(Vec::new()).await;
        let child = restore_at(&old, "child", Millis(restored_at)).await;
        let mut head = child.timeline().await.unwrap().unwrap();
        head.number += 1;
        head.restored_at.push(after + 1);
        child.claim(&head).await.unwrap();
        let erasure = record_erasure(&old, FOUNDED_AT, 1, "ada").await;
        let expected = is_hidden.then_some(erasure);
        let scope = ErasureScope::WithRelatives;
        let saved = SavedErasures::read_selected(&child, scope, founded_at, NOW, &undone, |_| true).await.unwrap();
        assert_eq!(saved.covering("Account", "ada", tables.view(), Millis(0)).unwrap(), expected);
    }
}

#[tokio::test]
async fn record_before_all_own_snapshots_stays_while_a_relative_has_the_data() {
    let old = logged(Vec::new()).await;
    let child = restore_as(&old, "child").await;
    save_all(&child, 12, 2, Vec::new()).await;
    Repository::open_or_create(Arc::clone(old.store()), "stranger", 2).await.unwrap();
    let id = record_erasure(&old, FOUNDED_AT, 1, "ada").await;
    for object in old.store().list("old/", Depth::All, None).await.unwrap().objects {
        if object.key.contains("/snapshots/") {
            old.store().delete(&object.key).await.unwrap();
        }
    }
    save_all(&old, NOW.0 / 1000 + 8 * 24 * 60 * 60, 3, Vec::new()).await;
    let cuts = old.cuts().await.unwrap();
    old.collect_erasures(&cuts).await.unwrap();
    assert!(refusal(&child).await.contains(&format!("old ({id})")));

    old.store().put("child/head", "damaged".into()).await.unwrap();
    assert!(old.collect_erasures(&cuts).await.unwrap_err().to_string().contains("child/head"));
    assert_eq!(old.store().list("old/erasures/", Depth::All, None).await.unwrap().objects.len(), 1);

    remove_folder(&old, "child/").await;
    old.collect_erasures(&cuts).await.unwrap();
    assert!(old.store().list("old/erasures/", Depth::All, None).await.unwrap().objects.is_empty());
}

#[tokio::test]
async fn inherited_erasure_or_that_of_a_stranger_needs_no_decision() {
    let old = logged(Vec::new()).await;
    let own = record_erasure(&old, FOUNDED_AT, 1, "ada").await;
    record_erasure(&restore_as(&old, "child").await, FOUNDED_AT + 1, 1, "ada").await;
    let stranger = Repository::open_or_create(Arc::clone(old.store()), "stranger", 2).await.unwrap();
    record_erasure(&stranger, FOUNDED_AT + 1, 2, "bob").await;
    let erasures = report(&old, |_| {}).await.erasures;
    assert!(erasures.repeated == [own] && erasures.damage.is_none(), "{erasures:?}");

    old.store().put("stranger/head", "junk".into()).await.unwrap();
    assert!(report(&old, |_| {}).await.erasures.damage.unwrap().contains("stranger/head"));
}

#[tokio::test]
async fn unrecorded_erasure_of_a_relative_needs_a_decision_without_their_link() {
    let old = logged(Vec::new()).await;
    let link = restore_as(&old, "link").await;
    save_all(&link, 12, 2, Vec::new()).await;
    let grandchild = restore_as(&link, "grandchild").await;
    remove_folder(&old, "link/").await;
    let id = ErasureId::new(Millis(18_000), 1);
    save_erased(&grandchild, 20, 3, id).await;
    assert!(refusal(&old).await.contains(&format!("grandchild ({id})")));

    let later = record_erasure(&old, FOUNDED_AT, 2, "bob").await;
    assert!(refusal(&grandchild).await.contains(&format!("old ({later})")));
}

#[tokio::test]
async fn saved_folder_of_an_earlier_founding_decides_no_revocation() {
    let repository = logged(vec![token("new")]).await;
    upload(&repository, 11..=15).await;
    let earlier = snapshot_meta(PartitionId::META, 83, 0, codec::features());
    save_as(&repository, SnapshotMeta { founded_at: FOUNDED_AT - 1, ..earlier }, vec![token("leaked")]).await;
    assert_eq!(report(&repository, |_| {}).await.tokens, ["new"]);
}

#[tokio::test]
async fn repeated_erasure_removes_its_key_from_the_audit_log_under_each_name_of_its_type() {
    fn redact(entry: &AuditRow, is_erased: &dyn Fn(Option<&str>, &str) -> bool) -> Option<AuditRow> {
        let (service, key) = entry.path.split_once('/')?;
        is_erased(Some(service), key).then(AuditRow::default)
    }
    let entry = |number: u64, key: &str| {
        row::<AuditEntries>(&(AuditClass::Operation, number), &AuditRow { path: key.into(), ..AuditRow::default() })
    };
    let repository =
        logged(vec![entry(0, "Account/ada"), entry(1, "Wallet/ada"), entry(2, "Wallet/bob"), entry(3, "Cart/ada")])
            .await;
    let id = record_erasure(&repository, FOUNDED_AT, 1, "ada").await;
    let folder = tempfile::tempdir().unwrap();
    let mut options = options(folder.path());
    options.replay.redactor = Some(redact);
    restore(&repository, &options).await.unwrap();
    let found = Found::open(folder.path());
    let meta = found.view(PartitionId::META);
    let path = |number: u64| meta.get::<AuditEntries>(&(AuditClass::Operation, number)).unwrap().unwrap().path;
    assert_eq!([0, 1, 2, 3].map(path), ["", "", "Wallet/bob", "Cart/ada"]);
    assert!(found.view(P1).get::<Erasures>(&id).unwrap().is_some());
}

#[tokio::test]
async fn unknown_undone_erasure_is_refused_before_the_folder_exists() {
    let folder = tempfile::tempdir().unwrap();
    let mut options = options(&folder.path().join("data"));
    options.replay.undone_erasures.ids.insert(ErasureId::new(NOW, 1));
    assert_eq!(restore(&logged(Vec::new()).await, &options).await.unwrap_err().code(), "RS014");
    assert!(!options.data.exists());
}

#[tokio::test]
async fn selected_erasures_omit_other_keys_and_accept_an_unfinished_undone_one() {
    let repository = logged(Vec::new()).await;
    let wanted = record_erasure(&repository, FOUNDED_AT, 2, "ada").await;
    record_erasure(&repository, FOUNDED_AT, 3, "bob").await;
    let undone = UndoneErasures { ids: [ErasureId::new(NOW, 1)].into(), all: false };
    let read = SavedErasures::read_selected(&repository, ErasureScope::Own, FOUNDED_AT, Millis(0), &undone, |keys| {
        keys.key == "ada"
    });
    let mut saved = read.await.unwrap();
    assert!(saved.check_undone().is_err());
    let [erasing, _] = partitions_at(ErasureStage::During);
    saved.add_active(erasing.view()).unwrap();
    saved.check_undone().unwrap();
    let covering = |key| saved.covering("Account", key, erasing.view(), Millis(0)).unwrap();
    assert_eq!([covering("ada"), covering("bob")], [Some(wanted), None]);
}

#[tokio::test]
async fn verify_names_each_damaged_segment_and_resumes_at_the_next_cut() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=30).await;
    save_all(&repository, 20, 2, Vec::new()).await;
    assert_eq!(
        checked(&repository).await,
        [CheckedPeriod { from: Millis(10_000), until: Millis(30_000), fault: None }]
    );

    let keys = [damage(&repository, 13).await, damage(&repository, 25).await];
    let periods = checked(&repository).await;
    let seconds = periods.iter().map(|period| (period.from.0 / 1000, period.until.0 / 1000, period.fault.is_some()));
    assert_eq!(Vec::from_iter(seconds), [(10, 12, false), (12, 20, true), (20, 24, false), (24, 30, true)]);
    for (key, fault) in keys.iter().zip(periods.iter().filter_map(|period| period.fault.as_ref())) {
        assert!(fault.contains(key), "{fault}");
    }
}

#[tokio::test]
async fn verify_reports_a_damaged_snapshot_of_meta() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=12).await;
    for object in repository.store().list("old/", Depth::All, None).await.unwrap().objects {
        if object.key.contains("/parts/") && !object.key.contains("/p000") {
            repository.store().put(&object.key, "junk".into()).await.unwrap();
        }
    }
    assert!(checked(&repository).await[0].fault.is_some());
}

#[tokio::test]
async fn verify_reports_a_damaged_record_of_erasures() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=12).await;
    let key = "old/erasures/0000000011000-0";
    repository.store().put(key, "junk".into()).await.unwrap();
    assert!(checked(&repository).await[0].fault.as_ref().is_some_and(|fault| fault.contains(key)));
}

async fn code_at(repository: &Repository, second: u64) -> Option<&'static str> {
    let folder = tempfile::tempdir().unwrap();
    let options = RestoreOptions { as_of: Some(Millis(second * 1000)), ..options(folder.path()) };
    restore(repository, &options).await.err().map(|error| error.code())
}

#[tokio::test]
async fn later_founding_without_a_cut_is_a_hole() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=12).await;
    repository.put_gap(20_000, LogGap::start(Millis(20_000))).await.unwrap();
    assert_eq!([code_at(&repository, 19).await, code_at(&repository, 21).await], [None, Some("RS012")]);
    assert!(refusal_at_startup(&repository).await.contains("missing or damaged"));
}

#[tokio::test]
async fn log_that_ends_before_a_later_cut_has_a_hole() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=12).await;
    save_all(&repository, 20, 2, Vec::new()).await;
    assert_eq!([code_at(&repository, 12).await, code_at(&repository, 15).await], [None, Some("RS012")]);
}

#[tokio::test]
async fn log_without_its_start_mark_is_refused_at_startup() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=12).await;
    remove_folder(&repository, &format!("old/log/{FOUNDED_AT:013}/gaps/")).await;
    assert!(refusal_at_startup(&repository).await.contains("missing or damaged"));
}

#[tokio::test]
async fn earlier_segment_from_a_clock_that_was_ahead_extends_no_restore() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=12).await;
    let mut segment = Segment::new(FOUNDED_AT);
    segment.runs.extend(GROUPS.map(|id| LogRun::new(id, 10, Vec::new())));
    segment.runs.iter_mut().for_each(|run| run.complete_at = 900_000);
    repository.put_segment(&segment, Millis(900_000), 0).await.unwrap();
    assert_eq!(report(&repository, |_| {}).await.replayed.unwrap().until, Millis(12_000));
}

#[tokio::test]
async fn saved_folder_records_its_unsaved_erasures_beside_earlier_snapshots() {
    let repository = logged(vec![token("any")]).await;
    let folder = tempfile::tempdir().unwrap();
    restore(&repository, &RestoreOptions { cluster_id: "old".into(), ..options(folder.path()) }).await.unwrap();
    let found = Found::open(folder.path());
    let cluster = ClusterRow { features: codec::features(), created_at: FOUNDED_AT, ..ClusterRow::default() };
    load_rows(&*found.state, PartitionId::META.0, 0, [row::<Cluster>(&(), &cluster)]).unwrap();
    found.state.sync().unwrap();
    drop(found);
    let id = ErasureId::new(NOW, 1);
    let unsaved = ErasureBatch { erasures: vec![erasure_of(id)], ..ErasureBatch::default() };
    DataDir::write_unsaved_erasures(folder.path(), Some(&unsaved.to_stored())).unwrap();
    let saving = CopyOptions { data: folder.path().into(), allow_incomplete: false, now: NOW };
    copy(Arc::clone(repository.store()), &saving).await.unwrap();
    assert_eq!(report(&repository, |_| {}).await.erasures.repeated, [id]);

    let empty = Arc::new(MemoryStore::default());
    copy(empty.clone(), &saving).await.unwrap();
    assert!(empty.keys().iter().all(|key| !key.contains("/erasures/")), "a record names the erased key");
}

#[tokio::test]
async fn cut_from_a_clock_that_was_behind_serves_no_earlier_moment() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=15).await;
    for id in GROUPS {
        let meta = snapshot_meta(id, 20, 2, codec::features());
        save_as(&repository, SnapshotMeta { founded_at: FOUNDED_AT, created_at: Millis(2_000), ..meta }, vec![]).await;
    }
    for log in [LogUse::Horizon, LogUse::Ignore] {
        let earlier = report(&repository, |options| {
            options.as_of = Some(Millis(12_000));
            options.replay.log = log;
        });
        let earlier = earlier.await;
        assert!(earlier.cut == Some(1) && earlier.has_doubtful_date, "{earlier:?}");
        assert!(log == LogUse::Ignore || earlier.meta_created_at == Some(Millis(12_000)), "{earlier:?}");
    }
    assert_eq!(report(&repository, |_| {}).await.cut, Some(2));
}

#[tokio::test]
async fn log_that_began_after_the_last_cut_allows_a_restore_at_startup() {
    let repository = logged(Vec::new()).await;
    repository.put_gap(FOUNDED_AT, LogGap::start(Millis(12_000))).await.unwrap();
    upload(&repository, 12..=12).await;
    let folder = tempfile::tempdir().unwrap();
    let outcome = resume(Arc::clone(repository.store()), folder.path(), "disk", ReplayOptions::default()).await;
    assert_eq!(outcome.unwrap().unwrap().cut, Some(1));
}

#[tokio::test]
async fn entry_beyond_the_horizon_is_reported_until_it_is_used() {
    let repository = logged(Vec::new()).await;
    upload(&repository, 11..=12).await;
    let entry = Entry { proposed_at: 12_500, ..Entry::default() };
    let mut segment = Segment::new(FOUNDED_AT);
    segment.runs.push(LogRun::new(P1, 12, vec![SavedEntry { term: 4, data: codec::encode(&entry) }]));
    segment.runs[0].read_at = 13_000;
    repository.put_segment(&segment, Millis(13_000), 0).await.unwrap();
    for (log, expected) in [(LogUse::Horizon, Some(Millis(12_000))), (LogUse::Everything, None)] {
        let replayed = report(&repository, |options| options.replay.log = log).await.replayed.unwrap();
        assert_eq!(replayed.unused_until, expected);
    }
}
