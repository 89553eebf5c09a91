//! Copies of one request, and what handler threads hand in from an earlier leadership.

use abide_host::{Completion, DirectCall, Job, Refusal};
use abide_model::command::{Access, Form, Invoke, Outcome, Target};
use abide_model::table::{Invocations, Table as _};
use abide_model::view::RawView as _;
use bytes::Bytes;

use super::*;
use crate::request::Accepted;

type Answer = oneshot::Receiver<Result<Completion, Refusal>>;

const P0: PartitionId = PartitionId(0);

/// A driver that does one thing after the other, as the test says.
struct Steps {
    driver: Driver<MemLog, MemState>,
    events: Receiver<Event>,
    host: Host,
}

impl Steps {
    fn new() -> Self {
        let registry = Registry::builder().bind::<Counter>().bind::<Signup>().build();
        let (handle, events) = DriverHandle::new(1024);
        let host_settings = HostSettings { partitions: 1, ..HostSettings::default() };
        let host = Host::start(registry.clone(), handle, host_settings).unwrap();
        let queue = events.events.clone();
        let cluster = Cluster::new(FOUNDER);
        let surroundings = Surroundings {
            events,
            host: host.handle(),
            cluster,
            post: None,
            snapshots: None,
            lender: None,
            unsaved: None,
            deployments: None,
        };
        let state = Arc::new(MemState::new());
        let mut driver = Driver::open(MemLog::new(), &state, settings(1, 1 << 20), surroundings, &registry).unwrap();
        driver.lead().unwrap();
        Self { driver, events: queue, host }
    }

    /// Writes, applies and answers the accepted requests. Handler output stays queued.
    fn step(&mut self) {
        self.driver.pump().unwrap();
        self.driver.release_held().unwrap();
        self.driver.start_attempts().unwrap();
        self.driver.flush_host();
    }

    /// Goes on until a handler hands in a command of which `wanted` is true; that is not taken yet.
    fn until(&mut self, wanted: fn(&Body) -> bool) -> abide_host::HostRequest {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            self.step();
            match self.events.recv_timeout(Duration::from_millis(20)) {
                Ok(Event::HostRequest(order)) => match &order.job {
                    Job::Propose { body, .. } if wanted(body) => return *order,
                    _ => self.driver.order(*order).unwrap(),
                },
                Ok(event) => self.driver.take(event).unwrap(),
                Err(_) => assert!(Instant::now() < deadline, "no handler hands it in"),
            }
        }
    }

    fn call(&mut self, invoke: &Invoke) -> Answer {
        let (responder, answer) = oneshot::channel();
        let query = Query::Call { partition: P0, invoke: invoke.clone(), leadership: None, responder };
        self.driver.query(query).unwrap();
        answer
    }

    fn again(&mut self, invoke: &Invoke) -> Answer {
        let (responder, answer) = oneshot::channel();
        self.driver.query(Query::Again { partition: P0, invoke: invoke.clone(), since: 0, responder }).unwrap();
        answer
    }

    fn send(&mut self, invoke: &Invoke, since: Option<u64>) -> oneshot::Receiver<Result<Accepted, Refusal>> {
        let (responder, answer) = oneshot::channel();
        let copy = since.map_or(SendCopy::Unchecked, |since| SendCopy::Retry { since, retained: false });
        self.driver.query(Query::Send { partition: P0, invoke: invoke.clone(), copy, responder }).unwrap();
        answer
    }

    /// Remembers results as in a cluster. Returns the applied index.
    fn remember(&mut self) -> u64 {
        let replica = &mut self.driver.slots.get_mut(&P0).unwrap().partition;
        replica.remember();
        replica.applied_index()
    }

    fn finish_turn(&mut self) {
        let end = self.until(|body| matches!(body, Body::Turn(_)));
        self.driver.order(end).unwrap();
        self.step();
    }

    fn forward(&mut self, invoke: &Invoke, since: u64) -> (Answer, oneshot::Receiver<u64>) {
        let ((responder, answer), (forgotten, index)) = (oneshot::channel(), oneshot::channel());
        self.driver
            .query(Query::PassedOn { partition: P0, invoke: invoke.clone(), since, forgotten, responder })
            .unwrap();
        (answer, index)
    }

    /// Hands a call to the handler threads.
    fn call_directly(&self, invoke: &Invoke) -> Answer {
        let (responder, answer) = oneshot::channel();
        let call = DirectCall { partition: P0, invoke: Box::new(invoke.clone()), leadership: None, responder };
        self.host.handle().call(call).unwrap();
        answer
    }

    fn is_under_way(&self, invoke: &Invoke) -> bool {
        let key = Invocations::encode_key(&invoke.id().unwrap());
        self.driver.view(P0).get_raw(&key).unwrap().is_some()
    }

    /// The state of the counter, as applied.
    fn value(&self) -> Option<Bytes> {
        let object = ObjectId { service: "Counter".into(), key: "a".into() };
        self.driver.state(&object).unwrap().remove("value")
    }
}

