//! Copies of one request, and handler output from an earlier leadership.

mod authorized;

use abide_host::{Completion, DirectCall, Job, Refusal};
use abide_model::command::{Access, Control, Form, Invoke, Outcome, Target, Verb};
use abide_model::protocol::{Header, caller};
use abide_model::table::{Invocations, Table as _};
use abide_model::view::RawView as _;
use bytes::Bytes;

use super::*;
use crate::request::Accepted;

type Answer = oneshot::Receiver<Result<Completion, Refusal>>;

const P0: PartitionId = PartitionId(0);

/// A driver that the test steps by hand.
struct Steps {
    driver: Driver,
    host: Host,
}

impl Steps {
    fn new() -> Self {
        let (driver, host, _) = open_driver(MemState::new(), settings(1, 1 << 20), Cluster::new(FOUNDER), None);
        Self { driver, host }
    }

    /// Writes, applies and answers the accepted requests. Handler output stays queued.
    fn step(&mut self) {
        self.driver.pump().unwrap();
        let Driver { replicas, requests, attempts, host, .. } = &mut self.driver;
        requests.release_held(replicas, host).unwrap();
        attempts.start_due(replicas, host).unwrap();
        host.flush();
    }

    fn submit(&mut self, request: abide_host::HostRequest) {
        self.driver.on_event(Event::HostRequest(Box::new(request))).unwrap();
    }

    fn query(&mut self, query: Query) {
        self.driver.on_event(Event::Query(Box::new(query))).unwrap();
    }

    /// Runs until a handler submits a `wanted` command, and returns it unprocessed.
    fn until(&mut self, wanted: fn(&Body) -> bool) -> abide_host::HostRequest {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            self.step();
            match self.driver.inputs.events.recv_timeout(Duration::from_millis(20)) {
                Ok(Event::HostRequest(request)) => match &request.job {
                    Job::Propose { body, .. } if wanted(body) => return *request,
                    _ => self.submit(*request),
                },
                Ok(event) => self.driver.on_event(event).unwrap(),
                Err(_) => assert!(Instant::now() < deadline, "no handler submitted the command"),
            }
        }
    }

    fn call(&mut self, invoke: &Invoke) -> Answer {
        let (responder, answer) = oneshot::channel();
        let query = Query::Call { partition: P0, invoke: Box::new(invoke.clone()), leadership: None, responder };
        self.query(query);
        answer
    }

    fn again(&mut self, invoke: &Invoke) -> Answer {
        let (responder, answer) = oneshot::channel();
        self.query(Query::Again { partition: P0, invoke: Box::new(invoke.clone()), since: 0, responder });
        answer
    }

    fn send(&mut self, invoke: &Invoke, since: Option<u64>) -> oneshot::Receiver<Result<Accepted, Refusal>> {
        let (responder, answer) = oneshot::channel();
        let copy = since.map_or(SendCopy::Unchecked, |since| SendCopy::Retry { since, retained: false });
        self.query(Query::Send { partition: P0, invoke: Box::new(invoke.clone()), copy, responder });
        answer
    }

    /// Remembers results as in a cluster. Returns the applied index.
    fn remember(&mut self) -> u64 {
        let replica = self.driver.replicas.partition_mut(P0);
        replica.remember();
        replica.applied_index()
    }

    fn finish_turn(&mut self) {
        let end = self.until(|body| matches!(body, Body::Turn(_)));
        self.submit(end);
        self.step();
    }

    fn forward(&mut self, invoke: &Invoke, since: u64) -> (Answer, oneshot::Receiver<u64>) {
        let (responder, answer) = oneshot::channel();
        let (forgotten, index) = oneshot::channel();
        self.query(Query::PassedOn { partition: P0, invoke: Box::new(invoke.clone()), since, forgotten, responder });
        (answer, index)
    }

    /// Hands a call to the handler threads.
    fn call_directly(&self, invoke: &Invoke) -> Answer {
        let (responder, answer) = oneshot::channel();
        let call = DirectCall {
            partition: P0,
            invoke: std::sync::Arc::new(invoke.clone()),
            leadership: None,
            is_logged_first: false,
            responder: responder.into(),
        };
        self.host.handle().call(call).unwrap();
        answer
    }

    fn is_active(&self, invoke: &Invoke) -> bool {
        let key = Invocations::encode_key(&invoke.id().unwrap());
        self.driver.replicas.view(P0).get_raw(&key).unwrap().is_some()
    }

    fn value(&self) -> Option<Bytes> {
        let object = ObjectId { service: "Counter".into(), key: "a".into() };
        self.driver.inspect().state(&object).unwrap().0.remove("value")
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
    let idempotency_key = Some(caller.into());
    let input = "\"a@b\"".into();
    Invoke { idempotency_key, input, retention_ms: 60_000, ..invoke(0, target) }
}

