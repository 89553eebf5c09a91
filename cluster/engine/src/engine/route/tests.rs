//! Tests the copies of a call that a node sends to leaders.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use abide_host::{Host, HostSettings};
use abide_model::command::{Outcome, Signal};
use abide_model::id::AwakeableId;
use abide_model::protocol::SignalId;
use abide_model::table::{ScheduleRow, Schedules, Table as _};
use abide_sdk::Registry;

use super::*;
use crate::cluster::PeerRequester;
use crate::cluster::wire::{NodeStatus, ReplicaStatus, Row, RowsFound, WireAccepted, WireCompletion};
use crate::engine::Engine;
use crate::headless::Counter;
use crate::request::Retention;
use crate::schedule::{Schedule, ScheduleWrite};

const P0: PartitionId = PartitionId(0);
const LEADER: NodeId = NodeId(2);
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// A leader with one scripted response per request.
#[derive(Default)]
struct ScriptedLeader {
    answers: Mutex<VecDeque<Result<PeerResponse, RequestFailure>>>,
    copies: Mutex<Vec<Forwarded>>,
    /// The response delay.
    delay: Mutex<Duration>,
    /// Each request in flight holds a reference.
    in_flight: Arc<()>,
}

impl PeerRequester for ScriptedLeader {
    fn request(
        &self,
        to: NodeId,
        request: Request,
        _: Duration,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<PeerResponse, RequestFailure>> + Send + '_>> {
        assert_eq!(to, LEADER);
        match request.ask {
            Some(PeerRequest::Call(copy) | PeerRequest::Send(copy) | PeerRequest::SendAgain(copy)) => {
                self.copies.lock().unwrap().push(copy)
            }
            Some(PeerRequest::Attach(_) | PeerRequest::Control(_) | PeerRequest::Rows(_)) => {}
            _ => panic!("another request"),
        }
        let answer = self.answers.lock().unwrap().pop_front().expect("no more copies are expected");
        let delay = *self.delay.lock().unwrap();
        let in_flight = self.in_flight.clone();
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            drop(in_flight);
            answer
        })
    }
}

fn lost() -> Result<PeerResponse, RequestFailure> {
    Err(RequestFailure::Unknown("the connection is gone".into()))
}

fn answered(answer: Answer) -> Result<PeerResponse, RequestFailure> {
    Ok(PeerResponse::Answered(answer.into()))
}

fn done(invoke: &Invoke) -> Result<PeerResponse, RequestFailure> {
    let id = invoke.id.clone();
    let outcome = Some(Outcome::success("1".into()));
    Ok(PeerResponse::Completed(WireCompletion { id, outcome, expires_at: None }))
}

fn call(access: Access) -> Invoke {
    let target = Target {
        service: "Counter".into(),
        key: Some("k".into()),
        handler: "h".into(),
        access: access as i32,
        form: Form::Turn as i32,
        ..Target::default()
    };
    let id = InvocationId { partition_key: PartitionKey(0), unique: 7 };
    Invoke { id: Bytes::copy_from_slice(&id.to_bytes()), target: Some(target), ..Invoke::default() }
}

fn report(applied: u64) -> NodeStatus {
    let replica = ReplicaStatus { partition: 0, term: 3, leads: true, applied, ..ReplicaStatus::default() };
    NodeStatus { replicas: vec![replica], ..NodeStatus::default() }
}

/// Node 1, which leads nothing and has no replica.
struct RouteFixture {
    engine: Engine,
    leader: Arc<ScriptedLeader>,
    _host: Host,
}

impl RouteFixture {
    fn new() -> Self {
        let registry = Registry::builder().bind::<Counter>().build();
        let (driver, _) = DriverHandle::new(1);
        let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
        let leader = Arc::new(ScriptedLeader::default());
        let runtime = tokio::runtime::Handle::current().into();
        let others = PeerAccess { requester: leader.clone(), runtime, leader_patience: LEADER_TIMEOUT };
        let retention = Retention { completed_ms: 0, journal_ms: 0, workflow_ms: 0 };
        let cluster = Cluster::new(NodeId(1));
        let engine = Engine::new(registry, driver, host.handle(), 1, retention, cluster, Some(others));
        Self { engine, leader, _host: host }
    }

