use std::cell::Cell;
use std::ops::ControlFlow;

use abide_model::codec::LEVEL_17;
use abide_model::command::{Body, Command, Invoke, Receipt, Turn};
use abide_model::id::{InvocationId, Millis};
use abide_model::journal;
use abide_model::limits::{
    EXPIRED_ROWS_PER_COMMAND_SOFT_MAX, EXPIRIES_PER_COMMAND_MAX, JOURNAL_ENTRIES_MAX,
    SCANNED_BYTES_PER_COMMAND_SOFT_MAX,
};
use abide_model::protocol::{Header, RawMessage};
use abide_model::table::{
    CompletionRow, Completions, Empty, Expiries, Expiry, ExpiryKey, JournalRow, Journals, Receipts, Results, Table,
    Timers,
};
use abide_model::testing::CountingView;
use abide_model::view::{RawView, ReadError};
use bytes::Bytes;

use super::PAUSED_ENTRIES_MAX;
use crate::testing::*;

/// A flow that ended at 1,000 with three entries, its result kept for `result` ms and its journal for `journal` ms.
fn ended(result: u64, journal: u64) -> World {
    let mut world = World::new();
    let invoke = Invoke { retention_ms: result, journal_retention_ms: journal, ..invoke(1, plain_flow()) };
    world.apply(invoked(invoke));
    world.append(id(1), vec![run(1), output("x"), end()]);
    world
}

fn entries(world: &World) -> usize {
    let results = world.rows.all::<Completions>();
    let packed = results.iter().flat_map(|(_, row)| journal::unpack(&row.packed_journal).unwrap());
    world.rows.all::<Journals>().len() + packed.count()
}

#[test]
fn journal_expires_before_result() {
    let mut world = ended(5000, 1000);
    let row = world.completion(id(1));
    assert_eq!((row.expires_at, row.journal_expires_at, row.journal_len, entries(&world)), (6000, 2000, 3, 3));
    assert_eq!((row.retention_ms, row.journal_retention_ms), (5000, 1000));
    let before = world.rows.clone();
    assert_eq!(world.at(1999).apply(fire()), [timer_set(2000)]);
    assert_eq!(world.rows, before);
    world.at(2000).apply(fire());
    let row = world.completion(id(1));
    assert_eq!((row.journal_expires_at, row.journal_len, entries(&world)), (0, 0, 0));
    assert_eq!(row.outcome, Some(ok("x")));
    world.at(5999).apply(fire());
    assert_eq!(world.status(id(1)), "completed");
    world.at(6000).apply(fire());
    assert!(world.rows.0.is_empty());
}

#[test]
fn retained_journal_keeps_its_record() {
    for (result, journal) in [(0, 1000), (500, 1000), (1000, 1000)] {
        let mut world = ended(result, journal);
        let row = world.completion(id(1));
        assert_eq!((row.expires_at, row.journal_expires_at, entries(&world)), (2000, 0, 3));
        assert_eq!(world.expiry_times().len(), 1);
        world.at(1999).apply(fire());
        assert_eq!(entries(&world), 3);
        world.at(2000).apply(fire());
        assert!(world.rows.0.is_empty(), "{result} {journal}");
    }
}

#[test]
fn zero_retention_keeps_nothing() {
    assert!(ended(0, 0).rows.0.is_empty());
    let world = ended(1000, 0);
    assert_eq!((world.completion(id(1)).journal_len, entries(&world)), (0, 0));
}

/// Both expire during a downtime. The journal is removed either first or with the result.
#[test]
fn journal_and_result_expire_together() {
    let mut world = ended(5000, 1000);
    world.at(9000).apply(fire());
    assert!(world.rows.0.is_empty());
}

#[test]
fn unstarted_invocation_leaves_no_record() {
    let mut world = World::new();
    let later = Invoke { execute_at: 2000, retention_ms: 5000, journal_retention_ms: 5000, ..invoke(1, plain_flow()) };
    world.apply(invoked(later));
    world.apply(order(id(1), abide_model::command::Verb::Kill));
    assert!(world.rows.0.is_empty());
}