fn result(answer: &mut Answer) -> Result<Bytes, Refusal> {
    match answer.try_recv().expect("answered by now")?.outcome.kind {
        Some(OutcomeKind::Success(value)) => Ok(value),
        other => panic!("{other:?}"),
    }
}

/// The copy arrives while the turn is proposed but not applied. A second invocation would be applied after it, when no
/// record of the first remains.
#[test]
fn retry_during_the_commit_joins_its_call() {
    for directly in [false, true] {
        let mut steps = Steps::new();
        let invoke = add(1);
        let mut first = if directly { steps.call_directly(&invoke) } else { steps.call(&invoke) };
        let end = steps.until(|body| matches!(body, Body::Turn(_)));
        steps.submit(end);
        let mut copy = steps.again(&invoke);
        steps.step();
        assert_eq!((result(&mut first), result(&mut copy)), (Ok("1".into()), Ok("1".into())));
        assert!(!steps.is_active(&invoke), "it is executed again");
        assert_eq!(steps.value(), Some("1".into()));
        steps.host.stop();
    }
}

#[test]
fn workflow_run_answers_retries_and_refuses_other_callers() {
    let mut steps = Steps::new();
    let mut first = steps.call(&run("one"));
    let end = steps.until(|body| matches!(body, Body::Append(_)));
    assert!(steps.is_active(&run("one")));
    let mut copy = steps.again(&run("one"));
    let mut other = steps.again(&run("two"));
    steps.step();
    assert!(copy.try_recv().is_err(), "it waits for the end");
    let is_second_run =
        |refusal: Result<Bytes, Refusal>| matches!(refusal, Err(Refusal::Invalid(why)) if why.code == 409);
    assert!(is_second_run(result(&mut other)));
    steps.submit(end);
    let mut other = steps.call(&run("two"));
    steps.step();
    assert_eq!((result(&mut first), result(&mut copy)), (Ok("3".into()), Ok("3".into())));
    assert!(is_second_run(result(&mut other)), "it was proposed before the end was applied");
    let mut late = steps.again(&run("one"));
    let mut other = steps.again(&run("two"));
    steps.step();
    assert_eq!(result(&mut late), Ok("3".into()));
    assert!(is_second_run(result(&mut other)));
    steps.host.stop();
}

/// A plain send leaves no stored result that would reveal the duplicate.
#[test]
fn retried_send_runs_once() {
    let mut steps = Steps::new();
    let known = |answer: &mut oneshot::Receiver<Result<Accepted, Refusal>>| {
        answer.try_recv().expect("answered by now").map(|accepted| accepted.known)
    };
    let mut first = steps.send(&add(1), None);
    let end = steps.until(|body| matches!(body, Body::Turn(_)));
    let mut copy = steps.send(&add(1), Some(0));
    steps.submit(end);
    steps.step();
    let mut late = steps.send(&add(1), Some(0));
    steps.step();
    assert_eq!([&mut first, &mut copy].map(known), [Ok(false), Ok(true)]);
    // A group of one keeps no recent results, so the outcome is unknown.
    assert_eq!(known(&mut late), Err(Refusal::OutcomeUnknown));
    assert!(!steps.is_active(&add(1)), "it is executed again");
    assert_eq!(steps.value(), Some("1".into()));
    steps.host.stop();
}

