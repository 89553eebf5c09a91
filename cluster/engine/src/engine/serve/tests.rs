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
use crate::cluster::{AskFailed, Asker, Cluster};
use crate::driver::{DriverHandle, Event};
use crate::engine::Others;
use crate::request::{Accepted, Retention};

/// A stub for tests that send no requests to peers.
struct Silence;

impl Asker for Silence {
    fn ask(
        &self,
        _: NodeId,
        _: Request,
        _: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<PeerResponse, AskFailed>> + Send + '_>> {
        panic!("this node passes nothing on")
    }
}

/// A node whose driver is this test.
struct Desk {
    engine: Engine,
    events: Receiver<Event>,
    _host: Host,
}

impl Desk {
    fn new() -> Self {
        let registry = Registry::builder().build();
        let (driver, events) = DriverHandle::new(16);
        let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
        let runtime = tokio::runtime::Handle::current().into();
        let others = Others { asker: Arc::new(Silence), runtime, leader_patience: Duration::from_secs(30) };
        let retention = Retention { completed_ms: 0, journal_ms: 0, workflow_ms: 0 };
        let engine = Engine::new(registry, driver, host.handle(), 1, retention, Cluster::new(NodeId(1)), Some(others));
        Self { engine, events: events.events, _host: host }
    }

    fn serve(&self, invoke: &Invoke) -> tokio::task::JoinHandle<PeerResponse> {
        let forwarded = Forwarded { partition: 0, invoke: Some(invoke.clone()), repeated: false, since: 5 };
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

/// A call of a workflow, with the key that the engine of the first node gave to it.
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

#[tokio::test]
async fn copies_of_a_call_join_and_other_callers_of_a_workflow_do_not() {
    let desk = Desk::new();
    let served = [desk.serve(&run("one")), desk.serve(&run("one")), desk.serve(&run("two"))];
    let calls = desk.queries().await;
    assert_eq!(calls.len(), 2, "one for each caller");
    for call in calls {
        let Query::PassedOn { since: 5, invoke, responder, .. } = call else { panic!("no look for other copies") };
        let outcome = Outcome::success(invoke.idempotency_key.clone().unwrap().into());
        responder.send(Ok(Completion { invocation: invoke.id().unwrap(), outcome, expires_at: None })).unwrap();
    }
    for (served, caller) in served.into_iter().zip(["one", "one", "two"]) {
        let PeerResponse::Completed(completion) = served.await.unwrap() else { panic!("not completed") };
        assert_eq!(completion.outcome, Some(Outcome::success(caller.into())));
    }
}

/// It begins again from the index that it is told, instead of being taken for one that was interrupted.
#[tokio::test]
async fn a_call_that_may_have_been_overtaken_is_told_so() {
    let desk = Desk::new();
    let served = desk.serve(&run("one"));
    let Some(Query::PassedOn { forgotten, responder, .. }) = desk.queries().await.pop() else { panic!("no call") };
    forgotten.send(70).unwrap();
    drop(responder);
    assert_eq!(served.await.unwrap(), PeerResponse::Overtaken(70));
}

/// A leader that took every copy for a first one carried them all out.
#[tokio::test]
async fn a_send_that_comes_again_is_looked_for_and_told_as_it_is() {
    let desk = Desk::new();
    let invoke = Invoke { idempotency_key: None, ..run("") };
    let forwarded = Forwarded { partition: 2, invoke: Some(invoke.clone()), repeated: true, since: 5 };
    let accepted = Accepted { invocation: invoke.id().unwrap(), known: true, execute_at: None };
    for (ask, trusts_tables, told) in [
        (PeerRequest::Send(forwarded.clone()), true, Ok(accepted)),
        (PeerRequest::SendAgain(forwarded.clone()), false, Ok(accepted)),
        (PeerRequest::SendAgain(forwarded), false, Err(Refusal::OutcomeUnknown)),
    ] {
        let engine = desk.engine.clone();
        let served = tokio::spawn(async move { engine.serve(ask).await });
        let Some(Query::Send {
            partition: PartitionId(2),
            invoke: sent,
            copy: SendCopy::Retry { since: 5, retained },
            responder,
        }) = desk.queries().await.pop()
        else {
            panic!("no send")
        };
        assert_eq!((sent, retained), (invoke.clone(), trusts_tables));
        responder.send(told.clone()).unwrap();
        let heard = match served.await.unwrap() {
            PeerResponse::Accepted(accepted) => Ok(accepted.read().unwrap()),
            PeerResponse::Refused(refusal) => Err(refusal.read()),
            other => panic!("{other:?}"),
        };
        assert_eq!(heard, told);
    }
}
