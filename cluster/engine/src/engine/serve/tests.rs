//! Tests how a leader serves copies of a forwarded call.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use abide_host::{Host, HostSettings};
use abide_model::command::{Access, Outcome};
use abide_model::id::NodeId;
use abide_sdk::Registry;
use bytes::Bytes;
use crossbeam_channel::Receiver;

use super::*;
use crate::cluster::wire::Request;
use crate::cluster::{Cluster, PeerRequester, RequestFailure};
use crate::driver::{DriverHandle, Event};
use crate::engine::PeerAccess;
use crate::request::{Accepted, Retention};

/// A stub for tests that send no requests to peers.
struct NoPeers;

impl PeerRequester for NoPeers {
    fn request(
        &self,
        _: NodeId,
        _: Request,
        _: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<PeerResponse, RequestFailure>> + Send + '_>> {
        panic!("this node forwards nothing")
    }
}

/// A node whose driver is this test.
struct ServeFixture {
    engine: Engine,
    events: Receiver<Event>,
    _host: Host,
}

impl ServeFixture {
    fn new() -> Self {
        let registry = Registry::builder().build();
        let (driver, events) = DriverHandle::new(16);
        let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
        let runtime = tokio::runtime::Handle::current().into();
        let others = PeerAccess { requester: Arc::new(NoPeers), runtime, leader_patience: Duration::from_secs(30) };
        let retention = Retention { completed_ms: 0, journal_ms: 0, workflow_ms: 0 };
        let engine = Engine::new(registry, driver, host.handle(), 1, retention, Cluster::new(NodeId(1)), Some(others));
        Self { engine, events: events.events[0].clone(), _host: host }
    }

    fn serve(&self, invoke: &Invoke) -> tokio::task::JoinHandle<PeerResponse> {
        let forwarded =
            Forwarded { partition: 0, invoke: Some(invoke.clone()), repeated: false, since: 5, is_deployed: false };
        let engine = self.engine.clone();
        tokio::spawn(async move { engine.serve(PeerRequest::Call(forwarded)).await })
    }

    /// Lets all tasks run until they wait, then returns the queries that reached the driver.
    async fn queries(&self) -> Vec<Query> {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        let query = |event| match event {
            Event::Query(query) => *query,
            _ => panic!("no query"),
        };
        self.events.try_iter().map(query).collect()
    }
}

/// Builds a workflow call with the key that the forwarding node assigned.
fn run(caller: &str) -> Invoke {
    let id = InvocationId::workflow("Signup", "anna");
    let target = Target {
        service: "Signup".into(),
        key: Some("anna".into()),
        handler: "run".into(),
        access: Access::Workflow.into(),
        form: Form::Flow.into(),
        ..Target::default()
    };
    let id = Bytes::copy_from_slice(&id.to_bytes());
    Invoke { id, target: Some(target), idempotency_key: Some(caller.into()), ..Invoke::default() }
}

fn turn(caller: &str) -> Invoke {
    let mut invoke = run(caller);
    invoke.target.as_mut().unwrap().form = Form::Turn.into();
    invoke
}

#[tokio::test]
async fn retry_after_a_broken_connection_joins_the_running_turn() {
    let fixture = ServeFixture::new();
    let first = fixture.serve(&turn("one"));
    let Some(Query::PassedOn { invoke, responder, .. }) = fixture.queries().await.pop() else { panic!("no call") };
    first.abort();
    assert!(first.await.is_err());
    let retry = fixture.serve(&turn("one"));
    assert!(fixture.queries().await.is_empty(), "the turn must not run twice");
    let outcome = Outcome::success("done".into());
    responder.send(Ok(Completion { invocation: invoke.id().unwrap(), outcome, expires_at: None })).unwrap();
    assert!(matches!(retry.await.unwrap(), PeerResponse::Completed(_)));
    assert!(fixture.engine.0.serving.all().is_empty());
}

#[tokio::test]
async fn copies_of_a_turn_merge_only_per_caller() {
    let fixture = ServeFixture::new();
    let served = [fixture.serve(&turn("one")), fixture.serve(&turn("one")), fixture.serve(&turn("two"))];
    let calls = fixture.queries().await;
    assert_eq!(calls.len(), 2, "one for each caller");
    for call in calls {
        let Query::PassedOn { since: 5, invoke, responder, .. } = call else { panic!("expected a forwarded call") };
        let outcome = Outcome::success(invoke.idempotency_key.clone().unwrap().into());
        responder.send(Ok(Completion { invocation: invoke.id().unwrap(), outcome, expires_at: None })).unwrap();
    }
    for (served, caller) in served.into_iter().zip(["one", "one", "two"]) {
        let PeerResponse::Completed(completion) = served.await.unwrap() else { panic!("not completed") };
        assert_eq!(completion.outcome, Some(Outcome::success(caller.into())));
    }
}

#[tokio::test]
async fn overtaken_call_returns_newer_index() {
    let fixture = ServeFixture::new();
    let served = fixture.serve(&run("one"));
    let Some(Query::PassedOn { forgotten, responder, .. }) = fixture.queries().await.pop() else { panic!("no call") };
    forgotten.send(70).unwrap();
    drop(responder);
    assert_eq!(served.await.unwrap(), PeerResponse::Overtaken(70));
}

#[tokio::test]
async fn repeated_send_reaches_driver_as_retry() {
    let fixture = ServeFixture::new();
    let invoke = Invoke { idempotency_key: None, ..run("") };
    let forwarded =
        Forwarded { partition: 2, invoke: Some(invoke.clone()), repeated: true, since: 5, is_deployed: false };
    let accepted = Accepted { invocation: invoke.id().unwrap(), known: true, execute_at: None };
    for (ask, trusts_tables, expected) in [
        (PeerRequest::Send(forwarded.clone()), true, Ok(accepted)),
        (PeerRequest::SendAgain(forwarded.clone()), false, Ok(accepted)),
        (PeerRequest::SendAgain(forwarded), false, Err(Refusal::OutcomeUnknown)),
    ] {
        let engine = fixture.engine.clone();
        let served = tokio::spawn(async move { engine.serve(ask).await });
        let Some(Query::Send {
            partition: PartitionId(2),
            invoke: sent,
            copy: SendCopy::Retry { since: 5, retained },
            responder,
        }) = fixture.queries().await.pop()
        else {
            panic!("no send")
        };
        assert_eq!((*sent, retained), (invoke.clone(), trusts_tables));
        responder.send(expected.clone()).unwrap();
        let response = match served.await.unwrap() {
            PeerResponse::Accepted(accepted) => Ok(accepted.read().unwrap()),
            PeerResponse::Refused(refusal) => Err(refusal.read()),
            other => panic!("{other:?}"),
        };
        assert_eq!(response, expected);
    }
}
