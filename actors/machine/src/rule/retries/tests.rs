use abide_model::command::{AttemptFailed, Body, Next, Verb};
use abide_model::protocol::{Code, SIGNAL_CANCEL};
use abide_model::retries::{RetryWake, StepRetries, StepRetry};
use abide_model::table::{Awaiting, Failures};

use crate::testing::*;

const RETRY: Next = Next::RetryAfter(4_000);
const PAUSE: Next = Next::Pause(true);

/// Starts a flow with sleeps that end at 1,500 and 2,000.
fn sleeping() -> World {
    let mut world = World::new();
    world.start_flow(1, plain_flow());
    world.append(id(1), vec![sleep(1_500, 1), sleep(2_000, 2)]);
    world
}

/// Returns the failure of steps 3 and 4, in a flow that awaits only its second sleep.
fn step_failure(next: Next) -> AttemptFailed {
    let Body::AttemptFailed(command) = failed(id(1), 1, 1, next) else { unreachable!() };
    let step = |completion, due| StepRetry { completion, due, failures: 2, ..StepRetry::default() };
    let awaiting = Awaiting { completions: vec![2], signals: vec![SIGNAL_CANCEL], names: Vec::new() };
    let wake = Some(RetryWake { awaiting, seen: 3, due: 7_000 });
    let retries = StepRetries { steps: vec![step(3, 7_000), step(4, 9_000)], wake };
    AttemptFailed { retries: Some(Box::new(retries)), ..command }
}

fn stopped(next: Next) -> World {
    let mut world = sleeping();
    world.apply(Body::AttemptFailed(step_failure(next)));
    world
}

fn due_times(world: &World) -> Vec<u64> {
    world.row(id(1)).retries.unwrap().steps.iter().map(|step| step.due).collect()
}

#[test]
fn stopped_flow_starts_only_for_an_awaited_sleep() {
    // At 5,000, one command fires both the sleep and the retry timer.
    for (next, time) in [(RETRY, 2_000), (RETRY, 5_000), (PAUSE, 2_000)] {
        let mut world = stopped(next);
        world.at(1_500).apply(fire());
        assert_eq!(world.row(id(1)).attempt, 1);
        world.at(time).apply(fire());
        assert_eq!(world.row(id(1)).attempt, 2);
        assert_eq!(due_times(&world), [7_000, 9_000]);
        assert_eq!(world.timers(), []);
    }
}

#[test]
fn sleep_that_overtakes_the_failure_starts_the_next_attempt() {
    for next in [RETRY, PAUSE] {
        let mut world = sleeping();
        world.at(2_000).apply(fire());
        assert_eq!(world.apply(Body::AttemptFailed(step_failure(next))), [start(id(1))]);
    }
}

#[test]
fn pause_by_an_operator_outlasts_the_sleep() {
    for next in [RETRY, PAUSE] {
        let mut world = stopped(next);
        world.apply(order(id(1), Verb::Pause));
        world.at(2_000).apply(fire());
        assert_eq!(world.status(id(1)), "paused");
        world.apply(order(id(1), Verb::Resume));
        assert_eq!(world.row(id(1)).retries, None);
    }
}

#[test]
fn cancellation_starts_one_attempt() {
    for next in [RETRY, PAUSE] {
        let mut world = stopped(next);
        world.apply(order(id(1), Verb::Cancel));
        assert_eq!(world.row(id(1)).attempt, 2);
    }
}

#[test]
fn retry_timer_ends_only_the_earliest_wait() {
    let mut world = stopped(Next::RetryAfter(100));
    world.at(1_100).apply(fire());
    assert_eq!(due_times(&world), [0, 9_000]);
    world.append(id(1), vec![run(3), ran(3, "done")]);
    assert_eq!(due_times(&world), [9_000]);
}

#[test]
fn attempt_without_a_new_failure_leaves_no_history() {
    let mut world = sleeping();
    world.apply(Body::AttemptFailed(AttemptFailed { uncounted: true, ..step_failure(RETRY) }));
    assert_eq!(world.rows.row::<Failures>(&id(1)), None);
    assert_eq!(world.row(id(1)).failures, 2);
}

#[test]
fn failures_that_a_running_attempt_has_reported_count_once() {
    assert_eq!(stopped(RETRY).failed_attempts, 1);

    let mut world = sleeping();
    let failure = step_failure(RETRY);
    let steps = &failure.retries.as_ref().unwrap().steps;
    world.append(id(1), steps.iter().map(|step| message(Code::STEP_FAILED, step)).collect());
    world.apply(Body::AttemptFailed(failure));
    assert_eq!(world.failed_attempts, 2);
}

#[test]
fn retries_before_level_14_are_ignored() {
    let mut world = sleeping();
    world.machine.set_version(LEVEL_13);
    world.append(id(1), vec![message(Code::STEP_FAILED, &StepRetry::default())]);
    world.apply(Body::AttemptFailed(step_failure(RETRY)));
    world.at(2_000).apply(fire());
    assert_eq!(world.status(id(1)), "backing-off");
    assert_eq!(world.row(id(1)).retries, None);
}

#[test]
fn shared_entry_outlasts_its_last_step() {
    let shared = StepRetry { completion: 9, shared_from: 5, failures: 2, ..StepRetry::default() };
    let mut retries = StepRetries { steps: vec![shared.clone()], wake: None };
    retries.insert(StepRetry { completion: 9, failures: 3, ..StepRetry::default() });
    assert_eq!(retries.steps.len(), 2);
    let mut row = sleeping().row(id(1));
    row.retries = Some(Box::new(retries));
    super::end_step(&mut row, 9);
    assert_eq!(row.retries.unwrap().steps, [shared]);
}
