use abide_model::command::Invoke;
use abide_model::effect::Effect;
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::table::AppliedRow;
use abide_model::testing::CountingView;
use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::Machine;
use crate::testing::*;

const NOW: Millis = Millis(1_700_000_000_000);

fn drawn(time: Millis, random: u128) -> InvocationId {
    InvocationId::fresh(PartitionKey(7), time, random)
}

/// Returns the row of an invocation for an even `number`, and that of a result for an odd one.
fn row_of(id: InvocationId, number: u128) -> Write {
    let key = if number.is_multiple_of(2) { Invocations::encode_key(&id) } else { Completions::encode_key(&id) };
    Write { key, op: WriteOp::Put(Bytes::new()) }
}

#[test]
fn new_ids_after_a_scan_in_chunks_need_no_read() {
    let mut view = CountingView::default();
    for number in 0..500 {
        view.write(vec![row_of(drawn(NOW, number), number)]);
        view.write(vec![row_of(InvocationId::workflow("W", &number.to_string()), number)]);
    }

    let mut unused = UnusedIds::default();
    let mut reads = Vec::new();
    let mut answers = Vec::new();
    for number in 0..1_000 {
        answers.push(unused.contains(&view, drawn(NOW.plus(1), number), NOW).unwrap());
        reads.push(view.take_visited());
    }

    assert_eq!(reads.iter().max(), Some(&(SCANNED_KEYS_MAX + 1)));
    assert_eq!(reads[500..], [0; 500]);
    assert_eq!(answers[500..], [true; 500]);
    assert!((0..500).all(|number| !unused.contains(&view, drawn(NOW, number), NOW).unwrap()));
}

#[test]
fn derived_id_starts_no_scan() {
    let mut view = CountingView::default();
    view.write(vec![row_of(id(1), 0)]);
    assert!(!UnusedIds::default().contains(&view, run_id("k"), NOW).unwrap());
    assert_eq!(view.take_visited(), 0);
}

#[test]
fn retry_is_known_after_any_clock_lead_and_a_restart() {
    for lead_ms in [0, 5_000, DRAWN_WITHIN_MS, 3 * DRAWN_WITHIN_MS] {
        let time = NOW.plus(lead_ms);
        let send = |world: &mut World, random| {
            let request = Invoke { id: bytes(drawn(time, random)), retention_ms: 1, ..invoke(0, plain_flow()) };
            matches!(world.apply(invoked(request))[0], Effect::Accepted { known: true, .. })
        };
        let mut world = World::new();
        world.at(NOW.0);
        assert_eq!([1, 2, 1].map(|random| send(&mut world, random)), [false, false, true]);
        world.append(drawn(time, 2), vec![output("done"), end()]);

        world.at(time.0);
        assert_eq!([1, 2].map(|random| send(&mut world, random)), [true, true]);

        let applied = AppliedRow { log_time: time.0, last_incarnation: 9, listed: true, ..AppliedRow::default() };
        world.machine = Machine::new(PartitionId(0), 1, &applied);
        assert_eq!([1, 2, 3].map(|random| send(&mut world, random)), [true, true, false]);
    }
}

/// Generates times on both sides of the horizon.
fn time() -> impl Strategy<Value = Millis> {
    (0..4_u64, 0..3_u64).prop_map(|(days, ms)| NOW.plus(days * DRAWN_WITHIN_MS + ms))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Rows enter before and behind the scan, while log time passes the ids of clocks that were ahead.
    #[test]
    fn stored_id_is_never_unused(
        stored_count in prop_oneof![Just(0), Just(SCANNED_KEYS_MAX as u128 + 9)],
        steps in prop::collection::vec((time(), 0..6_u128, prop::bool::weighted(0.05)), 200..300),
    ) {
        let mut view = MemoryView::default();
        for number in 0..stored_count {
            view.write(vec![row_of(drawn(NOW.plus(1), number), number)]);
        }

        let mut unused = UnusedIds::default();
        let mut now = NOW;
        for (time, random, is_stored) in steps {
            now = now.plus(DRAWN_WITHIN_MS / 100);
            let write = row_of(drawn(time, random), random);
            let is_unused = unused.contains(&view, drawn(time, random), now).unwrap();
            prop_assert!(!(is_unused && view.0.contains_key(&write.key)));
            if is_stored {
                unused.note_writes(std::slice::from_ref(&write), now);
                view.write(vec![write]);
            }
        }
    }
}
