//! Tests the copies of a call that a node sends to leaders.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use abide_host::{Host, HostSettings};
use abide_model::command::{Outcome, Signal};
use abide_model::id::{AwakeableId, PartitionKey};
use abide_model::protocol::SignalId;
use abide_sdk::Registry;

use super::*;
use crate::cluster::wire::{NodeStatus, ReplicaStatus, WireAccepted, WireCompletion};
use crate::cluster::{Asker, Cluster};
use crate::driver::DriverHandle;
use crate::engine::Others;
use crate::request::Retention;

const P0: PartitionId = PartitionId(0);
const LEADER: NodeId = NodeId(2);
const PATIENCE: Duration = Duration::from_secs(30);

/// Another node that answers as it is told to, one answer a copy.
#[derive(Default)]
struct Leader {
    answers: Mutex<VecDeque<Result<PeerResponse, AskFailed>>>,
    copies: Mutex<Vec<Forwarded>>,
    /// How long it takes to answer.
    takes: Mutex<Duration>,
    /// One more for each request that it has and has not answered.
    asking: Arc<()>,
}

impl Asker for Leader {
    fn ask(
        &self,
        to: NodeId,
        request: Request,
        _: Duration,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<PeerResponse, AskFailed>> + Send + '_>> {
        assert_eq!(to, LEADER);
        match request.ask {
            Some(PeerRequest::Call(copy) | PeerRequest::Send(copy) | PeerRequest::SendAgain(copy)) => {
                self.copies.lock().unwrap().push(copy)
            }
            Some(PeerRequest::Attach(_) | PeerRequest::Control(_)) => {}
            _ => panic!("another request"),
        }
        let answer = self.answers.lock().unwrap().pop_front().expect("no more copies are expected");
        let (takes, asking) = (*self.takes.lock().unwrap(), self.asking.clone());
        Box::pin(async move {
            tokio::time::sleep(takes).await;
            drop(asking);
            answer
        })
    }
}

fn lost() -> Result<PeerResponse, AskFailed> {
    Err(AskFailed::Unknown("the connection is gone".into()))
}

fn answered(answer: Answer) -> Result<PeerResponse, AskFailed> {
    Ok(PeerResponse::Answered(answer.into()))
}

