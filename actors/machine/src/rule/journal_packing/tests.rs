use abide_model::command::{Body, Command, Control, Invoke, Verb};
use abide_model::limits::{ORDERED_PACKED_JOURNAL_BYTES_MAX, PACKED_JOURNAL_BYTES_MAX};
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
    let before = PACKED_JOURNAL_BYTES_MAX;
    for (level, limit) in [(LEVEL_13, before), (LEVEL_15, before), (LEVEL_16, ORDERED_PACKED_JOURNAL_BYTES_MAX)] {
        let with_result = |bytes: u64| three_steps(level, 0, &"a".repeat(usize::try_from(bytes).unwrap()));
        // Lengths of this size take as many bytes as those at the limit.
        let sample_bytes = limit - 1_000;
        let sample = with_result(sample_bytes).stored_journal(id(1));
        let counted: u64 = sample.iter().map(|entry| entry.payload.len() as u64 + 32).sum();
        let largest = sample_bytes + limit - counted;
        let packed = with_result(largest).completion(id(1)).packed_journal;
        assert!((largest..=limit).contains(&(packed.len() as u64)));
        assert_eq!(with_result(largest + 1).rows.all::<Journals>().len(), 8);
    }
}

#[test]
fn turn_with_a_large_input_keeps_its_row() {
    let cases = [(LEVEL_15, 10, 0), (LEVEL_15, 20_000, 1), (LEVEL_16, 20_000, 0), (LEVEL_16, 50_000, 1)];
    for (level, input_bytes, rows) in cases {
        let mut world = World::new();
        world.machine.set_version(level);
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
