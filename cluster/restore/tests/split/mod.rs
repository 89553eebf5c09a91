//! Restores two partitions into six.

use std::collections::BTreeSet;

use abide_model::command::OutboxBody;
use abide_model::erasure::Removal;
use abide_model::feed::{FeedCommand, FeedItemKind, FeedScan, FeedScanEnd};
use abide_model::index::IndexPhase;
use abide_model::limits::NUMBERS_SKIPPED_MIN;
use abide_model::table::{
    Erasures, IndexCounts, IndexDefinitions, IndexRows, LetterBounds, LetterBoundsRow, LetterRow, Letters, Mailboxes,
    UnauditedErasures,
};
use abide_storage::generations;
use tempfile::TempDir;

use super::*;

const CHILDREN: u32 = 6;

struct DividedCluster {
    partitions: Vec<Partition>,
    _folder: TempDir,
}

impl DividedCluster {
    async fn restore(repository: &Repository) -> Self {
        let folder = tempfile::tempdir().unwrap();
        restore(repository, &dividing(folder.path())).await.unwrap();
        assert_eq!(DataDir::peek_identity(folder.path()).unwrap().unwrap().partitions, CHILDREN);
        let mut found = Found::open(folder.path());
        assert!(generations(&*found.state).unwrap().iter().all(|(_, generation)| *generation == 0));
        let open = |id: PartitionId| {
            let recovered = found.log.recover(id.0).unwrap();
            Partition::open(PartitionSettings::single(id, CHILDREN), recovered, found.view(id)).unwrap()
        };
        Self { partitions: (0..CHILDREN).map(PartitionId).map(open).collect(), _folder: folder }
    }

    /// Saves and divides running partitions, and runs the result until it is idle.
    async fn continuing(saved: &mut [Partition]) -> Self {
        let repository = repository().await;
        for id in [P0, P1] {
            save_partition(&repository, id, saved, Vec::new()).await;
        }
        let mut cluster = Self::restore(&repository).await;
        elect(&mut cluster.partitions);
        cluster
    }

    /// Divides an empty `P0`, and a `P1` with `rows`.
    async fn with_rows(rows: Rows) -> Self {
        let repository = repository().await;
        save(&repository, P0, 70, codec::features(), Vec::new()).await;
        save(&repository, P1, 70, codec::features(), rows).await;
        Self::restore(&repository).await
    }

    fn home(&self, key: &str) -> &Partition {
        &self.partitions[PartitionId::of(PartitionKey::of(key), CHILDREN).0 as usize]
    }

    fn all<T: Table>(&self) -> Vec<T::Value> {
        self.partitions.iter().flat_map(values::<T>).collect()
    }
}

fn dividing(data: &Path) -> RestoreOptions {
    RestoreOptions { partition_count: Some(CHILDREN), ..options(data) }
}

