//! Tests the queries that the engine sends to the driver for each request.

use std::time::Duration;

use abide_host::{Host, HostSettings};
use abide_model::command::{Access, Priority};
use abide_model::error;
use abide_model::id::NodeId;
use abide_model::protocol::Header;
use abide_sdk::host::{Executable, Instance};
use abide_sdk::service::{Fields, HandlerDescriptor, Options, Payload, Rate, ServiceDescriptor, StateError};
use crossbeam_channel::Receiver;

use super::*;
use crate::driver::{Event, Query};

/// A service that never runs.
pub(super) struct StubService(pub(super) ServiceDescriptor);

impl Executable for StubService {
    fn descriptor(&self) -> &ServiceDescriptor {
        &self.0
    }

    fn instantiate(&self, _: &Fields) -> Result<Box<dyn Instance>, StateError> {
        unreachable!("nothing is run")
    }
}

const RETENTION: Retention = Retention { completed_ms: 1_000, journal_ms: 2_000, workflow_ms: 3_000 };

fn handler(name: &str, access: Access, options: Options) -> HandlerDescriptor {
    HandlerDescriptor {
        name: name.to_owned(),
        access,
        form: Form::Flow,
        options,
        public: true,
        input: Payload::Json,
        output: Payload::Json,
        documentation: None,
    }
}

/// An engine whose driver is this test.
struct EngineFixture {
    engine: Engine,
    events: Receiver<Event>,
    _host: Host,
}

impl EngineFixture {
    fn new() -> Self {
        let second = Some(Duration::from_secs(1));
        let mut own = Options::default();
        own.retention = second;
        own.journal_retention = Some(Duration::ZERO);
        own.priority = Some(Priority::High);
        let service = |name: &str, kind, options, handlers| {
            let name = name.to_owned();
            Arc::new(StubService(ServiceDescriptor {
                name,
                kind,
                version: "v1".into(),
                options,
                handlers,
                documentation: None,
            }))
        };
        let mut limited = Options::default();
        limited.rate = Some(Rate { count: 1, per: Duration::from_secs(3_600) });
        let mut options = Options::default();
        options.retention = Some(Duration::from_millis(7));
        options.state_ttl = second;
        options.priority = Some(Priority::Low);
        let registry = Registry::builder()
            .with(service(
                "Object",
                Kind::Object,
                options,
                vec![
                    handler("plain", Access::Exclusive, Options::default()),
                    handler("own", Access::Exclusive, own.clone()),
                ],
            ))
            .with(service(
                "Signup",
                Kind::Workflow,
                Options::default(),
                vec![
                    handler("run", Access::Workflow, Options::default()),
                    handler("status", Access::Shared, Options::default()),
                ],
            ))
            .with(service(
                "Plain",
                Kind::Service,
                Options::default(),
                vec![handler("hi", Access::Shared, Options::default()), handler("rare", Access::Shared, limited)],
            ))
            .build();
        let (driver, events) = DriverHandle::new(16);
        let host = Host::start(registry.clone(), driver.clone(), HostSettings::default()).unwrap();
        let engine = Engine::new(registry, driver, host.handle(), 4, RETENTION, Cluster::new(NodeId(1)), None);
        for partition in (0..4).map(PartitionId) {
            engine.cluster().leads(partition, 1, Some(NodeId(1)));
        }
        Self { engine, events: events.events[0].clone(), _host: host }
    }

    /// Submits `request` as a call and returns the command that the driver receives.
    fn call(&self, request: InvokeRequest) -> Result<Invoke, EngineError> {
        let (id, _) = self.engine.call(request)?;
        let Ok(Event::Query(query)) = self.events.try_recv() else { panic!("nothing reached the driver") };
        let Query::Call { partition, invoke, .. } = *query else { panic!("another query") };
        assert_eq!(invoke.id(), Some(id));
        assert_eq!(partition, PartitionId::of(id.partition_key, 4));
        Ok(*invoke)
    }

    /// Submits `request` as a send and returns the command that the driver receives.
    fn send(&self, request: InvokeRequest) -> Invoke {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let engine = self.engine.clone();
        runtime.block_on(async {
            let sent = tokio::spawn(async move { engine.send(request).await });
            // Another thread first checks that the argument decodes.
            while self.events.is_empty() && !sent.is_finished() {
                tokio::task::yield_now().await;
            }
            let Ok(Event::Query(query)) = self.events.try_recv() else { panic!("nothing reached the driver") };
            let Query::Send { invoke, responder, .. } = *query else { panic!("another query") };
            let accepted = Accepted { invocation: invoke.id().unwrap(), known: false, execute_at: None };
            responder.send(Ok(accepted)).unwrap();
            assert_eq!(sent.await.unwrap(), Ok(accepted));
            *invoke
        })
    }
}

fn request(service: &str, key: Option<&str>, handler: &str) -> InvokeRequest {
    InvokeRequest {
        service: service.into(),
        handler: handler.into(),
        key: key.map(str::to_owned),
        ..InvokeRequest::default()
    }
}

