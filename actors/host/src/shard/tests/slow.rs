//! Code that blocks its thread for a while, and the work beside it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use super::*;

const SOON: Duration = Duration::from_millis(50);

/// Counts the interrupted flows of the whole process, so only one test may cause any.
struct InterruptionRecorder(Arc<AtomicU64>);

impl Recorder for InterruptionRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match key.name() {
            "abide_host_flow_interruptions_total" => Counter::from_arc(Arc::clone(&self.0)),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

fn impatient() -> HostSettings {
    HostSettings { move_after: SOON, ..HostSettings::default() }
}

fn wait_for_successor(bench: &Bench, blocking: InvocationId, other_key: &str) {
    eventually("it blocks", || runs(blocking, "blocked") == 1);
    assert_eq!(bench.add(other_key, 1), value("1"));
}

fn start_step(bench: &Bench, name: &str, handler: &str) -> InvocationId {
    let flow = id(name, 1);
    bench.start(flow, GREETER, None, handler, "");
    eventually("its step runs", || runs(flow, "wait") == 1);
    flow
}

#[test]
fn slow_turn_on_replaced_thread_runs_once_while_its_key_waits() {
    let bench = Bench::new(impatient());
    let slow = id("late", 1);
    let first = bench.call(slow, COUNTER, Some("late"), "add", "slowly");
    let second = bench.call(id("late", 2), COUNTER, Some("late"), "add", "1");
    wait_for_successor(&bench, slow, "beside-late");
    let third = bench.call(id("late", 3), COUNTER, Some("late"), "add", "1");
    let holds = bench.host.handle().containment().holds().own();

    unblock(slow);
    assert_eq!([first, second, third].map(Caller::wait), ["1", "2", "3"].map(value));
    assert_eq!(runs(slow, "blocked"), 1);
    assert_eq!(holds, []);
}

#[test]
fn slow_turn_with_retries_runs_once() {
    let bench = Bench::new(impatient());
    let call = |id| {
        let mut request = invoke(id, COUNTER, Some("retried"), "add", "slowly");
        request.idempotency_key = Some(id.to_string());
        let (call, caller) = direct(request);
        assert!(bench.host.handle().call(call).is_ok());
        caller
    };
    let late = id("retried", 1);
    let aside = id("retried", 2);
    let callers = [late, late, aside, aside].map(call);
    wait_for_successor(&bench, late, "beside-retried");

    unblock(late);
    unblock(aside);
    assert_eq!(callers.map(Caller::wait), ["1", "1", "2", "2"].map(value));
    assert_eq!([late, aside].map(|id| runs(id, "blocked")), [1, 1]);
}

#[test]
fn slow_messages_on_successive_threads_run_once() {
    let bench = Bench::new(impatient());
    let keyed = id("late-message", 1);
    bench.start(keyed, COUNTER, Some("late-message"), "add", "slowly");
    wait_for_successor(&bench, keyed, "beside-message");
    let next = id("late-message", 2);
    bench.start(next, COUNTER, Some("late-message"), "add", "1");
    let keyless = id("late-service", 1);
    bench.start(keyless, GREETER, None, "block", "late");
    wait_for_successor(&bench, keyless, "beside-service");

    for slow in [keyed, keyless] {
        unblock(slow);
        eventually("it commits", || bench.outcome(slow).is_some());
        assert_eq!(runs(slow, "blocked"), 1);
    }
    eventually("the next message follows", || bench.outcome(next) == success("2"));
}

#[test]
fn slow_turn_after_loss_of_leadership_frees_its_callers() {
    let bench = Bench::new(impatient());
    let slow = id("deposed", 1);
    let first = bench.call(slow, COUNTER, Some("deposed"), "add", "slowly");
    let second = bench.call(id("deposed", 2), COUNTER, Some("deposed"), "add", "1");
    wait_for_successor(&bench, slow, "beside-deposed");

    let partition = PartitionId::of(slow.partition_key, PARTITIONS);
    bench.host.handle().deliver(0, vec![HostEvent::Lost { partition, draining: Vec::new() }]);
    for caller in [first, second] {
        assert_eq!(caller.wait(), Reply::Refused(Refusal::NotLeader));
    }
    unblock(slow);
}

#[test]
fn running_step_beside_blocking_one_stays_while_idle_flow_moves() {
    let bench = Bench::new(HostSettings { stuck_after: SOON, ..impatient() });
    let idle = id("idle-neighbour", 1);
    bench.start(idle, GREETER, None, "steps", "");
    eventually("it sleeps", || bench.journal(idle).contains(&Code::SLEEP));
    let running = start_step(&bench, "patient-neighbour", "await_in_step");
    let blocking = start_step(&bench, "short-blocker", "block_in_step");
    eventually("the idle flow moves", || bench.status(idle) == Some(Status::Resting));

    unblock(blocking);
    unblock(running);
    eventually("the attempt ends", || bench.status(running) != Some(Status::Running));
    assert_eq!(bench.outcome(running), success("1"));
}

#[test]
fn running_step_beside_endless_one_is_repeated_and_counted() {
    let interruptions = Arc::<AtomicU64>::default();
    metrics::set_global_recorder(InterruptionRecorder(Arc::clone(&interruptions))).unwrap();
    let bench = Bench::new(HostSettings { stuck_after: SOON, repeat_after: SOON, ..impatient() });
    let running = start_step(&bench, "repeated-neighbour", "await_in_step");
    let blocking = start_step(&bench, "endless-blocker", "block_in_step");
    eventually("the attempt ends", || bench.status(running) == Some(Status::Resting));

    unblock(running);
    bench.port.act(|world| world.retry(running));
    eventually("it completes on another thread", || bench.outcome(running) == success("1"));
    assert_eq!(runs(blocking, "continued"), 0);
    assert_eq!(interruptions.load(Ordering::Relaxed), 1);
    unblock(blocking);
}