fn invoke(number: u128, target: Target) -> Invoke {
    let partition_key = abide_model::id::PartitionKey::of(target.key.as_deref().unwrap());
    let id = match target.run_object() {
        Some(run) => InvocationId::workflow(&run.service, &run.key),
        None => InvocationId { partition_key, unique: number },
    };
    Invoke { id: Bytes::copy_from_slice(&id.to_bytes()), target: Some(target), input: "1".into(), ..Invoke::default() }
}

fn add(number: u128) -> Invoke {
    let target =
        Target { service: "Counter".into(), key: Some("a".into()), handler: "add".into(), ..Target::default() };
    invoke(number, Target { access: Access::Exclusive.into(), form: Form::Turn.into(), ..target })
}

/// A call of a workflow, with the key that the engine gives to it.
fn run(caller: &str) -> Invoke {
    let target =
        Target { service: "Signup".into(), key: Some("anna".into()), handler: "run".into(), ..Target::default() };
    let target = Target { access: Access::Workflow.into(), form: Form::Flow.into(), workflow: true, ..target };
    let (idempotency_key, input) = (Some(caller.into()), "\"a@b\"".into());
    Invoke { idempotency_key, input, retention_ms: 60_000, ..invoke(0, target) }
}

fn told(answer: &mut Answer) -> Result<Bytes, Refusal> {
    match answer.try_recv().expect("answered by now")?.outcome.kind {
        Some(OutcomeKind::Success(value)) => Ok(value),
        other => panic!("{other:?}"),
    }
}

/// The copy comes when the end of the first is handed in and not applied yet: a second invocation would be applied behind it,
/// when nothing remembers the first.
#[test]
fn a_copy_joins_a_call_whose_end_is_on_its_way() {
    for directly in [false, true] {
        let mut steps = Steps::new();
        let invoke = add(1);
        let mut first = if directly { steps.call_directly(&invoke) } else { steps.call(&invoke) };
        let end = steps.until(|body| matches!(body, Body::Turn(_)));
        steps.driver.order(end).unwrap();
        let mut copy = steps.again(&invoke);
        steps.step();
        assert_eq!((told(&mut first), told(&mut copy)), (Ok("1".into()), Ok("1".into())));
        assert!(!steps.is_under_way(&invoke), "it is executed again");
        assert_eq!(steps.value(), Some("1".into()));
        steps.host.stop();
    }
}

#[test]
fn the_run_of_a_workflow_answers_copies_of_its_call_and_refuses_other_calls() {
    let mut steps = Steps::new();
    let mut first = steps.call(&run("one"));
    let end = steps.until(|body| matches!(body, Body::Append(_)));
    assert!(steps.is_under_way(&run("one")));
    let (mut copy, mut other) = (steps.again(&run("one")), steps.again(&run("two")));
    steps.step();
    assert!(copy.try_recv().is_err(), "it waits for the end");
    let is_second_run =
        |refusal: Result<Bytes, Refusal>| matches!(refusal, Err(Refusal::Invalid(why)) if why.code == 409);
    assert!(is_second_run(told(&mut other)));
    steps.driver.order(end).unwrap();
    let mut other = steps.call(&run("two"));
    steps.step();
    assert_eq!((told(&mut first), told(&mut copy)), (Ok("3".into()), Ok("3".into())));
    assert!(is_second_run(told(&mut other)), "it was proposed before the end was applied");
    let (mut late, mut other) = (steps.again(&run("one")), steps.again(&run("two")));
    steps.step();
    assert_eq!(told(&mut late), Ok("3".into()));
    assert!(is_second_run(told(&mut other)));
    steps.host.stop();
}

