//! Gates of dead letters.

use abide_model::command::{Access, Body, Invoke, LetterCommand, Target};
use abide_model::limits::{LETTERS_MAX, NUMBERS_SKIPPED_MIN};
use abide_model::protocol::{Code, Failure, Output, OutputResult};
use abide_model::table::{LetterBounds, Letters};

use super::{apply_unchecked, assert_begins_at, world_at};
use crate::testing::*;

/// Sends `request` to a flow that fails.
fn send_and_fail(world: &mut World, request: Invoke) {
    let flow = request.id().unwrap();
    let result = Some(OutputResult::Failure(Failure::new(400, "no")));
    let messages = vec![message(Code::OUTPUT, &Output { name: String::new(), result }), end()];
    apply_unchecked(world, invoked(Invoke { one_way: true, ..request }));
    apply_unchecked(world, appended(flow, 1, 1, 1, messages));
}

#[test]
fn failed_run_of_a_workflow_from_level_8_leaves_no_letter() {
    assert_begins_at(8, |level| {
        let mut world = world_at(level);
        send_and_fail(&mut world, run_call("w"));
        world.rows.all::<Letters>().is_empty()
    });
}

#[test]
fn letter_after_a_restore_from_level_13_skips_the_lost_numbers() {
    assert_begins_at(13, |level| {
        let mut world = world_at(level);
        world.machine.forgotten_version = NUMBERS_SKIPPED_MIN;
        send_and_fail(&mut world, invoke(1, plain_flow()));
        let ((_, number), _) = world.rows.all::<Letters>().remove(0);
        number == NUMBERS_SKIPPED_MIN
    });
}

#[test]
fn recent_letter_beyond_the_limit_from_level_14_stays() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        for number in 0..=LETTERS_MAX {
            send_and_fail(&mut world, invoke(number.into(), plain_flow()));
        }
        world.rows.row::<LetterBounds>(&"S".into()).unwrap().dropped == 0
    });
}

#[test]
fn redrive_of_a_record_without_its_key_from_level_14_is_unsupported() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        send_and_fail(&mut world, invoke(1, plain_flow()));
        let (address, mut letter) = world.rows.all::<Letters>().remove(0);
        letter.target = Some(Target { access: Access::Exclusive as i32, ..plain_flow() });
        world.rows.put::<Letters>(&address, &letter);

        let redrive = LetterCommand { service: "S".into(), redrive_as: bytes(id(2)), ..LetterCommand::default() };
        refusal(&world.apply_request(1, Body::Letter(redrive))) == Some(422)
    });
}