#[test]
fn handler_options_override_service_and_node() {
    let fixture = EngineFixture::new();
    let with_key =
        |handler: &str| InvokeRequest { idempotency_key: Some("i".into()), ..request("Object", Some("k"), handler) };
    let plain = fixture.call(with_key("plain")).unwrap();
    // The idempotency key expires after 7 ms, so the journal must too.
    assert_eq!((plain.retention_ms, plain.journal_retention_ms, plain.state_ttl_ms), (7, 7, 1_000));
    assert!(!plain.one_way);
    let own = fixture.call(with_key("own")).unwrap();
    assert_eq!((own.retention_ms, own.journal_retention_ms), (1_000, 0));
    let unkept = fixture.call(request("Object", Some("k"), "own")).unwrap();
    assert_eq!(unkept.retention_ms, 0, "no caller can attach later");
    let sent = fixture.send(request("Plain", None, "hi"));
    assert_eq!((sent.retention_ms, sent.state_ttl_ms, sent.one_way), (1_000, 0, true));
}

#[test]
fn request_priority_overrides_handler_and_service() {
    let fixture = EngineFixture::new();
    let class = |request| fixture.call(request).unwrap().target.unwrap().class();
    assert_eq!(class(request("Object", Some("k"), "plain")), Priority::Low);
    assert_eq!(class(request("Object", Some("k"), "own")), Priority::High);
    assert_eq!(class(request("Plain", None, "hi")), Priority::Normal);
    let with_priority = |word: &str| {
        let headers = vec![Header { key: Priority::HEADER.into(), value: word.into() }];
        InvokeRequest { headers, ..request("Object", Some("k"), "own") }
    };
    for priority in Priority::ORDER {
        assert_eq!(class(with_priority(priority.word())), priority);
    }
    let refused = fixture.call(with_priority("urgent")).unwrap_err();
    assert_eq!(refused.code(), error::INVALID_REQUEST);
    assert!(fixture.events.is_empty());
}

#[test]
fn workflow_run_id_derives_from_key() {
    let fixture = EngineFixture::new();
    let id = InvocationId::workflow("Signup", "anna");
    let called = fixture.call(request("Signup", Some("anna"), "run")).unwrap();
    assert_eq!((called.id(), called.retention_ms), (Some(id), 3_000));
    let sent = fixture.send(request("Signup", Some("anna"), "run"));
    assert_eq!((sent.id(), sent.one_way), (Some(id), true));
    assert_eq!(sent.target.unwrap().access(), Access::Workflow);
    let status = fixture.call(request("Signup", Some("anna"), "status")).unwrap();
    assert_ne!(status.id(), Some(id));
    assert_eq!(status.id().unwrap().partition_key, id.partition_key);
    let keyed = InvokeRequest { idempotency_key: Some("i".into()), ..request("Signup", Some("anna"), "run") };
    let refused = fixture.call(keyed).unwrap_err();
    assert_eq!(refused.code(), error::INVALID_REQUEST);
    assert!(refused.to_string().contains("takes no idempotency key"), "{refused}");
}

#[test]
fn rate_limited_call_never_reaches_driver() {
    let fixture = EngineFixture::new();
    fixture.call(request("Plain", None, "rare")).unwrap();
    let refused = fixture.call(request("Plain", None, "rare")).unwrap_err();
    assert_eq!(refused.code(), error::RATE_LIMITED);
    let EngineError::Refused(Refusal::RateLimited { retry_after }) = refused else { panic!("{refused}") };
    assert!(retry_after > Duration::from_secs(3_590), "{retry_after:?}");
    assert!(fixture.events.is_empty());
    fixture.call(request("Plain", None, "hi")).unwrap();
}

#[test]
fn state_edit_queues_as_exclusive_invocation() {
    let fixture = EngineFixture::new();
    let object = ObjectId { service: "Signup".into(), key: "k".into() };
    let edit = StateEdit { replace: true, ..StateEdit::default() };
    let (id, _) = fixture.engine.edit(object, &edit).unwrap();
    let Ok(Event::Query(query)) = fixture.events.try_recv() else { panic!("nothing reached the driver") };
    let Query::Call { invoke, .. } = *query else { panic!("another query") };
    assert_eq!((invoke.id(), invoke.input.as_ref()), (Some(id), edit.encode_to_vec().as_slice()));
    let target = invoke.target.unwrap();
    assert_eq!(
        (target.access(), target.form(), target.to_string()),
        (Access::Exclusive, Form::Edit, "Signup/k/edit".into())
    );
    for (service, code) in [("Plain", error::INVALID_REQUEST), ("Nobody", error::NOT_FOUND)] {
        let object = ObjectId { service: service.into(), key: "k".into() };
        assert_eq!(fixture.engine.edit(object.clone(), &StateEdit::default()).unwrap_err().code(), code);
        // The state of a removed type can still be deleted.
        assert!(fixture.engine.edit(object, &edit).is_ok());
    }
}
