use abide_model::command::{OutcomeKind, Priority};
use abide_sdk::{Exhausted, RetryPolicy};

use super::*;
use crate::event::HostEvent;
use crate::settings::HostSettings;
use crate::testing::{
    COUNTER, Caller, PARTITIONS, Reply, Status, WorldPort, direct, id, inject_panics, invoke, object, registry, runs,
    value,
};

/// An activation of `Counter/a` with a model of the machine. Requests take effect only in
/// [`Bench::apply`].
struct Bench {
    port: WorldPort,
    activation: Activation<WorldPort>,
    now: Instant,
    ids: u64,
}

impl Bench {
    fn new() -> Self {
        Self::with(HostSettings::default())
    }

    fn with(settings: HostSettings) -> Self {
        let port = WorldPort::new();
        let settings = HostSettings { partitions: PARTITIONS, seed: Some(1), ..settings };
        let env = Rc::new(Env::new(&registry(), port.clone(), settings, 0));
        let service = env.service(COUNTER).expect("bound");
        // Tests need distinct ids, because handler runs are counted by id.
        static TESTS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(1);
        let ids = TESTS.fetch_add(1, std::sync::atomic::Ordering::Relaxed) << 20;
        Self { port, activation: Activation::new(env, object("a"), service, 1), now: Instant::now(), ids }
    }

    fn ready() -> Self {
        let mut bench = Self::new();
        let mut first = bench.call("get", "");
        bench.apply();
        assert_eq!(first.try_reply(), value("0"));
        bench
    }

    fn fresh(&mut self) -> InvocationId {
        self.ids += 1;
        id("a", self.ids)
    }

    fn call(&mut self, handler: &str, input: &str) -> Caller {
        let id = self.fresh();
        self.call_as(id, handler, input)
    }

    fn call_as(&mut self, id: InvocationId, handler: &str, input: &str) -> Caller {
        let (call, caller) = direct(invoke(id, COUNTER, Some("a"), handler, input));
        self.send(ActivationInput::Call(Box::new(call)));
        caller
    }

    fn call_keyed(&mut self, handler: &str, input: &str, key: &str) -> Caller {
        let id = InvocationId::idempotent(COUNTER, Some("a"), handler, key);
        let mut invoke = invoke(id, COUNTER, Some("a"), handler, input);
        invoke.idempotency_key = Some(key.into());
        let (call, caller) = direct(invoke);
        self.send(ActivationInput::Call(Box::new(call)));
        caller
    }

    fn enqueue_elsewhere(&mut self, handler: &str, input: &str) -> InvocationId {
        let id = self.fresh();
        self.port.world().accept_from_elsewhere(invoke(id, COUNTER, Some("a"), handler, input));
        id
    }

    fn enqueue_in(&mut self, class: Priority, input: &str) -> InvocationId {
        let id = self.fresh();
        let mut invoke = invoke(id, COUNTER, Some("a"), "add", input);
        invoke.target.as_mut().expect("set above").set_priority(class);
        self.port.world().accept_from_elsewhere(invoke);
        id
    }

    fn result(&self, id: InvocationId) -> String {
        let outcome = self.port.world().completed[&id].clone();
        let Some(OutcomeKind::Success(value)) = outcome.kind else { panic!("{outcome:?}") };
        String::from_utf8(value.to_vec()).expect("text")
    }

    fn send(&mut self, input: ActivationInput) {
        self.activation.handle(input, self.now);
    }

    /// Applies requests and delivers events until none are left.
    fn apply(&mut self) {
        loop {
            self.port.world().apply_all();
            if !self.deliver() {
                return;
            }
        }
    }

    /// Applies requests without delivering their events.
    fn apply_without_events(&mut self) {
        self.port.world().apply_all();
    }

    /// Delivers pending events. Returns whether there were any.
    fn deliver(&mut self) -> bool {
        let events = self.port.world().take_events();
        let some = !events.is_empty();
        for event in events {
            let input = match event {
                HostEvent::Activated { activation, version, fields, collections, queue, more, .. } => {
                    ActivationInput::Activated(Box::new(LoadedObject {
                        loader: 0,
                        activation,
                        version,
                        fields,
                        collections,
                        queue,
                        more,
                        holds_reads: false,
                        waits: Vec::new(),
                    }))
                }
                HostEvent::Enqueued { object, work } if object.key == "a" => ActivationInput::Enqueued(work),
                HostEvent::Start(start) if start.work.target.form() == abide_model::command::Form::Turn => {
                    ActivationInput::Start(start)
                }
                HostEvent::Abort { invocation, .. } => ActivationInput::Ended(invocation),
                HostEvent::Rejected { activation, .. } => ActivationInput::Rejected(activation),
                HostEvent::StateChanged { .. } => ActivationInput::StateChanged,
                HostEvent::Call(call) => ActivationInput::Call(call),
                _ => continue,
            };
            self.send(input);
        }
        some
    }