    /// Delivers the leader's status reports periodically.
    fn report_applied(&self, applied: u64) {
        let cluster = self.engine.cluster().clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(200)).await;
                cluster.record_status(LEADER, report(applied));
            }
        });
    }

    async fn request(
        &self,
        invoke: &Invoke,
        answers: impl Into<VecDeque<Result<PeerResponse, RequestFailure>>>,
    ) -> Result<Completion, Refusal> {
        *self.leader.answers.lock().unwrap() = answers.into();
        self.engine.0.router.invoke(P0, Form::Turn, invoke.clone())?.await.unwrap()
    }

    /// Returns the retry flag and the index of each copy.
    fn copies(&self) -> Vec<(bool, u64)> {
        self.leader.copies.lock().unwrap().iter().map(|copy| (copy.repeated, copy.since)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn call_retry_after_unknown_outcome_is_marked_repeated() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let invoke = call(Access::Exclusive);
    fixture.request(&invoke, [Err(RequestFailure::NotSent("no".into())), lost(), done(&invoke)]).await.unwrap();
    assert_eq!(fixture.copies(), [(false, 40), (false, 40), (true, 40)]);
}

#[tokio::test(start_paused = true)]
async fn read_retry_is_never_marked_repeated() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let invoke = call(Access::Shared);
    fixture.request(&invoke, [lost(), lost(), done(&invoke)]).await.unwrap();
    assert!(fixture.copies().iter().all(|(repeated, _)| !repeated));
    let keyed = Invoke { idempotency_key: Some("i".into()), ..invoke };
    assert!(!is_read(&keyed), "it leaves a record");
}

#[tokio::test(start_paused = true)]
async fn call_on_new_node_waits_for_applied_index() {
    let fixture = RouteFixture::new();
    // The local replica knows the leader, but no status report has arrived yet.
    fixture.engine.cluster().leads(P0, 3, Some(LEADER));
    fixture.report_applied(90);
    let invoke = call(Access::Exclusive);
    fixture.request(&invoke, [lost(), done(&invoke)]).await.unwrap();
    assert_eq!(fixture.copies(), [(false, 90), (true, 90)]);
}

#[tokio::test(start_paused = true)]
async fn overtaken_first_copy_starts_over_at_leader_index() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let invoke = call(Access::Exclusive);
    fixture.request(&invoke, [Ok(PeerResponse::Overtaken(70)), lost(), done(&invoke)]).await.unwrap();
    assert_eq!(fixture.copies(), [(false, 40), (false, 70), (true, 70)]);
    // A retry cannot start over, because the first copy may have run.
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let result = fixture.request(&invoke, [lost(), Ok(PeerResponse::Overtaken(70))]).await;
    assert_eq!(result, Err(Refusal::OutcomeUnknown));
}

#[tokio::test(start_paused = true)]
async fn interrupted_request_without_leader_has_unknown_outcome() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    for (copies, refusal, expected) in [
        (RetryEffect::Deduplicated, Refusal::NotLeader, Refusal::NotLeader),
        (RetryEffect::Deduplicated, Refusal::Interrupted, Refusal::OutcomeUnknown),
        (RetryEffect::RunsAgain, Refusal::Interrupted, Refusal::OutcomeUnknown),
        (RetryEffect::ReadOnly, Refusal::Interrupted, Refusal::NotLeader),
    ] {
        let result = fixture.engine.0.router.route(P0, copies, move |router, _, _| {
            // The only leader is gone after the first answer.
            router.cluster().leads(P0, 4, None);
            Box::pin(std::future::ready(Err::<(), _>(refusal.clone())))
        });
        assert_eq!(result.await, Err(expected));
        fixture.engine.cluster().leads(P0, 5, Some(LEADER));
    }
}