#[test]
fn direct_turn_from_level_14_keeps_its_input_until_the_expiry() {
    for (level, input_bytes, journal_len) in [(LEVEL_13, 1, 0), (LEVEL_14, 1, 1), (LEVEL_14, 20_000, 1)] {
        let mut world = World::new();
        world.machine.set_version(level);
        let input = vec![0; input_bytes].into();
        let headers = vec![Header { key: "authorization".into(), value: "secret".into() }];
        let accept =
            Invoke { input, headers, retention_ms: 500, journal_retention_ms: 1000, ..invoke(1, turn_on("k")) };
        world.apply(Body::Turn(record(id(1), Some(accept), version(0, 0), vec![])));
        assert_eq!((world.completion(id(1)).expires_at, world.completion(id(1)).journal_len), (2000, journal_len));
        assert!(!format!("{:?}", world.stored_journal(id(1))).contains("secret"));
        world.at(2000).apply(fire());
        assert!(world.rows.0.is_empty());
    }
}

/// Builds the rows of a completed invocation with a journal of maximum length.
fn huge(world: &mut World, id: InvocationId) {
    let row = CompletionRow { expires_at: 2000, journal_len: JOURNAL_ENTRIES_MAX, ..CompletionRow::default() };
    world.rows.0.insert(Completions::encode_key(&id), Completions::encode_value(&row));
    let key = ExpiryKey { due: Millis(2000), what: Expiry::Completion(id) };
    world.rows.0.insert(Expiries::encode_key(&key), Expiries::encode_value(&Empty {}));
    let input = RawMessage::new(abide_model::protocol::Code::INPUT, &abide_model::protocol::Input::default());
    let entry = Journals::encode_value(&JournalRow::new(input, Millis(1)));
    for index in 0..JOURNAL_ENTRIES_MAX {
        world.rows.0.insert(Journals::encode_key(&(id, index)), entry.clone());
    }
}

#[test]
fn one_command_forgets_a_bounded_number_of_rows() {
    let mut world = World::new();
    for n in 1..=3 {
        huge(&mut world, id(n));
    }
    assert!(JOURNAL_ENTRIES_MAX as usize > EXPIRED_ROWS_PER_COMMAND_SOFT_MAX);
    for left in [2, 1] {
        // The leader is notified that more expiries are due.
        assert_eq!(world.at(2000).apply(fire()), [timer_set(2000)]);
        assert_eq!(
            (world.rows.all::<Completions>().len(), entries(&world)),
            (left, left * JOURNAL_ENTRIES_MAX as usize)
        );
    }
    assert_eq!(world.apply(fire()), []);
    assert!(world.rows.0.is_empty());
}

#[test]
fn many_results_are_forgotten_in_chunks() {
    let mut world = World::new();
    let count = EXPIRIES_PER_COMMAND_MAX + 5;
    for n in 0..count {
        world.apply(Body::Turn(record(id(n as u128), Some(keyed(n as u128, turn_on("k"))), version(0, 0), vec![])));
    }
    assert_eq!(world.at(6000).apply(fire()), [timer_set(6000)]);
    assert_eq!(world.rows.all::<Completions>().len(), 5);
    world.apply(fire());
    assert!(world.rows.0.is_empty());
}

/// Timers go first because callers wait for them.
#[test]
fn timers_come_before_expiries() {
    let mut world = ended(1000, 0);
    let many = abide_model::limits::TIMERS_PER_COMMAND_MAX as u128;
    for n in 0..many {
        world.apply(invoked(Invoke { execute_at: 2000, ..invoke(10 + n, plain_turn()) }));
    }
    let effects = world.at(2000).apply(fire());
    assert_eq!((effects.len(), effects.last()), (many as usize + 1, Some(&timer_set(2000))));
    assert_eq!((world.rows.all::<Timers>().len(), world.status(id(1))), (0, "completed"));
    world.apply(fire());
    assert_eq!(world.status(id(1)), "unknown");
}

#[test]
fn next_expiry_is_reported() {
    let mut world = ended(5000, 0);
    world.apply(invoked(Invoke { execute_at: 7000, ..invoke(2, plain_turn()) }));
    assert_eq!(world.at(1500).apply(fire()), [timer_set(6000)]);
    assert_eq!(world.at(6000).apply(fire()), [timer_set(7000)]);
}

/// A partition with a pause of 250 ms, whose results expire at `times`, from 6,000 on.
fn expiring_at(times: impl IntoIterator<Item = u64>) -> World {
    expiring_from(&[LEVEL_16], times)
}

/// As [`expiring_at`], but the results are stored at each of `levels` in turn.
fn expiring_from(levels: &[u8], times: impl IntoIterator<Item = u64>) -> World {
    let mut world = World::new();
    world.machine.set_expiry_pause(250);
    for ((n, time), level) in (0..).zip(times).zip(levels.iter().cycle()) {
        world.machine.set_version(*level);
        let turn = record(id(n), Some(keyed(n, turn_on("k"))), version(0, 0), vec![]);
        world.at(time - 5000).apply(Body::Turn(turn));
    }
    world
}

