use std::collections::BTreeMap;

use abide_model::collection::{CollectionChange, CollectionHead, CollectionId, EntryChange, index_key};
use abide_model::command::{Body, Command, FieldChange, StateEdit, Turn};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection};
use abide_model::feed::FeedItemKind::{Entry, ErasedObject, Object, RemovedCollection, RemovedObject, TrimmedLog};
use abide_model::feed::{FeedItem, FeedItemKind, FeedPosition, FeedScan, FeedScanEnd, FeedSlice, key_digest};
use abide_model::limits::FEED_MARK_RETENTION_MS;
use abide_model::table::{FeedChanges, Objects};

use super::*;
use crate::testing::{World, direct, edit, edit_on, fire, invoked, object, refusal, set};

static START: FeedPosition = FeedPosition { number: 0, walk_key: Bytes::new() };
const ID: CollectionId = CollectionId { created_at: 1, nonce: 2 };

/// Returns the status of a refusal.
fn create_feed(world: &mut World, service: &str) -> Option<u32> {
    refusal(
        &world.apply_request(
            1,
            Body::Feed(FeedCommand { service: service.into(), drops: false, ..FeedCommand::default() }),
        ),
    )
}

fn with_feed() -> World {
    let mut world = World::new();
    create_feed(&mut world, "S");
    world
}

fn write(key: &str, value: &str) -> Body {
    invoked(edit(1, edit_on(key), &StateEdit { changes: vec![set("a", value)], ..StateEdit::default() }))
}

fn clear(key: &str) -> Body {
    invoked(edit(1, edit_on(key), &StateEdit { replace: true, ..StateEdit::default() }))
}

/// Changes the collection of the object `k`.
fn change_entries(world: &mut World, head: CollectionHead, indices: std::ops::Range<u64>, value: Option<&'static str>) {
    let entry = |index| EntryChange { key: Bytes::copy_from_slice(&index_key(index)), value: value.map(Bytes::from) };
    let change = CollectionChange { id: ID, head, entries: indices.map(entry).collect(), ..Default::default() };
    let base = world.rows.row::<Objects>(&object("k")).unwrap_or_default().version();
    let fields = vec![FieldChange { field: "entries".into(), value: Some(ID.reference()) }];
    world.apply(Body::Turn(Turn { collections: vec![change], ..direct(u128::from(base.version) + 2, base, fields) }));
}

fn pass_time(world: &mut World, ms: u64) {
    let now = world.machine.log_time().0;
    world.at(now + ms).apply(fire());
}

fn read(world: &World, after: &FeedPosition, limit: u64) -> FeedSlice {
    FeedScan { partition: 0, service: "S".into(), after: after.clone(), limit }.run(&world.rows).unwrap()
}

fn read_all(world: &World, after: &FeedPosition) -> FeedSlice {
    read(world, after, u64::MAX)
}

fn listed(slice: &FeedSlice) -> Vec<(FeedItemKind, &str)> {
    slice.items.iter().map(|item| (item.kind(), &*item.key)).collect()
}

#[test]
fn repeated_changes_of_small_and_large_state_keep_one_row_per_object() {
    for digits in [1, 600] {
        let mut world = with_feed();
        let empty = read_all(&world, &START);
        world.apply(write("a", &"1".repeat(digits)));
        world.apply(write("b", "1"));
        let first = read_all(&world, &START);
        world.apply(write("a", &"2".repeat(digits)));
        assert_eq!(listed(&read_all(&world, &empty.next)), [(Object, "b"), (Object, "a")]);
        let second = read_all(&world, &first.next);
        assert_eq!(second.items[0].fields["a"], "2".repeat(digits));
        world.apply(clear("a"));
        world.apply(clear("unknown"));
        assert_eq!(listed(&read_all(&world, &second.next)), [(RemovedObject, "a")]);
        world.apply(write("a", "3"));
        assert_eq!(listed(&read_all(&world, &second.next)), [(Object, "a")]);
    }
}

#[test]
fn change_of_a_service_without_a_feed_has_no_further_writes() {
    let mut with_other_feed = World::new();
    create_feed(&mut with_other_feed, "SS");
    let [plain, beside] = [World::new(), with_other_feed]
        .map(|mut world| world.machine.apply(&world.rows, Command::new(write("a", "1"))).unwrap().writes);
    assert_eq!(plain, beside);
}