/// Completing an awakeable twice is harmless, so it is retried after a leader change. Other orders have no such
/// guarantee.
#[tokio::test(start_paused = true)]
async fn awakeable_completion_is_retried_after_failover() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let invocation = InvocationId { partition_key: PartitionKey(0), unique: 7 };
    let awakeable = AwakeableId { invocation, token: Some([1; 16]), signal: AwakeableId::FIRST_SIGNAL };
    let completion = Signal::completing(awakeable, None);
    let by_name = Signal { signal: Some(SignalId::Name("s".into())), awakeable_token: None, ..completion.clone() };
    for (signal, answers, expected) in [
        (&completion, vec![lost(), answered(Answer::Appended)], Ok(Answer::Appended)),
        (&completion, vec![answered(Answer::NotFound)], Ok(Answer::NotFound)),
        // The first copy may have ended it.
        (&completion, vec![lost(), answered(Answer::AlreadyCompleted)], Err(Refusal::OutcomeUnknown)),
        (&by_name, vec![lost()], Err(Refusal::OutcomeUnknown)),
    ] {
        *fixture.leader.answers.lock().unwrap() = answers.into();
        assert_eq!(fixture.engine.0.router.route_control(P0, Body::Signal(signal.clone())).await, expected);
        assert!(fixture.leader.answers.lock().unwrap().is_empty());
    }
}

/// All requests of a failed leader reach the next one at once and overload it.
#[tokio::test(start_paused = true)]
async fn interrupted_call_retries_overloaded_leader() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let invoke = call(Access::Exclusive);
    let busy = || Ok(PeerResponse::Refused(Refusal::Overloaded.into()));
    assert_eq!(fixture.request(&invoke, [busy()]).await, Err(Refusal::Overloaded), "no leader accepted the call");
    let answers = [lost()].into_iter().chain((0..100).map(|_| busy())).chain([done(&invoke)]);
    fixture.request(&invoke, answers.collect::<VecDeque<_>>()).await.unwrap();
}

/// The partition is repeatedly leaderless for most of the timeout, and each leader holds the request for an hour.
#[tokio::test(start_paused = true)]
async fn leader_timeout_starts_at_loss_of_leader() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let fixture = RouteFixture::new();
    let invoke = call(Access::Exclusive);
    let id = invoke.id().unwrap();
    *fixture.leader.delay.lock().unwrap() = HOUR;
    for attach in [false, true] {
        *fixture.leader.answers.lock().unwrap() = [lost(), lost(), lost(), done(&invoke), lost()].into();
        let cluster = fixture.engine.cluster().clone();
        tokio::spawn(async move {
            for _ in 0..4 {
                cluster.record_status(LEADER, report(40));
                tokio::time::sleep(HOUR + LEADER_TIMEOUT.mul_f64(0.9)).await;
            }
        });
        let wait = async || match attach {
            false => fixture.engine.0.router.invoke(P0, Form::Flow, invoke.clone()).unwrap().await.unwrap(),
            true => fixture.engine.0.router.route_attach(P0, id).await,
        };
        assert_eq!(wait().await.unwrap().invocation, id);
        // Without a next leader, the request times out.
        let begun = Instant::now();
        assert_eq!(wait().await, Err(if attach { Refusal::NotLeader } else { Refusal::OutcomeUnknown }));
        assert!((HOUR + LEADER_TIMEOUT..HOUR + LEADER_TIMEOUT * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_call_cancels_forwarded_request() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    *fixture.leader.delay.lock().unwrap() = LEADER_TIMEOUT;
    *fixture.leader.answers.lock().unwrap() = [lost()].into();
    let waits = fixture.engine.0.router.invoke(P0, Form::Flow, call(Access::Exclusive)).unwrap();
    tokio::time::sleep(LEADER_TIMEOUT / 2).await;
    assert_eq!(Arc::strong_count(&fixture.leader.in_flight), 2);
    drop(waits);
    tokio::time::sleep(PAUSE).await;
    assert_eq!(Arc::strong_count(&fixture.leader.in_flight), 1);
}

#[tokio::test(start_paused = true)]
async fn interrupted_send_is_retried_with_any_retention() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    for (retention_ms, idempotency_key) in [(1, None), (0, None), (1, Some("i".to_owned())), (86_400_000, None)] {
        let known = idempotency_key.is_some();
        let invoke = Invoke { retention_ms, idempotency_key, ..call(Access::Exclusive) };
        let accepted = WireAccepted { id: invoke.id.clone(), known: true, execute_at: None };
        let busy = PeerResponse::Refused(Refusal::Overloaded.into());
        *fixture.leader.answers.lock().unwrap() = [lost(), Ok(busy), Ok(PeerResponse::Accepted(accepted))].into();
        let accepted = fixture.engine.0.router.route_send(P0, invoke).await.unwrap();
        assert_eq!(accepted.known, known, "only others' requests count");
        assert_eq!(fixture.copies(), [(false, 40), (true, 40), (true, 40)]);
        fixture.leader.copies.lock().unwrap().clear();
    }
}

#[tokio::test(start_paused = true)]
async fn send_returned_by_the_leader_starts_over_at_its_index() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let full = PeerResponse::Refused(Refusal::MailboxFull.into());
    *fixture.leader.answers.lock().unwrap() = [Ok(PeerResponse::Overtaken(70)), lost(), Ok(full)].into();
    let answer = fixture.engine.0.router.route_send(P0, call(Access::Exclusive)).await;
    assert_eq!(fixture.copies(), [(false, 40), (false, 70), (true, 70)]);
    assert_eq!(answer, Err(Refusal::OutcomeUnknown), "the lost copy may still find room");
}