/// Leadership left and returned while a handler ran, so its callers have retried elsewhere.
#[test]
fn output_of_an_earlier_leadership_is_refused() {
    let mut steps = Steps::new();
    let leadership = steps.driver.replicas.leadership(P0).unwrap();
    let before = leadership - 1;
    let mut turn = steps.call_directly(&add(1));
    let request = steps.until(|body| matches!(body, Body::Turn(_)));
    assert_eq!(request.leadership, leadership);
    steps.submit(abide_host::HostRequest { leadership: before, ..request });

    let (responder, mut read) = oneshot::channel();
    let call = DirectCall {
        partition: P0,
        invoke: std::sync::Arc::new(add(2)),
        leadership: None,
        is_logged_first: false,
        responder: responder.into(),
    };
    let job = Job::Answer {
        activation: abide_model::id::ActivationId(0),
        is_speculative: false,
        outcome: Outcome::default(),
        call: Box::new(call),
    };
    steps.submit(abide_host::HostRequest { partition: P0, leadership: before, job });

    let (responder, mut flow) = oneshot::channel();
    let query = Query::Call { partition: P0, invoke: Box::new(add(3)), leadership: Some(before), responder };
    steps.query(query);

    steps.step();
    for answer in [&mut turn, &mut read, &mut flow] {
        assert_eq!(result(answer), Err(Refusal::NotLeader));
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
    assert_eq!(result(&mut steps.again(&second)), Err(Refusal::OutcomeUnknown));

    let newer = steps.forward(&second, since).1.try_recv().unwrap();
    let (mut answer, _) = steps.forward(&second, newer);
    steps.finish_turn();
    assert_eq!(result(&mut answer), Ok("2".into()));
    assert_eq!(result(&mut steps.again(&first)), Ok("1".into()));
    steps.host.stop();
}

#[test]
fn workflow_retry_before_the_apply_joins_its_own_run() {
    let mut steps = Steps::new();
    drop(steps.call(&run("one")));
    drop(steps.call(&run("two")));
    let mut own = steps.again(&run("one"));
    let mut other = steps.again(&run("two"));
    let end = steps.until(|body| matches!(body, Body::Append(_)));
    steps.submit(end);
    steps.step();
    assert_eq!(result(&mut own), Ok("3".into()));
    assert!(matches!(result(&mut other), Err(Refusal::Invalid(why)) if why.code == 409));
    steps.host.stop();
}

#[test]
fn send_overtaken_by_its_retry_is_dropped() {
    let mut steps = Steps::new();
    let since = steps.remember();
    let retries = [steps.send(&add(1), Some(since)), steps.send(&add(1), Some(since))];
    steps.finish_turn();
    assert!(retries.into_iter().all(|mut retry| retry.try_recv().unwrap().is_ok()));

    let (responder, _answer) = oneshot::channel();
    let (start_over, mut index) = oneshot::channel();
    let copy = SendCopy::First { since, start_over };
    steps.query(Query::Send { partition: P0, invoke: Box::new(add(1)), copy, responder });
    steps.step();
    assert!(index.try_recv().unwrap() > since);
    assert!(!steps.is_active(&add(1)));
    assert_eq!(steps.value(), Some("1".into()));
    steps.host.stop();
}

#[test]
fn forgotten_send_retried_against_an_active_call_is_accepted_only_as_its_standby() {
    let mut steps = Steps::new();
    let call = Invoke { one_way: false, idempotency_key: Some("k".into()), retention_ms: 3_600_000, ..add(1) };
    let _answer = steps.call(&call);
    assert_accepted_only_as_standby(steps, &Invoke { one_way: true, request_token: 7, ..call });
}

#[test]
fn trusted_send_retried_against_an_anonymous_send_is_accepted_only_as_its_standby() {
    let mut steps = Steps::new();
    let send = Invoke { one_way: true, idempotency_key: Some("k".into()), retention_ms: 3_600_000, ..add(1) };
    let headers = vec![Header { key: caller::INGRESS_PATH_HEADER.into(), value: "/".into() }];
    let _answer = steps.send(&Invoke { headers, ..send.clone() }, None);
    assert_accepted_only_as_standby(steps, &Invoke { request_token: 7, ..send });
}

fn assert_accepted_only_as_standby(mut steps: Steps, send: &Invoke) {
    steps.step();
    for (retained, expected) in [(false, Err(Refusal::OutcomeUnknown)), (true, Ok(true)), (false, Ok(true))] {
        let (responder, mut answer) = oneshot::channel();
        let copy = SendCopy::Retry { since: 1, retained };
        steps.query(Query::Send { partition: P0, invoke: Box::new(send.clone()), copy, responder });
        steps.step();
        assert_eq!(answer.try_recv().unwrap().map(|accepted| accepted.known), expected);
    }
    steps.host.stop();
}

/// A group of one keeps no recent results, like a leader that has restarted.
#[test]
fn retained_send_retried_after_purge_has_unknown_outcome() {
    let mut steps = Steps::new();
    let retry = |steps: &mut Steps, invoke: &Invoke, since| {
        let (responder, mut answer) = oneshot::channel();
        let copy = SendCopy::Retry { since, retained: true };
        steps.query(Query::Send { partition: P0, invoke: Box::new(invoke.clone()), copy, responder });
        steps.step();
        answer.try_recv().unwrap().map(|accepted| accepted.known)
    };
    let [purged, later] = [1, 2].map(|number| Invoke { retention_ms: 3_600_000, ..add(number) });
    assert_eq!(retry(&mut steps, &purged, 1), Ok(false));
    steps.finish_turn();
    let body = Body::Control(Control::new(purged.id().unwrap(), Verb::Purge));
    steps.query(Query::Control { partition: P0, body, responder: oneshot::channel().0 });
    steps.step();

    assert_eq!(retry(&mut steps, &purged, 1), Err(Refusal::OutcomeUnknown));
    let after_purge = steps.driver.replicas.partition(P0).applied_index();
    assert_eq!(retry(&mut steps, &later, after_purge), Ok(false));
    steps.host.stop();
}