    fn applied(&self, kind: &'static str) -> usize {
        self.port.world().applied.get(kind).copied().unwrap_or_default()
    }

    fn stored(&self) -> String {
        let world = self.port.world();
        let value = world.objects[&object("a")].fields.get("n").cloned().unwrap_or_default();
        String::from_utf8(value.to_vec()).expect("text")
    }
}

#[test]
fn turns_run_speculatively_and_reply_after_commit() {
    let mut bench = Bench::ready();
    let mut callers: Vec<_> = (1..=3).map(|n| bench.call("add", &n.to_string())).collect();
    let mut read = bench.call("get", "");
    assert!(callers.iter_mut().all(|caller| caller.try_reply() == Reply::Nothing));
    assert_eq!(read.try_reply(), Reply::Nothing);
    bench.apply();
    let reply: Vec<_> = callers.iter_mut().map(Caller::try_reply).collect();
    assert_eq!(reply, [value("1"), value("3"), value("6")]);
    assert_eq!(read.try_reply(), value("6"));
    assert_eq!((bench.applied("turn"), bench.applied("activate")), (3, 1));
}

#[test]
fn calls_wait_for_the_state_in_order() {
    let mut bench = Bench::new();
    let mut first = bench.call("add", "1");
    let mut second = bench.call("add", "1");
    assert!(bench.activation.is_loading());
    bench.apply();
    assert_eq!((first.try_reply(), second.try_reply()), (value("1"), value("2")));
}

#[test]
fn calls_beyond_the_local_queue_are_refused() {
    let mut bench = Bench::with(HostSettings { local_queue: 2, ..HostSettings::default() });
    let mut callers: Vec<_> = (0..3).map(|_| bench.call("add", "1")).collect();
    assert_eq!(callers[2].try_reply(), Reply::Refused(Refusal::Overloaded));
    bench.apply();
    assert_eq!(callers[1].try_reply(), value("2"));
}

#[test]
fn turn_without_effects_needs_no_record() {
    let mut bench = Bench::ready();
    let mut caller = bench.call("add", "0");
    bench.apply();
    assert_eq!(caller.try_reply(), value("0"));
    // Adding the field with its default counts as a change. The second turn changes nothing.
    let turns = bench.applied("turn");
    let mut caller = bench.call("add", "0");
    bench.apply();
    assert_eq!((caller.try_reply(), bench.applied("turn")), (value("0"), turns));
}

#[test]
fn idempotent_turn_is_recorded_and_runs_once() {
    let mut bench = Bench::ready();
    let mut first = bench.call_keyed("add", "5", "k");
    let mut second = bench.call_keyed("add", "5", "k");
    bench.apply();
    assert_eq!((first.try_reply(), second.try_reply()), (value("5"), value("5")));
    assert_eq!(bench.stored(), "5");
    let mut after = bench.call("add", "1");
    bench.apply();
    assert_eq!(after.try_reply(), value("6"));
}

#[test]
fn failed_turn_leaves_no_trace() {
    let mut bench = Bench::ready();
    let mut ok = bench.call("add", "1");
    let mut failed = bench.call("add", "no");
    let mut keyed = bench.call_keyed("add", "no", "k");
    let mut after = bench.call("add", "1");
    bench.apply();
    let failure = Reply::Failure(422, "no".into());
    assert_eq!(
        (ok.try_reply(), failed.try_reply(), keyed.try_reply(), after.try_reply()),
        (value("1"), failure, Reply::Failure(422, "no".into()), value("2"))
    );
    assert!(!bench.port.world().objects.contains_key(&object("b")), "nothing was sent");
}

#[test]
fn sends_commit_with_the_turn() {
    let mut bench = Bench::ready();
    let mut caller = bench.call("relay", "b");
    bench.apply_without_events();
    assert_eq!(caller.try_reply(), value("sent"));
    assert_eq!(bench.port.world().objects[&object("b")].mailbox.len(), 1);
}

