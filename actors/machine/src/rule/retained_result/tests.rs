use abide_model::command::{Invoke, Verb};
use abide_model::limits::EXPIRED_ROWS_PER_COMMAND_SOFT_MAX;
use abide_model::protocol::{PromiseResult, Value};
use abide_model::table::{Listings, PromiseRow, Promises};

use super::*;
use crate::testing::*;

/// Kills a flow at 1,000 with the rules of `level`. Its journal expires at 2,000, and its result at 6,000.
fn killed_at(level: u8) -> World {
    let mut world = World::new();
    world.machine.set_version(level);
    world.apply(invoked(Invoke { journal_retention_ms: 1_000, ..keyed(1, plain_flow()) }));
    world.apply(order(id(1), Verb::Kill));
    world
}

#[test]
fn new_result_takes_the_form_of_its_level() {
    let whole = killed_at(LEVEL_15);
    let row = whole.completion(id(1));
    assert_eq!(whole.rows.0[&Completions::encode_key(&id(1))], Completions::encode_value(&row));
    assert!(whole.rows.row::<Expiries>(&expiry_of(id(1), &row)).is_some());
    assert_eq!(whole.rows.all::<Results>(), []);

    let ordered = killed_at(LEVEL_16);
    assert_eq!(ordered.rows.0[&Completions::encode_key(&id(1))], result::pointer(Millis(6_000)));
    assert!(ordered.rows.row::<Expiries>(&expiry_of(id(1), &row)).is_none());
    assert_eq!(ordered.rows.all::<Results>(), [((Millis(6_000), id(1)), row)]);
}

/// A new leader may propose at an older level, so both forms meet both levels.
#[test]
fn both_forms_behave_alike_at_both_levels() {
    let repeat = invoked(keyed(1, plain_flow()));
    for level in [LEVEL_15, LEVEL_16] {
        for command in [repeat.clone(), order(id(1), Verb::Purge), order(id(1), Verb::PurgeJournal), fire()] {
            let [whole, ordered] = [LEVEL_15, LEVEL_16].map(|ended_at| {
                let mut world = killed_at(ended_at);
                world.machine.set_version(level);
                let mut effects = world.at(2_000).apply(command.clone());
                let results = world.rows.all::<Completions>();
                let is_ordered = ended_at == LEVEL_16;
                assert_eq!(world.rows.all::<Results>().len(), if is_ordered { results.len() } else { 0 });

                effects.extend(world.apply(lead(2)));
                effects.extend(world.at(6_000).apply(fire()));
                assert!(world.rows.0.is_empty());
                (effects, results)
            });
            assert_eq!(whole, ordered);
        }
    }
}

#[test]
fn purged_workflow_with_many_promises_stays_listed_until_its_last_chunk() {
    let mut world = World::new();
    world.apply(invoked(run_call("w")));
    world.apply(order(run_id("w"), Verb::Kill));
    let result = Some(PromiseResult::Value(Value::default()));
    let promise = PromiseRow { result, completed_at: 1, ..PromiseRow::default() };
    for number in 0..=EXPIRED_ROWS_PER_COMMAND_SOFT_MAX {
        world.rows.put::<Promises>(&(workflow("w"), number.to_string()), &promise);
    }

    assert!(world.apply(order(run_id("w"), Verb::Purge)).contains(&timer_set(1_000)));
    assert_eq!((world.status(run_id("w")), world.rows.all::<Listings>().len()), ("completed", 1));
    world.apply(fire());
    assert!(world.rows.0.is_empty());
}