#[test]
fn expired_mark_ends_only_the_passes_that_need_it() {
    let mut world = with_feed();
    for key in ["a", "b", "c"] {
        world.apply(write(key, "1"));
    }
    let early = read_all(&world, &START);
    world.apply(clear("c"));
    let late = read(&world, &START, 1);
    pass_time(&mut world, FEED_MARK_RETENTION_MS);
    assert_eq!(read_all(&world, &early.next).end(), FeedScanEnd::Expired);
    assert_eq!(listed(&read_all(&world, &late.next)), [(Object, "b")]);
    assert_eq!(read_all(&with_feed(), &early.next).end(), FeedScanEnd::Ahead);
}

#[test]
fn entry_trim_and_clear_of_a_long_log_are_one_change_each() {
    let mut world = with_feed();
    let log = |first, end: u64| CollectionHead { is_log: true, first, len: end - first, ..Default::default() };
    change_entries(&mut world, log(0, 200), 0..200, Some("1"));
    let filled = read_all(&world, &START);
    change_entries(&mut world, log(0, 201), 200..201, Some("2"));
    change_entries(&mut world, log(150, 201), 0..0, None);
    let trimmed = read_all(&world, &filled.next);
    assert_eq!(listed(&trimmed), [(Entry, "k"), (TrimmedLog, "k")]);
    assert_eq!(read_all(&world, &START).items.iter().filter(|item| item.kind() == Entry).count(), 51);
    world.apply(clear("k"));
    pass_time(&mut world, 0);
    assert_eq!(listed(&read_all(&world, &trimmed.next)), [(RemovedCollection, "k"), (RemovedObject, "k")]);
    assert_eq!(world.rows.all::<FeedChanges>().len(), 2);
}

fn erase(world: &mut World, prefix: &str) {
    let keys = KeySelection::prefix("S", prefix);
    let start = Some(Erasure { id: ErasureId(1).to_bytes(), keys, started_by: Bytes::new() });
    world.apply(Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() })));
    (0..8).for_each(|_| pass_time(world, 0));
}

#[test]
fn erasure_replaces_new_and_earlier_marks_with_digests() {
    let mut world = with_feed();
    change_entries(&mut world, CollectionHead::default(), 0..3, Some("1"));
    change_entries(&mut world, CollectionHead::default(), 0..1, None);
    world.apply(write("k2", "1"));
    world.apply(write("other", "1"));
    let before = read_all(&world, &START);
    world.apply(clear("k2"));
    erase(&mut world, "k");
    let erased = read_all(&world, &before.next);
    assert_eq!(listed(&erased), [(ErasedObject, ""); 2]);
    assert_eq!(erased.items[1].digest[..], key_digest("k2"));
    assert_eq!(world.rows.all::<FeedSubjects>().len(), 1);
    pass_time(&mut world, FEED_MARK_RETENTION_MS);
    assert_eq!(listed(&read_all(&world, &START)), [(Object, "other")]);
}

/// Returns a partition whose data is older than its feed. The fields of `b` have rows of their own.
fn with_older_data() -> World {
    let mut world = World::new();
    world.apply(write("a", "1"));
    world.apply(write("b", &"1".repeat(abide_model::table::FIELDS_HERE_BYTES_MAX)));
    change_entries(&mut world, CollectionHead::default(), 0..3, Some("1"));
    create_feed(&mut world, "S");
    world
}

#[test]
fn new_feed_has_no_rows_and_its_first_pass_lists_the_older_data() {
    let world = with_older_data();
    assert!(world.rows.all::<FeedChanges>().is_empty());
    let all = read(&world, &START, 6);
    assert_eq!(all.end(), FeedScanEnd::CaughtUp);
    assert_eq!(listed(&all), [[(Object, "a"), (Object, "b"), (Object, "k")], [(Entry, "k"); 3]].concat());
}

/// A reader that takes one row at a time.
#[derive(Default)]
struct MirrorReader {
    position: FeedPosition,
    /// By the keys of the object and the entry.
    items: BTreeMap<(String, Bytes), FeedItem>,
}

