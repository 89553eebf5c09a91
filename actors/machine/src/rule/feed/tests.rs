use abide_model::collection::{CollectionChange, CollectionHead, CollectionId, EntryChange, index_key};
use abide_model::command::{Body, Command, FieldChange, StateEdit, Turn};
use abide_model::erasure::{Erasure, ErasureId, ErasureOrder, KeySelection};
use abide_model::feed::FeedItemKind::{Entry, ErasedObject, Object, RemovedCollection, RemovedObject, TrimmedLog};
use abide_model::feed::{FeedItemKind, FeedPosition, FeedScan, FeedScanEnd, FeedSlice, key_digest};
use abide_model::limits::FEED_MARK_RETENTION_MS;
use abide_model::table::{FeedChanges, Objects};

use super::*;
use crate::testing::{World, direct, edit, edit_on, fire, invoked, object, refusal, set};

const START: FeedPosition = FeedPosition { number: 0, pass_start: 0 };
const ID: CollectionId = CollectionId { created_at: 1, nonce: 2 };

/// Returns the status of a refusal.
fn create_feed(world: &mut World, service: &str) -> Option<u32> {
    refusal(&world.apply_request(1, Body::Feed(FeedOrder { service: service.into(), drops: false })))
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

fn read(world: &World, after: FeedPosition, limit: u64) -> FeedSlice {
    FeedScan { partition: 0, service: "S".into(), after, limit }.run(&world.rows).unwrap()
}

fn read_all(world: &World, after: FeedPosition) -> FeedSlice {
    read(world, after, u64::MAX)
}

fn listed(slice: &FeedSlice) -> Vec<(FeedItemKind, &str)> {
    slice.items.iter().map(|item| (item.kind(), &*item.key)).collect()
}

#[test]
fn repeated_changes_of_small_and_large_state_keep_one_row_per_object() {
    for digits in [1, 600] {
        let mut world = with_feed();
        world.apply(write("a", &"1".repeat(digits)));
        world.apply(write("b", "1"));
        let first = read_all(&world, START);
        world.apply(write("a", &"2".repeat(digits)));
        assert_eq!(listed(&read_all(&world, START)), [(Object, "b"), (Object, "a")]);
        let second = read_all(&world, first.next);
        assert_eq!(second.items[0].fields["a"], "2".repeat(digits));
        world.apply(clear("a"));
        world.apply(clear("unknown"));
        assert_eq!(listed(&read_all(&world, second.next)), [(RemovedObject, "a")]);
        world.apply(write("a", "3"));
        assert_eq!(listed(&read_all(&world, second.next)), [(Object, "a")]);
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
    let early = read_all(&world, START);
    world.apply(clear("c"));
    let late = read(&world, START, 1);
    pass_time(&mut world, FEED_MARK_RETENTION_MS);
    assert_eq!(read_all(&world, early.next).end(), FeedScanEnd::Expired);
    assert_eq!(listed(&read_all(&world, late.next)), [(Object, "b")]);
    let without_start = FeedPosition { pass_start: 0, ..late.next };
    assert_eq!(read_all(&world, without_start).end(), FeedScanEnd::Expired);
    assert_eq!(read_all(&with_feed(), early.next).end(), FeedScanEnd::Ahead);
}

#[test]
fn entry_trim_and_clear_of_a_long_log_are_one_change_each() {
    let mut world = with_feed();
    let log = |first, end: u64| CollectionHead { is_log: true, first, len: end - first, ..Default::default() };
    change_entries(&mut world, log(0, 200), 0..200, Some("1"));
    let filled = read_all(&world, START);
    change_entries(&mut world, log(0, 201), 200..201, Some("2"));
    change_entries(&mut world, log(150, 201), 0..0, None);
    let trimmed = read_all(&world, filled.next);
    assert_eq!(listed(&trimmed), [(Entry, "k"), (TrimmedLog, "k")]);
    assert_eq!(read_all(&world, START).items.iter().filter(|item| item.kind() == Entry).count(), 51);
    world.apply(clear("k"));
    pass_time(&mut world, 0);
    assert_eq!(listed(&read_all(&world, trimmed.next)), [(RemovedCollection, "k"), (RemovedObject, "k")]);
    assert_eq!(world.rows.all::<FeedChanges>().len(), 2);
}

#[test]
fn erasure_replaces_new_and_earlier_marks_with_digests() {
    let mut world = with_feed();
    change_entries(&mut world, CollectionHead::default(), 0..3, Some("1"));
    change_entries(&mut world, CollectionHead::default(), 0..1, None);
    world.apply(write("k2", "1"));
    world.apply(write("other", "1"));
    let before = read_all(&world, START);
    world.apply(clear("k2"));
    let keys = KeySelection::prefix("S", "k");
    let start = Some(Erasure { id: ErasureId(1).to_bytes(), keys, started_by: Bytes::new() });
    world.apply(Body::Erasure(Box::new(ErasureOrder { start, audited: Vec::new() })));
    (0..8).for_each(|_| pass_time(&mut world, 0));
    let erased = read_all(&world, before.next);
    assert_eq!(listed(&erased), [(ErasedObject, ""); 2]);
    assert_eq!(erased.items[1].digest[..], key_digest("k2"));
    assert_eq!(world.rows.all::<FeedSubjects>().len(), 1);
    pass_time(&mut world, FEED_MARK_RETENTION_MS);
    assert_eq!(listed(&read_all(&world, START)), [(Object, "other")]);
}

/// Returns a partition whose objects and entries take three portions.
fn filled() -> World {
    let mut world = World::new();
    for number in 0..300 {
        // This skips the check of all tables after each command.
        let transition = world.machine.apply(&world.rows, Command::new(write(&format!("{number:03}"), "1"))).unwrap();
        world.rows.write(transition.writes);
    }
    change_entries(&mut world, CollectionHead::default(), 0..300, Some("1"));
    world
}

#[test]
fn backfill_with_changes_on_both_sides_of_its_cursor_catches_up_at_its_end() {
    let mut world = filled();
    create_feed(&mut world, "S");
    for body in [clear("000"), write("001", "2"), write("298", "2"), clear("299")] {
        world.apply(body);
    }
    for _ in 0..2 {
        assert_eq!(read_all(&world, START).end(), FeedScanEnd::Building);
        pass_time(&mut world, 1);
    }
    let all = read_all(&world, START);
    assert_eq!((all.end(), all.items.len()), (FeedScanEnd::CaughtUp, 600));
}

#[test]
fn drop_during_or_after_the_backfill_removes_all_rows_and_ends_the_passes() {
    for portions in [1, 2] {
        let mut world = filled();
        create_feed(&mut world, "S");
        world.apply(clear("000"));
        (0..portions).for_each(|_| pass_time(&mut world, 1));
        let position = read_all(&world, START).next;
        world.apply(Body::Feed(FeedOrder { service: "S".into(), drops: true }));
        assert_eq!(read_all(&world, position).end(), FeedScanEnd::Missing);
        assert_eq!(create_feed(&mut world, "S"), Some(409));
        (0..3).for_each(|_| pass_time(&mut world, 1));
        assert!(world.rows.all::<FeedChanges>().is_empty());
        assert_eq!(create_feed(&mut world, "S"), None);
        assert_eq!(read_all(&world, position).end(), FeedScanEnd::Expired);
    }
}

#[test]
fn scan_of_large_objects_ends_at_its_size_limit() {
    let mut world = with_feed();
    for key in ["a", "b", "c"] {
        world.apply(write(key, &"1".repeat(2 << 20)));
    }
    let first = read_all(&world, START);
    assert_eq!(first.end(), FeedScanEnd::Full);
    assert_eq!(listed(&read_all(&world, first.next)), [(Object, "c")]);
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