#[test]
fn send_to_unknown_service_fails_the_turn() {
    let mut bench = Bench::ready();
    let mut caller = bench.call("relay", "nowhere");
    let mut read = bench.call("get", "");
    bench.apply();
    assert_eq!(caller.try_reply(), Reply::Failure(404, "Nowhere/lost is not registered".into()));
    assert_eq!(read.try_reply(), value("0"));
}

#[test]
fn refused_turn_is_rolled_back() {
    let mut bench = Bench::ready();
    bench.port.world().refuse = 1;
    let mut refused = bench.call("add", "7");
    assert_eq!(refused.try_reply(), Reply::Refused(Refusal::Overloaded));
    let mut next = bench.call("add", "1");
    bench.apply();
    assert_eq!(next.try_reply(), value("1"));
    assert_eq!(bench.applied("activate"), 1);
}

#[test]
fn rejected_turn_runs_again_from_the_mailbox() {
    let mut bench = Bench::ready();
    let early = bench.fresh();
    let mut direct = bench.call_as(early, "add", "1");
    let mut behind = bench.call("add", "1");
    // Another write enters the log first.
    bench.port.world().change(&object("a"), "n", "100");
    bench.apply();
    assert_eq!((direct.try_reply(), behind.try_reply()), (value("101"), value("102")));
    assert_eq!(bench.stored(), "102");
    assert_eq!(runs(early, "turn"), 2);
}

#[test]
fn result_of_invalid_activation_is_discarded() {
    let mut bench = Bench::ready();
    let mut turn = bench.call("add", "1");
    let mut read = bench.call("get", "");
    bench.port.world().change(&object("a"), "n", "100");
    bench.apply();
    assert_eq!(turn.try_reply(), value("101"));
    assert!([value("100"), value("101")].contains(&read.try_reply()), "never 1");
}

#[test]
fn queued_and_direct_calls_keep_the_order_of_acceptance() {
    let mut bench = Bench::ready();
    let mut before = bench.call("add", "1");
    bench.apply_without_events();
    let queued = bench.enqueue_elsewhere("add", "10");
    // This call runs before the object receives the queued one, but follows it in the log.
    let mut between = bench.call("add", "100");
    bench.apply();
    let mut after = bench.call("add", "1000");
    bench.apply();
    assert_eq!((before.try_reply(), between.try_reply(), after.try_reply()), (value("1"), value("111"), value("1111")));
    assert!(bench.port.world().completed.contains_key(&queued));
    assert_eq!(bench.stored(), "1111");
}

#[test]
fn exclusive_flow_blocks_turns_but_not_reads() {
    let mut bench = Bench::ready();
    let flow = bench.enqueue_elsewhere("trip", "");
    bench.apply();
    let first_behind = bench.fresh();
    let mut behind = bench.call_as(first_behind, "add", "1");
    let mut also_behind = bench.call("add", "1");
    let mut read = bench.call("get", "");
    bench.apply();
    assert_eq!(
        (behind.try_reply(), also_behind.try_reply(), read.try_reply()),
        (Reply::Nothing, Reply::Nothing, value("0"))
    );
    bench.port.world().change(&object("a"), "n", "10");
    bench.apply();
    let mut read = bench.call("get", "");
    bench.apply();
    assert_eq!(read.try_reply(), value("10"));
    bench.port.world().kill(flow);
    bench.apply();
    assert_eq!((behind.try_reply(), also_behind.try_reply()), (value("11"), value("12")));
    assert_eq!(runs(first_behind, "turn"), 1, "nothing behind a flow runs ahead");
}

#[test]
fn flows_without_turns_cause_no_load() {
    let mut bench = Bench::ready();
    let before = bench.applied("activate");
    for stored in ["10", "20", "30"] {
        let flow = bench.enqueue_elsewhere("trip", "");
        bench.apply();
        bench.port.world().change(&object("a"), "n", stored);
        bench.port.world().kill(flow);
        bench.apply();
    }
    let flow = bench.enqueue_elsewhere("trip", "");
    bench.apply();
    assert_eq!(bench.applied("activate"), before);

    let mut behind = bench.call("add", "1");
    bench.apply();
    assert_eq!(behind.try_reply(), Reply::Nothing);
    bench.port.world().kill(flow);
    bench.apply();
    assert_eq!(behind.try_reply(), value("31"));
}