fn values<T: Table>(partition: &Partition) -> Vec<T::Value> {
    let (from, to) = T::whole();
    let mut values = Vec::new();
    let scanned = partition.view().scan_bytes::<T>(&from, &to, &mut |_, value| {
        values.push(value);
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    values
}

fn key_of_child(child: u32) -> String {
    let mut keys = (0..1_000).map(|number| format!("ada{number}"));
    keys.find(|key| PartitionId::of(PartitionKey::of(key), CHILDREN).0 == child).unwrap()
}

fn customer(key: &str) -> ObjectId {
    ObjectId { service: "Customer".into(), key: key.into() }
}

fn open_customer(partitions: &mut [Partition], key: &str) {
    let home = PartitionId::of(PartitionKey::of(key), partitions.len().try_into().unwrap());
    propose(partitions, home, Body::Turn(first_turn(key, 1_000)));
}

fn apply_everywhere(partitions: &mut [Partition], body: &Body) {
    for id in [P0, P1] {
        propose(partitions, id, body.clone());
    }
    run_until_idle(partitions);
}

fn feed_command() -> Body {
    Body::Feed(FeedCommand { service: "Customer".into(), drops: false, ..FeedCommand::default() })
}

/// Returns the keys of a whole pass over the feed, which must report no removal.
fn feed_keys(cluster: &DividedCluster) -> Vec<String> {
    let scan = FeedScan { service: "Customer".into(), limit: 1_000, ..FeedScan::default() };
    let mut keys = Vec::new();
    for partition in &cluster.partitions {
        let slice = scan.run(partition.view()).unwrap();
        assert_eq!(slice.end(), FeedScanEnd::CaughtUp);
        assert!(slice.items.iter().all(|item| item.kind() == FeedItemKind::Object), "{slice:?}");
        keys.extend(slice.items.into_iter().map(|item| item.key));
    }
    keys
}

#[tokio::test]
async fn invalid_order_is_refused_before_the_folder_exists() {
    let repository = repository().await;
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let counts =
        [0, 1, 3, 1_024, u32::MAX].map(|count| RestoreOptions { partition_count: Some(count), ..options(&data) });
    let kept_id = RestoreOptions { cluster_id: "old".into(), ..dividing(&data) };
    let left_out = RestoreOptions { without: [P0].into(), ..dividing(&data) };
    for options in counts.into_iter().chain([kept_id, left_out]) {
        assert_eq!(restore(&repository, &options).await.unwrap_err().code(), "RS009", "{options:?}");
        assert!(!data.exists());
    }
}

#[tokio::test]
async fn lost_message_or_row_without_owner_leaves_the_folder_empty() {
    for (code, row) in [
        ("RS010", sequences(Direction::Sent, P0, 1)),
        ("RS005", row::<Objects>(&customer(&key_of_child(0)), &ObjectRow::default())),
        ("RS005", (Bytes::from_static(&[0xF0]), Bytes::new())),
    ] {
        let repository = repository().await;
        let folder = tempfile::tempdir().unwrap();
        save(&repository, P0, 70, codec::features(), Vec::new()).await;
        save(&repository, P1, 70, codec::features(), vec![row]).await;
        assert_eq!(restore(&repository, &dividing(folder.path())).await.unwrap_err().code(), code);
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }
}

#[tokio::test]
async fn damaged_cut_leaves_no_row_in_any_child() {
    let repository = repository().await;
    let object = |child| row::<Objects>(&customer(&key_of_child(child)), &ObjectRow::default());
    save_for(&repository, P0, 70, 1, codec::features(), vec![object(1)]).await;
    let sound = save_for(&repository, P1, 70, 1, codec::features(), Vec::new()).await;
    save_for(&repository, P0, 80, 2, codec::features(), vec![object(2), sequences(Direction::Sent, P1, 9)]).await;
    // The snapshot lacks its applied row, which the restore notices after it has written the others.
    let meta = SnapshotMeta { index: 80, cut: 2, ..repository.manifest(sound).await.unwrap().meta };
    repository.create(meta, [Ok::<_, std::convert::Infallible>(object(5))].into_iter()).await.unwrap();
    let cluster = DividedCluster::restore(&repository).await;
    assert_eq!(cluster.partitions.iter().map(row_count::<Objects>).collect::<Vec<_>>(), [0, 1, 0, 0, 0, 0]);
}

#[tokio::test]
async fn backlog_of_several_pages_arrives_once_and_in_order_at_any_level() {
    const TAKEN: u64 = 4_080;
    const SENT: u64 = 4_200;
    let keys = [3, 5].map(key_of_child);
    let invoke = |seq: u64| first_turn(&keys[usize::from(seq % 2 == 1)], seq.into()).accept.unwrap();
    let message = |seq| row::<Outbox>(&(P1, seq), &OutboxMessage::new(OutboxBody::Invoke(invoke(seq))));
    for level in [1, codec::features()] {
        let repository = repository().await;
        let outbox = (1..=SENT).map(message).chain([sequences(Direction::Sent, P1, SENT)]);
        save(&repository, P0, 70, level, outbox.collect()).await;
        save(&repository, P1, 70, level, vec![sequences(Direction::Taken, P0, TAKEN)]).await;
        let cluster = DividedCluster::restore(&repository).await;
        for (key, first) in keys.iter().zip([TAKEN + 2, TAKEN + 1]) {
            let home = cluster.home(key);
            let queued = values::<Mailboxes>(home).into_iter().map(|slot| slot.invocation);
            assert!(queued.eq((first..=SENT).step_by(2).map(|seq| invoke(seq).id)));
            let incarnations: BTreeSet<_> = values::<Invocations>(home).iter().map(|row| row.incarnation).collect();
            let applied = values::<Applied>(home).remove(0);
            assert!(incarnations.into_iter().eq(1..=applied.last_incarnation));
            assert_eq!((applied.last_incarnation, applied.listed), ((SENT - TAKEN) / 2, true));
        }
        assert!(cluster.all::<Sequences>().is_empty() && cluster.all::<Outbox>().is_empty());
    }
}

#[tokio::test]
async fn running_or_finished_erasure_ends_in_every_child_and_counts_once() {
    for stage in [ErasureStage::During, ErasureStage::After] {
        let cluster = DividedCluster::continuing(&mut partitions_at(stage)).await;
        assert!(cluster.all::<Objects>().is_empty() && cluster.all::<Completions>().is_empty());
        let records = cluster.all::<Erasures>();
        assert_eq!(records.iter().filter(|record| record.finished_at > 0).count(), CHILDREN as usize);
        assert_eq!(records.iter().map(|record| u128::from(record.removed.objects)).sum::<u128>(), ERASED_KEYS);
        assert_eq!(cluster.all::<UnauditedErasures>().len(), 1);
    }
}

#[tokio::test]
async fn backfills_in_progress_finish_with_all_objects_and_unusual_keys() {
    let mut saved = partitions_at(ErasureStage::Before);
    let keys = (0..200).flat_map(|number| ["\0\0", "é", "⟦acme⟧"].map(|prefix| format!("{prefix}{number}")));
    for key in keys.chain([String::new()]) {
        open_customer(&mut saved, &key);
    }
    run_until_idle(&mut saved);
    let objects: usize = saved.iter().map(row_count::<Objects>).sum();
    let index = |name: &str, fields: &[&str]| IndexDefinition {
        service: "Customer".into(),
        name: name.into(),
        fields: fields.iter().map(|field| IndexField::new(*field, ValueKind::Any)).collect(),
        ..IndexDefinition::default()
    };
    let counted = IndexDefinition { is_counted: true, ..index("counted", &["visits", "absent"]) };
    let unique = IndexDefinition { is_unique: true, ..index("unique", &["visits"]) };
    for index in [counted, unique] {
        apply_everywhere(&mut saved, &Body::Index(Box::new(IndexCommand::adding(index, IndexOrigin::Code))));
    }
    apply_everywhere(&mut saved, &feed_command());
    assert!(saved.iter().flat_map(values::<IndexDefinitions>).all(|row| row.phase() == IndexPhase::Building));

    let mut cluster = DividedCluster::continuing(&mut saved).await;
    for partition in &mut cluster.partitions {
        partition.handle(Input::Wake, NOW.plus(1_000)).unwrap();
    }
    run_until_idle(&mut cluster.partitions);
    for partition in &cluster.partitions {
        let own = row_count::<Objects>(partition);
        assert_eq!(row_count::<IndexRows>(partition), 2 * own);
        assert_eq!(values::<IndexCounts>(partition).iter().map(|row| row.count).sum::<u64>(), own as u64);
    }
    assert_eq!(cluster.all::<IndexDefinitions>().iter().map(|row| row.backfilled).sum::<u64>(), 2 * objects as u64);
    assert_eq!(cluster.all::<Claims>().len(), objects);
    assert_eq!(cluster.all::<Duplicates>().len(), 2, "one value in each scope");
    assert_eq!(feed_keys(&cluster).len(), objects);
}

#[tokio::test]
async fn feed_of_keys_that_return_after_their_erasure_reports_no_removal() {
    let mut saved = partitions_at(ErasureStage::Before);
    apply_everywhere(&mut saved, &feed_command());
    start_erasure(&mut saved);
    run_until_idle(&mut saved);
    let mut cluster = DividedCluster::continuing(&mut saved).await;
    let keys: Vec<_> = (0..CHILDREN).map(key_of_child).collect();
    for key in &keys {
        open_customer(&mut cluster.partitions, key);
    }
    run_until_idle(&mut cluster.partitions);
    assert_eq!(feed_keys(&cluster), keys);
}

#[tokio::test]
async fn dead_letters_leave_their_old_addresses_and_are_counted_by_their_child() {
    let bounds = LetterBoundsRow { next: 4, count: 4, dropped: 7, oldest: 2, kept: 2 };
    let mut rows = vec![row::<LetterBounds>(&"Customer".to_owned(), &bounds)];
    for (seq, child) in (0..).zip([5, 4, 5, 5]) {
        let letter = LetterRow { invocation: first_turn(&key_of_child(child), 1).id, ..LetterRow::default() };
        rows.push(row::<Letters>(&("Customer".to_owned(), seq), &letter));
    }
    let cluster = DividedCluster::with_rows(rows).await;
    let found = cluster.all::<LetterBounds>();
    let shift = found[0].next - bounds.next;
    assert!(shift >= NUMBERS_SKIPPED_MIN);
    let shifted = LetterBoundsRow { next: 4 + shift, oldest: 2 + shift, ..bounds };
    let expected = [
        LetterBoundsRow { count: 0, kept: 0, ..shifted },
        LetterBoundsRow { count: 1, kept: 1, dropped: 0, ..shifted },
        LetterBoundsRow { count: 3, kept: 1, dropped: 0, ..shifted },
    ];
    assert_eq!(found, expected);
    let has_letter =
        |seq| cluster.partitions[4].view().get::<Letters>(&("Customer".to_owned(), seq)).unwrap().is_some();
    assert!(has_letter(1 + shift) && !has_letter(1));
}

#[tokio::test]
async fn history_of_a_restored_log_follows_its_object() {
    let key = key_of_child(4);
    let id = CollectionId { created_at: 1, nonce: 2 };
    let head = CollectionHead { is_log: true, first: 9, ..CollectionHead::default() };
    let object =
        ObjectRow { collections: vec![CollectionRow { id, head, ..Default::default() }], ..ObjectRow::default() };
    let history = RestoredLogRow { restores: vec![LogRestore { end: 3, epoch: 5 }] };
    let rows = vec![row::<Objects>(&customer(&key), &object), row::<RestoredLogs>(&id, &history)];
    let cluster = DividedCluster::with_rows(rows).await;
    assert_eq!(cluster.all::<RestoredLogs>().len(), 1);
    let restores = values::<RestoredLogs>(cluster.home(&key)).remove(0).restores;
    assert_eq!((restores[0], restores[1].end), (history.restores[0], 9));
}

#[tokio::test]
async fn message_in_flight_to_a_key_that_a_handler_erases_does_not_run() {
    let mut saved = partitions_at(ErasureStage::Before);
    let [erased, other, sender] = [0, 1, 5].map(|child| {
        let mut keys = (0..1_000).map(|number| format!("bob{number}"));
        keys.find(|key| PartitionId::of(PartitionKey::of(key), CHILDREN).0 == child).unwrap()
    });
    let sends = [&erased, &other].map(|key| Invoke { one_way: true, ..*first_turn(key, 2).accept.unwrap() }).into();
    propose(&mut saved, P1, Body::Turn(Turn { sends, ..first_turn(&sender, 1) }));
    let removal = Some(Box::new(Removal { erases_own_key: true, ..Removal::default() }));
    propose(&mut saved, P0, Body::Turn(Turn { removal, ..first_turn(&erased, 1) }));
    for partition in &mut saved {
        take_messages(partition);
    }
    let unfinished = DividedCluster::continuing(&mut saved).await.all::<abide_model::table::Invocations>();
    assert_eq!(unfinished.into_iter().filter_map(|row| row.target?.key).collect::<Vec<_>>(), [other]);
}