/// Nothing is kept of the end of a plain send, so a copy that was taken for a new one was executed again.
#[test]
fn a_send_that_comes_again_is_not_carried_out_again() {
    let mut steps = Steps::new();
    let known = |answer: &mut oneshot::Receiver<Result<Accepted, Refusal>>| {
        answer.try_recv().expect("answered by now").map(|accepted| accepted.known)
    };
    let mut first = steps.send(&add(1), None);
    let end = steps.until(|body| matches!(body, Body::Turn(_)));
    let mut copy = steps.send(&add(1), Some(0));
    steps.driver.order(end).unwrap();
    steps.step();
    let mut late = steps.send(&add(1), Some(0));
    steps.step();
    assert_eq!([&mut first, &mut copy].map(known), [Ok(false), Ok(true)]);
    // A group of one remembers no results for others, so it cannot say, and does nothing.
    assert_eq!(known(&mut late), Err(Refusal::OutcomeUnknown));
    assert!(!steps.is_under_way(&add(1)), "it is executed again");
    assert_eq!(steps.value(), Some("1".into()));
    steps.host.stop();
}

/// Leadership went to another node and came back while a handler was running: its callers have asked the other one.
#[test]
fn what_began_under_another_leadership_is_refused() {
    let mut steps = Steps::new();
    let leadership = steps.driver.leadership(P0).unwrap();
    let before = leadership - 1;
    let mut turn = steps.call_directly(&add(1));
    let order = steps.until(|body| matches!(body, Body::Turn(_)));
    assert_eq!(order.leadership, leadership);
    steps.driver.order(abide_host::HostRequest { leadership: before, ..order }).unwrap();

    let (responder, mut read) = oneshot::channel();
    let call = DirectCall { partition: P0, invoke: Box::new(add(2)), leadership: None, responder };
    let job =
        Job::Answer { activation: abide_model::id::ActivationId(0), outcome: Outcome::default(), call: Box::new(call) };
    steps.driver.order(abide_host::HostRequest { partition: P0, leadership: before, job }).unwrap();

    let (responder, mut flow) = oneshot::channel();
    let query = Query::Call { partition: P0, invoke: add(3), leadership: Some(before), responder };
    steps.driver.query(query).unwrap();

    steps.step();
    for answer in [&mut turn, &mut read, &mut flow] {
        assert_eq!(told(answer), Err(Refusal::NotLeader));
    }
    assert_eq!(steps.value(), None);
    steps.host.stop();
}

#[test]
fn forwarded_call_with_a_reused_id_runs_again() {
    let mut steps = Steps::new();
    let since = steps.remember();
    let [first, second] =
        [1, 2].map(|request_token| Invoke { request_token, idempotency_key: Some("k".into()), ..add(1) });
    let _waiting = steps.forward(&first, since);
    steps.finish_turn();
    assert_eq!(told(&mut steps.again(&second)), Err(Refusal::OutcomeUnknown));

    let newer = steps.forward(&second, since).1.try_recv().unwrap();
    let (mut answer, _) = steps.forward(&second, newer);
    steps.finish_turn();
    assert_eq!(told(&mut answer), Ok("2".into()));
    assert_eq!(told(&mut steps.again(&first)), Ok("1".into()));
    steps.host.stop();
}

#[test]
fn workflow_retry_before_the_apply_joins_its_own_run() {
    let mut steps = Steps::new();
    drop(steps.call(&run("one")));
    drop(steps.call(&run("two")));
    let (mut own, mut other) = (steps.again(&run("one")), steps.again(&run("two")));
    let end = steps.until(|body| matches!(body, Body::Append(_)));
    steps.driver.order(end).unwrap();
    steps.step();
    assert_eq!(told(&mut own), Ok("3".into()));
    assert!(matches!(told(&mut other), Err(Refusal::Invalid(why)) if why.code == 409));
    steps.host.stop();
}

#[test]
fn send_overtaken_by_its_retry_is_dropped() {
    let mut steps = Steps::new();
    let since = steps.remember();
    let retries = [steps.send(&add(1), Some(since)), steps.send(&add(1), Some(since))];
    steps.finish_turn();
    assert!(retries.into_iter().all(|mut retry| retry.try_recv().unwrap().is_ok()));

    let ((responder, _answer), (start_over, mut index)) = (oneshot::channel(), oneshot::channel());
    let copy = SendCopy::First { since, start_over };
    steps.driver.query(Query::Send { partition: P0, invoke: add(1), copy, responder }).unwrap();
    steps.step();
    assert!(index.try_recv().unwrap() > since);
    assert!(!steps.is_under_way(&add(1)));
    assert_eq!(steps.value(), Some("1".into()));
    steps.host.stop();
}