#[test]
fn mixed_priorities_after_a_flow_cause_one_load() {
    let mut bench = Bench::ready();
    let flow = bench.enqueue_elsewhere("trip", "");
    bench.apply();
    let inputs = [(Priority::Low, "1"), (Priority::Normal, "10"), (Priority::High, "100"), (Priority::Normal, "1000")];
    let before = bench.applied("activate");
    let ids = inputs.map(|(class, input)| {
        let id = bench.enqueue_in(class, input);
        bench.apply();
        id
    });
    // Only the first item that overtakes another causes a load. After that, the key's holder is known.
    assert_eq!(bench.applied("activate"), before + 1);
    bench.port.world().kill(flow);
    bench.apply();
    assert_eq!(ids.map(|id| bench.result(id)), ["1111", "110", "100", "1110"]);
    assert!(ids.iter().all(|id| runs(*id, "turn") == 1));
}

/// The flow does not hold the key yet, because the preceding turn is uncommitted.
#[test]
fn queued_flow_is_overtaken_by_higher_priority() {
    let mut bench = Bench::ready();
    let first = bench.enqueue_elsewhere("add", "1");
    let flow = bench.enqueue_elsewhere("trip", "");
    bench.deliver();
    let high = bench.enqueue_in(Priority::High, "100");
    bench.apply();
    assert_eq!([first, high].map(|id| bench.result(id)), ["1", "101"]);
    assert_eq!(bench.port.world().invocations[&flow].status, Status::Running);
}

#[test]
fn single_priority_never_reloads() {
    let mut bench = Bench::ready();
    let before = bench.applied("activate");
    for _ in 0..20 {
        bench.enqueue_elsewhere("add", "1");
        bench.deliver();
    }
    bench.apply();
    assert_eq!((bench.stored().as_str(), bench.applied("activate")), ("20", before));
}

#[test]
fn overtaken_speculative_turn_runs_again() {
    let mut bench = Bench::ready();
    let first = bench.enqueue_elsewhere("add", "1");
    let overtaken = bench.enqueue_elsewhere("add", "10");
    bench.deliver();
    let high = bench.enqueue_in(Priority::High, "100");
    bench.apply();
    assert_eq!([first, high, overtaken].map(|id| bench.result(id)), ["1", "101", "111"]);
    assert_eq!((runs(first, "turn"), runs(overtaken, "turn")), (1, 2));
}

#[test]
fn overtaken_turn_failure_does_not_block() {
    for attempts in [1, 3] {
        let retry = RetryPolicy { max_attempts: Some(attempts), exhausted: Exhausted::Fail, ..RetryPolicy::default() };
        let mut bench = Bench::with(HostSettings { retry, ..HostSettings::default() });
        bench.call("get", "");
        bench.apply();
        let first = bench.enqueue_elsewhere("add", "1");
        let overtaken = bench.enqueue_elsewhere("add", "10");
        inject_panics(overtaken, 1);
        bench.deliver();
        let high = bench.enqueue_in(Priority::High, "100");
        bench.apply();
        assert_eq!([first, high, overtaken].map(|id| bench.result(id)), ["1", "101", "111"]);
    }
}

#[test]
fn full_mirror_drops_its_tail() {
    let mut bench = Bench::with(HostSettings { mirror: 2, ..HostSettings::default() });
    let flow = bench.enqueue_elsewhere("trip", "");
    bench.apply();
    let inputs = [(Priority::Low, "1"), (Priority::Normal, "10"), (Priority::High, "100"), (Priority::Low, "1000")];
    let ids = inputs.map(|(class, input)| {
        let id = bench.enqueue_in(class, input);
        bench.apply();
        id
    });
    bench.port.world().kill(flow);
    bench.apply();
    assert_eq!(ids.map(|id| bench.result(id)), ["111", "110", "100", "1111"]);
}

#[test]
fn direct_call_does_not_overtake_a_proposed_request() {
    let mut bench = Bench::ready();
    let flow = bench.enqueue_elsewhere("trip", "");
    bench.apply();
    let mut placed = bench.call("add", "1");
    bench.port.world().kill(flow);
    // The flow's end is delivered and the state is loaded before the placed call reaches the model's log.
    bench.deliver();
    let late = bench.fresh();
    let mut late_caller = bench.call_as(late, "add", "10");
    bench.apply();
    assert_eq!((placed.try_reply(), late_caller.try_reply()), (value("1"), value("11")));
    assert_eq!(runs(late, "turn"), 1);
}