fn done(invoke: &Invoke) -> Result<PeerResponse, AskFailed> {
    let (id, outcome) = (invoke.id.clone(), Some(Outcome::success("1".into())));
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

fn told(applied: u64) -> NodeStatus {
    let replica = ReplicaStatus { partition: 0, term: 3, leads: true, applied, ..ReplicaStatus::default() };
    NodeStatus { replicas: vec![replica], ..NodeStatus::default() }
}

/// Node 1, which leads nothing and has no replica.
struct Desk {
    engine: Engine,
    leader: Arc<Leader>,
    _host: Host,
}

impl Desk {
    fn new() -> Self {
        let registry = Registry::builder().build();
        let (driver, _) = DriverHandle::new(1);
        let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
        let leader = Arc::new(Leader::default());
        let runtime = tokio::runtime::Handle::current().into();
        let others = Others { asker: leader.clone(), runtime, leader_patience: PATIENCE };
        let retention = Retention { completed_ms: 0, journal_ms: 0, workflow_ms: 0 };
        let cluster = Cluster::new(NodeId(1));
        let engine = Engine::new(registry, driver, host.handle(), 1, retention, cluster, Some(others));
        Self { engine, leader, _host: host }
    }

    /// The leader says of itself, again and again, that it leads and how far it is.
    fn hear(&self, applied: u64) {
        let cluster = self.engine.cluster().clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(200)).await;
                cluster.told(LEADER, told(applied));
            }
        });
    }

    async fn ask(
        &self,
        invoke: &Invoke,
        answers: impl Into<VecDeque<Result<PeerResponse, AskFailed>>>,
    ) -> Result<Completion, Refusal> {
        *self.leader.answers.lock().unwrap() = answers.into();
        self.engine.invoke(P0, Form::Turn, invoke.clone())?.await.unwrap()
    }

    /// Returns the retry flag and the index of each copy.
    fn copies(&self) -> Vec<(bool, u64)> {
        self.leader.copies.lock().unwrap().iter().map(|copy| (copy.repeated, copy.since)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_may_have_been_executed_is_told_from_a_first_one() {
    let desk = Desk::new();
    desk.hear(40);
    let invoke = call(Access::Exclusive);
    desk.ask(&invoke, [Err(AskFailed::NotSent("no".into())), lost(), done(&invoke)]).await.unwrap();
    assert_eq!(desk.copies(), [(false, 40), (false, 40), (true, 40)]);
}

#[tokio::test(start_paused = true)]
async fn a_read_is_never_said_to_be_repeated() {
    let desk = Desk::new();
    desk.hear(40);
    let invoke = call(Access::Shared);
    desk.ask(&invoke, [lost(), lost(), done(&invoke)]).await.unwrap();
    assert!(desk.copies().iter().all(|(repeated, _)| !repeated));
    let keyed = Invoke { idempotency_key: Some("i".into()), ..invoke };
    assert!(!is_read(&keyed), "it leaves a record");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_joined_learns_how_far_the_log_is_first() {
    let desk = Desk::new();
    // The local replica knows the leader, but no status report has arrived yet.
    desk.engine.cluster().leads(P0, 3, Some(LEADER));
    desk.hear(90);
    let invoke = call(Access::Exclusive);
    desk.ask(&invoke, [lost(), done(&invoke)]).await.unwrap();
    assert_eq!(desk.copies(), [(false, 90), (true, 90)]);
}

#[tokio::test(start_paused = true)]
async fn a_first_copy_that_a_leader_cannot_judge_begins_again_at_its_index() {
    let desk = Desk::new();
    desk.hear(40);
    let invoke = call(Access::Exclusive);
    desk.ask(&invoke, [Ok(PeerResponse::Overtaken(70)), lost(), done(&invoke)]).await.unwrap();
    assert_eq!(desk.copies(), [(false, 40), (false, 70), (true, 70)]);
    // A retry cannot start over, because the first copy may have run.
    let desk = Desk::new();
    desk.hear(40);
    let asked = desk.ask(&invoke, [lost(), Ok(PeerResponse::Overtaken(70))]).await;
    assert_eq!(asked, Err(Refusal::OutcomeUnknown));
}

/// Sends that were carried out were answered "nothing was accepted, try again" when the next leader did not come in time.
#[tokio::test(start_paused = true)]
async fn who_was_interrupted_is_not_told_that_nothing_was_accepted() {
    let desk = Desk::new();
    desk.hear(40);
    for (copies, refusal, expected) in [
        (Copies::InvocationRef, Refusal::NotLeader, Refusal::NotLeader),
        (Copies::InvocationRef, Refusal::Interrupted, Refusal::OutcomeUnknown),
        (Copies::Anew, Refusal::Interrupted, Refusal::OutcomeUnknown),
        (Copies::Look, Refusal::Interrupted, Refusal::NotLeader),
    ] {
        let asked = desk.engine.route(P0, copies, move |engine, _, _| {
            // The only leader is gone after the first answer.
            engine.0.cluster.leads(P0, 4, None);
            Box::pin(std::future::ready(Err::<(), _>(refusal.clone())))
        });
        assert_eq!(asked.await, Err(expected));
        desk.engine.cluster().leads(P0, 5, Some(LEADER));
    }
}

/// Completing an awakeable twice is harmless, so it is retried after a leader change. Other orders have no such guarantee.
#[tokio::test(start_paused = true)]
async fn an_awakeable_is_completed_over_a_change_of_leaders() {
    let desk = Desk::new();
    desk.hear(40);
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
        *desk.leader.answers.lock().unwrap() = answers.into();
        assert_eq!(desk.engine.route_control(P0, Body::Signal(signal.clone())).await, expected);
        assert!(desk.leader.answers.lock().unwrap().is_empty());
    }
}

/// All requests of a failed leader reach the next one at once and overload it.
#[tokio::test(start_paused = true)]
async fn a_leader_that_is_busy_ends_no_request_that_an_earlier_one_had() {
    let desk = Desk::new();
    desk.hear(40);
    let invoke = call(Access::Exclusive);
    let busy = || Ok(PeerResponse::Refused(Refusal::Overloaded.into()));
    assert_eq!(desk.ask(&invoke, [busy()]).await, Err(Refusal::Overloaded), "nobody had it");
    let answers = [lost()].into_iter().chain((0..100).map(|_| busy())).chain([done(&invoke)]);
    desk.ask(&invoke, answers.collect::<VecDeque<_>>()).await.unwrap();
}

/// The partition is repeatedly leaderless for most of the timeout, and each leader holds the request for an hour.
#[tokio::test(start_paused = true)]
async fn patience_counts_from_the_loss_of_a_leader_and_not_from_the_arrival() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let desk = Desk::new();
    let invoke = call(Access::Exclusive);
    let id = invoke.id().unwrap();
    *desk.leader.takes.lock().unwrap() = HOUR;
    for attach in [false, true] {
        *desk.leader.answers.lock().unwrap() = [lost(), lost(), lost(), done(&invoke), lost()].into();
        let cluster = desk.engine.cluster().clone();
        tokio::spawn(async move {
            for _ in 0..4 {
                cluster.told(LEADER, told(40));
                tokio::time::sleep(HOUR + PATIENCE.mul_f64(0.9)).await;
            }
        });
        let wait = async || match attach {
            false => desk.engine.invoke(P0, Form::Flow, invoke.clone()).unwrap().await.unwrap(),
            true => desk.engine.route_attach(P0, id).await,
        };
        assert_eq!(wait().await.unwrap().invocation, id);
        // Without a next leader it ends in time, and says what is known.
        let begun = Instant::now();
        assert_eq!(wait().await, Err(if attach { Refusal::NotLeader } else { Refusal::OutcomeUnknown }));
        assert!((HOUR + PATIENCE..HOUR + PATIENCE * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn who_goes_away_leaves_no_request_at_the_other_node() {
    let desk = Desk::new();
    desk.hear(40);
    *desk.leader.takes.lock().unwrap() = PATIENCE;
    *desk.leader.answers.lock().unwrap() = [lost()].into();
    let waits = desk.engine.invoke(P0, Form::Flow, call(Access::Exclusive)).unwrap();
    tokio::time::sleep(PATIENCE / 2).await;
    assert_eq!(Arc::strong_count(&desk.leader.asking), 2);
    drop(waits);
    tokio::time::sleep(PAUSE).await;
    assert_eq!(Arc::strong_count(&desk.leader.asking), 1);
}

/// A send that is interrupted is repeated under its id until it is known, also when it leaves no record of its end.
#[tokio::test(start_paused = true)]
async fn an_interrupted_send_is_repeated_until_it_is_known() {
    let desk = Desk::new();
    desk.hear(40);
    for (retention_ms, idempotency_key) in [(1, None), (0, None), (1, Some("i".to_owned())), (86_400_000, None)] {
        let known = idempotency_key.is_some();
        let invoke = Invoke { retention_ms, idempotency_key, ..call(Access::Exclusive) };
        let accepted = WireAccepted { id: invoke.id.clone(), known: true, execute_at: None };
        let busy = PeerResponse::Refused(Refusal::Overloaded.into());
        *desk.leader.answers.lock().unwrap() = [lost(), Ok(busy), Ok(PeerResponse::Accepted(accepted))].into();
        let accepted = desk.engine.route_send(P0, invoke).await.unwrap();
        assert_eq!(accepted.known, known, "only others' requests count");
        assert_eq!(desk.copies(), [(false, 40), (true, 40), (true, 40)]);
        desk.leader.copies.lock().unwrap().clear();
    }
}

#[tokio::test(start_paused = true)]
async fn send_returned_by_the_leader_starts_over_at_its_index() {
    let desk = Desk::new();
    desk.hear(40);
    let full = PeerResponse::Refused(Refusal::MailboxFull.into());
    *desk.leader.answers.lock().unwrap() = [Ok(PeerResponse::Overtaken(70)), lost(), Ok(full)].into();
    let answer = desk.engine.route_send(P0, call(Access::Exclusive)).await;
    assert_eq!(desk.copies(), [(false, 40), (false, 70), (true, 70)]);
    assert_eq!(answer, Err(Refusal::OutcomeUnknown), "the lost copy may still find room");
}
