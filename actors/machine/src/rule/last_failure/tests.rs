use abide_model::command::{FlowMessage, Invoke, Next, Target, Verb};
use abide_model::limits::LAST_FAILURE_BYTES_MAX;
use abide_model::protocol::{Code, Failure, Output, OutputResult};
use abide_model::retries::StepRetry;
use abide_model::table::Letters;

use crate::testing::*;

fn sent(target: Target) -> World {
    let mut world = World::new();
    world.apply(invoked(Invoke { one_way: true, ..keyed(1, target) }));
    world
}

fn step_failed(text: &str) -> FlowMessage {
    let step = StepRetry { completion: 1, failures: 1, message: text.to_owned(), ..StepRetry::default() };
    message(Code::STEP_FAILED, &step)
}

fn timed_out() -> FlowMessage {
    let result = Some(OutputResult::Failure(Failure::new(408, "timed out")));
    message(Code::OUTPUT, &Output { name: String::new(), result })
}

fn last_failure(world: &World) -> Option<String> {
    world.completion(id(1)).last_failure.map(|failure| failure.message)
}

#[test]
fn timeout_of_a_failing_step_keeps_its_error_in_the_result_and_the_letter() {
    let mut world = sent(plain_flow());
    world.append(id(1), vec![step_failed("down"), timed_out(), end()]);

    assert_eq!(world.completion(id(1)).outcome, Some(failure(408, "timed out")));
    assert_eq!(last_failure(&world).unwrap(), "down");
    let (_, letter) = world.rows.all::<Letters>().remove(0);
    assert_eq!(letter.failure.unwrap().code, 408);
    assert_eq!(letter.last_failure.unwrap().message, "down");
}

#[test]
fn long_error_is_truncated() {
    let mut world = sent(plain_flow());
    world.append(id(1), vec![step_failed(&"é".repeat(LAST_FAILURE_BYTES_MAX)), timed_out(), end()]);
    assert_eq!(last_failure(&world).unwrap().len(), LAST_FAILURE_BYTES_MAX);
}

#[test]
fn order_that_ends_the_retries_keeps_their_error_without_a_letter() {
    for (target, verb) in [(plain_turn(), Verb::Cancel), (plain_flow(), Verb::Kill)] {
        let mut world = sent(target);
        world.fail(id(1), Next::RetryAfter(10));
        world.apply(order(id(1), verb));
        assert_eq!(last_failure(&world).unwrap(), "boom");
        assert_eq!(world.rows.all::<Letters>(), []);
    }
}

#[test]
fn error_that_the_flow_overcame_is_dropped() {
    let mut world = sent(plain_flow());
    world.append(id(1), vec![step_failed("down")]);
    world.fail(id(1), Next::RetryAfter(10));
    world.at(2_000).apply(fire());
    world.append(id(1), vec![run(1), ran(1, "paid"), timed_out(), end()]);
    assert_eq!(last_failure(&world), None);
}

#[test]
fn error_that_became_the_outcome_is_stored_once() {
    let mut world = sent(plain_flow());
    world.fail(id(1), Next::Fail(true));
    assert_eq!(last_failure(&world), None);
}

#[test]
fn marked_error_that_became_the_outcome_is_stored_once() {
    let mut world = sent(plain_flow());
    world.append(id(1), vec![step_failed("the deployment reported: timed out"), timed_out(), end()]);
    assert_eq!(last_failure(&world), None);
}

#[test]
fn entry_of_an_earlier_level_keeps_no_error() {
    let mut world = sent(plain_flow());
    world.machine.set_version(LEVEL_15);
    world.append(id(1), vec![step_failed("down"), timed_out(), end()]);
    assert_eq!(last_failure(&world), None);
}