#[test]
fn lost_proposal_stops_blocking_after_timeout() {
    let mut bench = Bench::ready();
    let flow = bench.enqueue_elsewhere("trip", "");
    bench.apply();
    let _lost = bench.call("add", "1");
    bench.port.world().log.clear();
    let ActivationPhase::Ready(ready) = &mut bench.activation.phase else { panic!("ready") };
    assert!(!ready.queue.is_clear(bench.now));
    ready.queue.pop();
    assert!(!ready.queue.is_clear(bench.now), "flow {flow} is gone, the request is on its way");
    assert!(ready.queue.is_clear(bench.now + Duration::from_secs(2)));
}

#[test]
fn killed_invocation_in_the_middle_is_skipped() {
    let mut bench = Bench::ready();
    let flow = bench.enqueue_elsewhere("trip", "");
    let killed = bench.enqueue_elsewhere("add", "5");
    let last = bench.enqueue_elsewhere("add", "1");
    bench.apply();
    bench.port.world().kill(killed);
    bench.port.world().kill(flow);
    bench.apply();
    assert_eq!(bench.stored(), "1");
    assert!(bench.port.world().completed.contains_key(&last));
}

#[test]
fn panicking_direct_turn_is_retried_in_order() {
    let mut bench = Bench::ready();
    let bad = bench.fresh();
    inject_panics(bad, 2);
    let mut panicking = bench.call_as(bad, "add", "1");
    let mut behind = bench.call("add", "10");
    bench.apply();
    assert_eq!((panicking.try_reply(), behind.try_reply()), (Reply::Nothing, Reply::Nothing));
    bench.port.world().retry(bad);
    bench.apply();
    assert_eq!((panicking.try_reply(), behind.try_reply()), (Reply::Nothing, Reply::Nothing));
    assert_eq!(bench.port.world().invocations[&bad].status, Status::Resting);
    assert_eq!(bench.port.world().invocations[&bad].work.failures, 2);
    bench.port.world().retry(bad);
    bench.apply();
    assert_eq!((panicking.try_reply(), behind.try_reply()), (value("1"), value("11")));
    assert_eq!(bench.stored(), "11");
}

#[test]
fn repeated_panic_fails_the_waiting_caller() {
    let mut bench = Bench::ready();
    let bad = bench.fresh();
    inject_panics(bad, 9);
    let mut caller = bench.call_as(bad, "add", "1");
    bench.apply();
    for _ in 0..2 {
        assert_eq!(caller.try_reply(), Reply::Nothing);
        bench.port.world().retry(bad);
        bench.apply();
    }
    assert_eq!(caller.try_reply(), Reply::Failure(500, "handler panicked: boom".into()));
    assert_eq!(bench.call("add", "10").try_reply(), Reply::Nothing);
    bench.apply();
    assert_eq!(bench.stored(), "10");
}

#[test]
fn panicking_queued_turn_keeps_the_key() {
    let mut bench = Bench::ready();
    let flow = bench.enqueue_elsewhere("trip", "");
    let bad = bench.enqueue_elsewhere("add", "1");
    let last = bench.enqueue_elsewhere("add", "10");
    inject_panics(bad, 1);
    bench.apply();
    bench.port.world().kill(flow);
    bench.apply();
    assert_eq!(bench.port.world().invocations[&bad].status, Status::Resting);
    assert!(bench.port.world().invocations.contains_key(&last));
    bench.port.world().retry(bad);
    bench.apply();
    assert_eq!(bench.stored(), "11");
}

#[test]
fn panic_at_unknown_position_does_not_block() {
    let mut bench = Bench::ready();
    let bad = bench.fresh();
    inject_panics(bad, 1);
    // Accepted before the panic reaches the log, but delivered after it.
    let first = bench.enqueue_elsewhere("add", "10");
    let mut panicking = bench.call_as(bad, "add", "1");
    bench.apply();
    assert_eq!(panicking.try_reply(), value("11"));
    assert!(bench.port.world().completed.contains_key(&first));
}

#[test]
fn panicking_read_is_answered() {
    let mut bench = Bench::ready();
    let bad = bench.fresh();
    inject_panics(bad, 1);
    let mut read = bench.call_as(bad, "get", "");
    bench.apply();
    assert_eq!(read.try_reply(), Reply::Failure(500, "handler panicked: boom".into()));
    assert_eq!(bench.applied("attempt_failed"), 0);
}

