use abide_model::codec::{LEVEL_12, LEVEL_13};
use abide_model::command::{Body, Command, Control, Invoke, Verb};
use abide_model::limits::PACKED_JOURNAL_BYTES_MAX;
use abide_model::table::Journals;

use crate::testing::*;

/// Ends a flow of three steps at the time 1,000, and keeps its journal for a second. Its first step returns `first`.
fn three_steps(level: u8, retention_ms: u64, first: &str) -> World {
    let mut world = World::new();
    world.machine.set_version(level);
    world.apply(invoked(Invoke { retention_ms, journal_retention_ms: 1_000, ..invoke(1, plain_flow()) }));
    world.append(id(1), vec![run(1), ran(1, first)]);
    world.append(id(1), vec![run(2), ran(2, "b")]);
    world.append(id(1), vec![run(3), ran(3, "c"), output("x"), end()]);
    world
}

#[test]
fn kept_flow_of_three_steps_stores_and_deletes_two_rows() {
    for (level, rows) in [(LEVEL_12, 10), (LEVEL_13, 2)] {
        let mut world = three_steps(level, 0, "a");
        assert_eq!(world.rows.0.len(), rows);
        world.at(2_000);
        let expiry = world.machine.apply(&world.rows, Command::new(fire())).unwrap();
        assert_eq!(expiry.writes.len(), rows);
        world.rows.write(expiry.writes);
        assert!(world.rows.0.is_empty());
    }
}

#[test]
fn journal_is_packed_up_to_the_limit() {
    let with_result = |bytes: u64| three_steps(LEVEL_13, 0, &"a".repeat(usize::try_from(bytes).unwrap()));
    let sample = with_result(1_000).stored_journal(id(1));
    let counted: u64 = sample.iter().map(|entry| entry.payload.len() as u64 + 32).sum();
    let largest = 1_000 + PACKED_JOURNAL_BYTES_MAX - counted;
    let packed = with_result(largest).completion(id(1)).packed_journal;
    assert!((largest..=PACKED_JOURNAL_BYTES_MAX).contains(&(packed.len() as u64)));
    assert_eq!(with_result(largest + 1).rows.all::<Journals>().len(), 8);
}

#[test]
fn turn_with_a_large_input_keeps_its_row() {
    for (input_bytes, rows) in [(10, 0), (20_000, 1)] {
        let mut world = World::new();
        let input = vec![b'1'; input_bytes].into();
        world.apply(invoked(Invoke { input, journal_retention_ms: 1_000, ..invoke(1, turn_on("k")) }));
        world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![])));
        assert_eq!(world.completion(id(1)).journal_len, 1);
        assert_eq!(world.rows.all::<Journals>().len(), rows);
    }
}

/// A new leader may propose at an older level, so both forms meet both levels.
#[test]
fn both_forms_give_equal_rows_after_restarts_purges_and_expiries() {
    let restart = Control { new_id: bytes(id(2)), keep: 4, ..Control::new(id(1), Verb::Restart) };
    for level in [LEVEL_12, LEVEL_13] {
        for removal in [order(id(1), Verb::Purge), order(id(1), Verb::PurgeJournal), fire()] {
            let mut worlds = [LEVEL_12, LEVEL_13].map(|ended_at| three_steps(ended_at, 5_000, "a"));
            assert_eq!(worlds[0].stored_journal(id(1)), worlds[1].stored_journal(id(1)));
            for world in &mut worlds {
                world.machine.set_version(level);
                world.apply(Body::Control(restart.clone()));
                assert_eq!(world.journal(id(2)).len(), 5);
                world.at(2_000).apply(removal.clone());
                assert_eq!(world.stored_journal(id(1)), []);
            }
            assert_eq!(worlds[0].rows, worlds[1].rows);
        }
    }
}