#[test]
fn results_that_follow_closely_share_one_command() {
    let mut world = expiring_at([6000, 6001, 6100, 6600, 6700]);
    assert_eq!(world.at(5999).apply(fire()), [timer_set(6000)]);
    assert_eq!(world.at(6000).apply(fire()), [timer_set(6250)]);
    assert_eq!(world.at(6250).apply(fire()), [timer_set(6600)]);
    assert_eq!(world.rows.all::<Completions>().len(), 2);
    assert_eq!(world.at(6600).apply(fire()), [timer_set(6850)]);
    assert_eq!(world.at(6850).apply(fire()), []);
    assert!(world.rows.0.is_empty());
}

#[test]
fn other_entry_during_a_pause_keeps_its_time() {
    let mut world = expiring_at([6000, 6001]);
    world.rows.put::<Receipts>(&id(9), &Receipt::new(id(9), id(1)));
    world.rows.put::<Expiries>(&ExpiryKey { due: Millis(6020), what: Expiry::Receipt(id(9)) }, &Empty {});
    assert_eq!(world.at(6000).apply(fire()), [timer_set(6020)]);
}

#[test]
fn many_results_end_a_pause_early() {
    let mut world = expiring_at(6000..6100);
    assert_eq!(world.at(6000).apply(fire()), [timer_set(6000 + PAUSED_ENTRIES_MAX as u64)]);
}

struct CountedView<'v> {
    rows: &'v MemoryView,
    result_reads: Cell<usize>,
}

impl RawView for CountedView<'_> {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.result_reads.update(|reads| reads + usize::from(matches!(key[0], Completions::TAG | Results::TAG)));
        self.rows.get_raw(key)
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.rows.scan_raw(from, to, visit)
    }
}

#[test]
fn expiry_looks_up_a_whole_result_once_and_an_ordered_one_never() {
    for (level, reads) in [(LEVEL_15, 3), (LEVEL_16, 0)] {
        let mut world = expiring_from(&[level], [6000, 6001, 6002]);
        world.at(7000);
        let view = CountedView { rows: &world.rows, result_reads: Cell::new(0) };
        let expiry = world.machine.apply(&view, Command::new(fire())).unwrap();
        assert_eq!((view.result_reads.get(), expiry.writes.len()), (reads, 6));
    }
}

#[test]
fn mixed_results_share_one_pause() {
    let mut world = expiring_from(&[LEVEL_15, LEVEL_16], 6000..6100);
    assert_eq!(world.at(6000).apply(fire()), [timer_set(6000 + PAUSED_ENTRIES_MAX as u64)]);
}

#[test]
fn mixed_results_share_the_limit_of_a_command() {
    let end = 6005 + EXPIRIES_PER_COMMAND_MAX as u64;
    let mut world = expiring_from(&[LEVEL_16, LEVEL_15], 6000..end);
    assert_eq!(world.at(9000).apply(fire()), [timer_set(9000)]);
    assert_eq!(world.expiry_times(), Vec::from_iter((end - 5..end).map(Millis)));
    world.apply(fire());
    assert!(world.rows.0.is_empty());
}

#[test]
fn ordered_result_behind_a_huge_journal_expires_with_the_next_command() {
    let mut world = ended(1001, 0);
    huge(&mut world, id(2));
    assert_eq!(world.at(3000).apply(fire()), [timer_set(3000)]);
    assert_eq!((world.status(id(1)), world.status(id(2))), ("completed", "unknown"));
    world.apply(fire());
    assert!(world.rows.0.is_empty());
}

#[test]
fn expiry_after_many_others_skips_their_tombstones() {
    let mut world = expiring_at(6000..6101);
    let mut rows = CountingView::new(world.rows.clone());
    let mut visited = 0;
    for time in [6099, 6100] {
        world.at(time);
        let expiry = world.machine.apply(&rows, Command::new(fire())).unwrap();
        rows.write(expiry.writes);
        visited = rows.take_visited();
    }
    assert!(rows.rows.0.is_empty() && visited < 10, "{visited} rows");
}