#[test]
fn recorded_read_sees_committed_state_only() {
    let mut bench = Bench::ready();
    let mut on_loaded = bench.call_keyed("get", "", "k1");
    bench.apply();
    assert_eq!((on_loaded.try_reply(), bench.applied("turn")), (value("0"), 1));
    let _turn = bench.call("add", "1");
    let _read = bench.call_keyed("get", "", "k2");
    bench.apply_without_events();
    assert_eq!(bench.applied("invoke"), 1, "its attempt comes from the log");
}

#[test]
fn undecodable_state_is_reported() {
    let mut bench = Bench::ready();
    bench.port.world().change(&object("a"), "n", "\"text\"");
    bench.deliver();
    let mut turn = bench.call("add", "1");
    let mut read = bench.call("get", "");
    bench.apply();
    for reply in [turn.try_reply(), read.try_reply()] {
        let Reply::Failure(500, message) = reply else { panic!("{reply:?}") };
        // The machine lets a repair overtake the turn only if the stored message has this code.
        assert!(message.starts_with("AB0502") && message.contains("`n`"), "{message}");
    }
    let queued = bench.enqueue_elsewhere("add", "1");
    bench.apply();
    assert_eq!(bench.port.world().invocations[&queued].status, Status::Resting);
}

#[test]
fn long_mailbox_is_loaded_in_parts() {
    let mut bench = Bench::with(HostSettings { mirror: 3, ..HostSettings::default() });
    for _ in 0..20 {
        bench.enqueue_elsewhere("add", "1");
    }
    bench.apply();
    assert_eq!(bench.stored(), "20");
    assert!(bench.port.world().invocations.is_empty());
    let mut after = bench.call("add", "1");
    bench.apply();
    assert_eq!(after.try_reply(), value("21"));
}

#[test]
fn refused_queued_work_is_retried() {
    let mut bench = Bench::ready();
    bench.enqueue_elsewhere("add", "1");
    bench.port.world().refuse = 2;
    bench.deliver();
    assert_eq!(bench.activation.retry_after(), Some(RETRY_MIN));
    assert!(!bench.activation.is_idle());
    bench.send(ActivationInput::Tick);
    assert_eq!(bench.activation.retry_after(), Some(RETRY_MIN * 2));
    bench.send(ActivationInput::Tick);
    bench.apply();
    assert_eq!((bench.activation.retry_after(), bench.stored()), (None, "1".into()));
    assert!(bench.activation.is_idle());
}

#[test]
fn refused_load_is_reported_and_retried() {
    let mut bench = Bench::new();
    bench.port.world().refuse = 1;
    let mut caller = bench.call("get", "");
    assert_eq!(caller.try_reply(), Reply::Refused(Refusal::Overloaded));
    bench.send(ActivationInput::Tick);
    bench.apply();
    assert!(bench.activation.is_idle());
}

#[test]
fn slow_load_refuses_waiting_callers() {
    let mut bench = Bench::new();
    let mut caller = bench.call("get", "");
    bench.now += bench.activation.env.settings.load_timeout;
    bench.send(ActivationInput::Tick);
    assert_eq!(caller.try_reply(), Reply::Refused(Refusal::Overloaded));
    // An eviction during the load would lose track of the mailbox.
    assert!(!bench.activation.is_idle());
    bench.apply();
    assert!(bench.activation.is_idle());
}

#[test]
fn draining_refuses_calls_and_leaves_the_mailbox() {
    let mut bench = Bench::new();
    let mut waiting = bench.call("add", "1");
    bench.activation.env.draining.set(true);
    bench.send(ActivationInput::Tick);
    let mut late = bench.call("add", "1");
    let queued = bench.enqueue_elsewhere("add", "1");
    bench.apply();
    assert_eq!(waiting.try_reply(), Reply::Refused(Refusal::ShuttingDown));
    assert_eq!(late.try_reply(), Reply::Refused(Refusal::ShuttingDown));
    assert!(bench.port.world().invocations.contains_key(&queued));
}

#[test]
fn unknown_handler_is_refused_or_fails_the_attempt() {
    let mut bench = Bench::ready();
    let number = bench.fresh();
    let mut unknown = invoke(number, COUNTER, Some("a"), "add", "1");
    unknown.target.as_mut().expect("a target").handler = "gone".into();
    let (call, mut caller) = direct(unknown.clone());
    bench.send(ActivationInput::Call(Box::new(call)));
    assert_eq!(caller.try_reply(), Reply::Refused(Refusal::NotFound));
    bench.port.world().accept_from_elsewhere(unknown);
    bench.apply();
    assert_eq!(bench.port.world().invocations[&number].status, Status::Resting);
}