#[tokio::test(start_paused = true)]
async fn large_call_refused_after_acceptance_has_unknown_outcome() {
    let fixture = RouteFixture::new();
    fixture.report_applied(40);
    let invoke = Invoke { input: vec![0; LARGE_BYTES_MIN].into(), ..call(Access::Exclusive) };
    for refusal in [Refusal::Overloaded, Refusal::NotFound] {
        let accepted = WireAccepted { id: invoke.id.clone(), known: false, execute_at: None };
        *fixture.leader.answers.lock().unwrap() =
            [Ok(PeerResponse::Accepted(accepted)), Ok(PeerResponse::Refused(refusal.into()))].into();
        let answer = fixture.engine.0.router.invoke(P0, Form::Flow, invoke.clone()).unwrap().await.unwrap();
        assert_eq!(answer, Err(Refusal::OutcomeUnknown));
    }
}

fn hourly() -> Schedule {
    Schedule::every("hourly", "1h").call("Counter", "add").key("k").input(&1)
}

/// Scripts a leader that stores [`hourly`], commits one order and then disappears.
fn lose_leader_after_order(fixture: &RouteFixture) {
    let write = ScheduleWrite::Put { schedule: hourly(), create_only: false, paused: None };
    let definition = write.plan("hourly", None, None, crate::clock::wall()).unwrap();
    let value = Schedules::encode_value(&ScheduleRow { definition, ..ScheduleRow::default() });
    let stored = RowsFound { rows: vec![Row { key: Bytes::new(), value }], more: false };
    let answers = [Ok(PeerResponse::Rows(stored)), answered(Answer::Done)];
    *fixture.leader.answers.lock().unwrap() = answers.into_iter().chain((0..1_000).map(|_| lost())).collect();
    fixture.engine.cluster().record_status(LEADER, report(40));
}

#[tokio::test(start_paused = true)]
async fn trigger_with_leader_lost_after_commit_returns_its_run() {
    let fixture = RouteFixture::new();
    lose_leader_after_order(&fixture);
    fixture.engine.schedules().trigger("hourly").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn schedule_write_with_leader_lost_after_commit_succeeds() {
    let fixture = RouteFixture::new();
    lose_leader_after_order(&fixture);
    let write = ScheduleWrite::Put { schedule: hourly(), create_only: false, paused: Some(true) };
    assert_eq!(fixture.engine.schedules().write("hourly", write, None).await, Ok(()));
}