impl MirrorReader {
    fn step(&mut self, world: &World) -> FeedScanEnd {
        let slice = read(world, &self.position, 1);
        let end = slice.end();
        self.position = slice.next;
        for item in slice.items {
            let subject = (item.key.clone(), item.entry_key.clone());
            match item.kind() {
                Entry if item.value.is_none() => drop(self.items.remove(&subject)),
                Object | Entry => drop(self.items.insert(subject, item)),
                RemovedObject => self.items.retain(|_, kept| kept.key != item.key),
                ErasedObject => self.items.retain(|_, kept| item.digest[..] != key_digest(&kept.key)),
                RemovedCollection => self.items.retain(|_, kept| kept.collection != item.collection),
                TrimmedLog => unreachable!("the collection is a map"),
            }
        }
        end
    }
}

#[test]
fn change_of_older_data_at_each_step_of_a_walk_reaches_the_reader() {
    let changes: [fn(&mut World); 9] = [
        |world| drop(world.apply(write("b", "2"))),
        |world| drop(world.apply(write("aa", "2"))),
        |world| drop(world.apply(clear("a"))),
        |world| drop(world.apply(clear("b"))),
        |world| drop(world.apply(clear("k"))),
        |world| change_entries(world, CollectionHead::default(), 1..5, Some("2")),
        |world| change_entries(world, CollectionHead::default(), 1..2, None),
        |world| erase(world, "b"),
        |world| erase(world, "k"),
    ];
    for (case, change) in changes.into_iter().enumerate() {
        for steps in 0..=6 {
            let mut world = with_older_data();
            let mut reader = MirrorReader::default();
            for _ in 0..steps {
                reader.step(&world);
            }
            change(&mut world);
            while reader.step(&world) == FeedScanEnd::Full {}
            let mirrored: Vec<_> = reader.items.into_values().collect();
            assert_eq!(mirrored, read_all(&world, &START).items, "case {case} after {steps} steps");
        }
    }
}

#[test]
fn key_that_returns_during_a_walk_is_listed_only_after_its_erasure() {
    let mut world = with_older_data();
    let first = read(&world, &START, 1);
    erase(&mut world, "k");
    world.apply(write("k", "2"));
    assert_eq!(listed(&read_all(&world, &first.next)), [(Object, "b"), (ErasedObject, ""), (Object, "k")]);
}

#[test]
fn walk_from_a_key_of_another_service_lists_none_of_its_data() {
    let mut world = with_older_data();
    let after = read(&world, &START, 1).next;
    for service in ["R", "T"] {
        create_feed(&mut world, service);
        let scan = FeedScan { partition: 0, service: service.into(), after: after.clone(), limit: 9 };
        let slice = scan.run(&world.rows).unwrap();
        assert_eq!((slice.end(), slice.items.len()), (FeedScanEnd::CaughtUp, 0));
    }
}

#[test]
fn drop_during_or_after_a_walk_removes_all_rows_and_ends_the_pass() {
    for limit in [1, u64::MAX] {
        let mut world = with_older_data();
        world.apply(clear("a"));
        change_entries(&mut world, CollectionHead::default(), 0..600, Some("2"));
        let position = read(&world, &START, limit).next;
        world.apply(Body::Feed(FeedCommand { service: "S".into(), drops: true, ..FeedCommand::default() }));
        assert_eq!(read_all(&world, &position).end(), FeedScanEnd::Missing);
        assert_eq!(create_feed(&mut world, "S"), Some(409));
        (0..2).for_each(|_| pass_time(&mut world, 1));
        assert!(world.rows.all::<FeedChanges>().is_empty());
        assert_eq!(create_feed(&mut world, "S"), None);
        assert_eq!(read_all(&world, &position).end(), FeedScanEnd::Expired);
    }
}

#[test]
fn scan_of_large_objects_ends_at_its_size_limit() {
    let mut world = with_feed();
    let empty = read_all(&world, &START);
    for key in ["a", "b", "c"] {
        world.apply(write(key, &"1".repeat(2 << 20)));
    }
    for position in [&START, &empty.next] {
        let first = read_all(&world, position);
        assert_eq!(first.end(), FeedScanEnd::Full);
        assert_eq!(listed(&read_all(&world, &first.next)), [(Object, "c")]);
    }
}

#[test]
fn feed_without_a_name_or_beyond_the_limit_is_refused() {
    let mut world = World::new();
    assert_eq!(create_feed(&mut world, ""), Some(400));
    for number in (0..FEEDS_MAX).chain([0]) {
        assert_eq!(create_feed(&mut world, &number.to_string()), None);
    }
    assert_eq!(create_feed(&mut world, "S"), Some(409));
}