#[test]
fn sums_are_exact_under_interleaving() {
    for seed in 0..200_u64 {
        let mut bench = Bench::new();
        let random = crate::random::SeededRandom::new(Some(seed), 0);
        let mut callers = Vec::new();
        let mut expected = 0;
        let mut planted = Vec::new();
        for _ in 0..60 {
            match random.u64() % 10 {
                0..4 => {
                    expected += 1;
                    callers.push(bench.call("add", "1"));
                }
                4 => {
                    expected += 1;
                    // Half of the seeds use one priority only.
                    let class = if seed % 2 == 0 { 1 } else { random.u64() % 3 };
                    let class = Priority::ORDER[usize::try_from(class).expect("small")];
                    let id = bench.enqueue_in(class, "1");
                    if random.u64().is_multiple_of(4) {
                        inject_panics(id, 1);
                        planted.push(id);
                    }
                }
                5 => {
                    expected += 1;
                    let id = bench.fresh();
                    inject_panics(id, 1);
                    planted.push(id);
                    callers.push(bench.call_as(id, "add", "1"));
                }
                6 => {
                    bench.port.world().apply_one();
                }
                7 => {
                    bench.deliver();
                }
                8 => bench.port.world().refuse = usize::try_from(random.u64() % 2).expect("small"),
                _ => {
                    let resting = |id: &InvocationId| {
                        bench.port.world().invocations.get(id).is_some_and(|row| row.status == Status::Resting)
                    };
                    let resting: Vec<_> = planted.iter().copied().filter(resting).collect();
                    resting.into_iter().for_each(|id| bench.port.world().retry(id));
                }
            }
        }
        bench.port.world().refuse = 0;
        for _ in 0..200 {
            bench.apply();
            if bench.activation.retry_after().is_some() {
                bench.send(ActivationInput::Tick);
            }
            let resting = |id: &InvocationId| {
                bench.port.world().invocations.get(id).is_some_and(|row| row.status == Status::Resting)
            };
            let resting: Vec<_> = planted.iter().copied().filter(resting).collect();
            resting.into_iter().for_each(|id| bench.port.world().retry(id));
        }
        let reply: Vec<_> = callers.iter_mut().map(Caller::try_reply).collect();
        let refused = reply.iter().filter(|reply| matches!(reply, Reply::Refused(Refusal::Overloaded))).count();
        let answered = reply.iter().filter(|reply| matches!(reply, Reply::Value(_))).count();
        assert_eq!(answered + refused, reply.len(), "seed {seed}: {reply:?}");
        assert!(bench.port.world().invocations.is_empty(), "seed {seed}: work is left");
        let stored = bench.port.world().objects[&object("a")].fields.get("n").cloned().unwrap_or_default();
        let stored: i64 = String::from_utf8(stored.to_vec()).expect("text").parse().expect("a number");
        let refused = i64::try_from(refused).expect("small");
        assert_eq!(stored, expected - refused, "seed {seed}");
    }
}

/// The load exceeds its timeout without a change of leader.
#[test]
fn due_turn_survives_a_slow_load() {
    let mut bench = Bench::ready();
    let bad = bench.fresh();
    inject_panics(bad, 1);
    let mut panicking = bench.call_as(bad, "add", "1");
    bench.apply();
    assert_eq!(panicking.try_reply(), Reply::Nothing);
    // The retry starts a load.
    bench.port.world().retry(bad);
    bench.deliver();
    bench.now += bench.activation.env.settings.load_timeout;
    bench.send(ActivationInput::Tick);
    bench.apply();
    let mut behind = bench.call("add", "10");
    bench.apply();
    assert_eq!((panicking.try_reply(), behind.try_reply()), (value("1"), value("11")));
    assert_eq!(bench.stored(), "11");
}

#[test]
fn late_offer_of_a_turn_in_flight_does_not_run_it_again() {
    let mut bench = Bench::ready();
    let queued = bench.enqueue_elsewhere("add", "1");
    bench.deliver();
    assert_eq!(runs(queued, "turn"), 1);
    bench.send(ActivationInput::StillQueued);
    bench.apply();
    assert_eq!((runs(queued, "turn"), bench.applied("activate")), (1, 1));
}