#[test]
fn new_leader_skips_the_tombstones_of_expired_results() {
    let mut world = expiring_at((6000..6100).chain([9000]));
    let mut rows = CountingView::new(world.rows.clone());
    for time in [6100, 6101] {
        world.at(time);
        let expiry = world.machine.apply(&rows, Command::new(fire())).unwrap();
        rows.write(expiry.writes);
    }
    rows.take_visited();

    let start = world.machine.apply(&rows, Command::new(lead(2))).unwrap();
    assert!(start.effects.contains(&timer_set(9000)));
    assert!(rows.take_visited() < 10);
}

const LARGE_BYTES: usize = SCANNED_BYTES_PER_COMMAND_SOFT_MAX / 4;

/// A partition with ten large results, which expire from 6,000 on. They are stored at each of `levels` in turn.
fn with_large_results(levels: &[u8]) -> World {
    let mut world = World::new();
    let outcome = Some(ok(&"x".repeat(LARGE_BYTES)));
    for (n, level) in (0..10_u8).zip(levels.iter().cycle()) {
        world.machine.set_version(*level);
        let turn = record(id(n.into()), Some(keyed(n.into(), turn_on("k"))), version(0, 0), vec![]);
        world.at(1000 + u64::from(n)).apply(Body::Turn(Turn { outcome: outcome.clone(), ..turn }));
    }
    world
}

/// Tables that count the bytes of the values that they load.
struct WeighedView<'v> {
    rows: &'v MemoryView,
    bytes: Cell<usize>,
}

impl RawView for WeighedView<'_> {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let value = self.rows.get_raw(key)?;
        self.bytes.update(|bytes| bytes + value.as_ref().map_or(0, Bytes::len));
        Ok(value)
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.rows.scan_raw(from, to, &mut |key, value| {
            self.bytes.update(|bytes| bytes + value.len());
            visit(key, value)
        })
    }

    fn scan_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.rows.scan_keys(from, to, visit)
    }
}

/// Applies `body`, and returns the number of large values that it has loaded.
fn large_reads(world: &mut World, body: Body) -> usize {
    let view = WeighedView { rows: &world.rows, bytes: Cell::new(0) };
    let transition = world.machine.apply(&view, Command::new(body)).unwrap();
    let bytes = view.bytes.get();
    world.rows.write(transition.writes);
    bytes / LARGE_BYTES
}

#[test]
fn timers_and_new_leaders_before_an_expiry_load_no_result() {
    let mut world = with_large_results(&[LEVEL_17]);
    assert_eq!(large_reads(world.at(2000), fire()), 0);
    assert_eq!(large_reads(&mut world, lead(2)), 0);
    assert_eq!(world.apply(fire()), [timer_set(6000)]);
}

#[test]
fn large_results_due_together_load_in_chunks() {
    let mut world = with_large_results(&[LEVEL_17]);
    let reads = [(); 3].map(|()| large_reads(world.at(9000), fire()));
    assert_eq!(reads, [4, 4, 2]);
    assert_eq!(world.expiry_times(), []);
}

#[test]
fn large_results_of_any_form_expire_in_their_order_and_in_chunks() {
    for levels in [&[LEVEL_15][..], &[LEVEL_16], &[LEVEL_16, LEVEL_15], &[LEVEL_15, LEVEL_16, LEVEL_16]] {
        let mut world = with_large_results(levels);
        world.machine.set_version(LEVEL_17);
        for first_left in [6004, 6008] {
            assert_eq!(world.at(9000).apply(fire()), [timer_set(9000)]);
            assert_eq!(world.expiry_times(), Vec::from_iter((first_left..6010).map(Millis)), "{levels:?}");
        }
        assert_eq!(world.apply(fire()), []);
        assert!(world.rows.0.is_empty());
    }
}

#[test]
fn large_results_in_an_entry_of_level_16_expire_at_once() {
    let mut world = with_large_results(&[LEVEL_16]);
    assert_eq!(world.at(9000).apply(fire()), []);
    assert!(world.rows.0.is_empty());
}

#[test]
fn journals_of_large_results_expire_in_chunks() {
    let mut world = World::new();
    for n in 0..6 {
        world.apply(invoked(Invoke { retention_ms: 5000, journal_retention_ms: 1000, ..invoke(n, plain_flow()) }));
        world.append(id(n), vec![output(&"x".repeat(LARGE_BYTES)), end()]);
    }
    let journals = |world: &World| (0..6).filter(|n| world.completion(id(*n)).journal_len > 0).count();
    assert_eq!((world.at(2000).apply(fire()), journals(&world)), (vec![timer_set(2000)], 2));
    assert_eq!((world.apply(fire()), journals(&world)), (vec![timer_set(6000)], 0));
}
