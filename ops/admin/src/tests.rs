//! Tests of the admin API against a fake engine.

mod bulk;
mod invocations;
mod invoke;
mod letters;
mod orders;
mod real;
mod state;

use std::sync::Mutex;

use abide_api::{Invocation, InvocationDetails, Journal, Recording, Why};
use abide_host::port::{Completion, Refusal};
use abide_inspect::{Cursor, Filter, Letter, LetterAddress, ListCursor, ObjectState, Page};
use abide_model::command::{Access, Form, Outcome, StateEdit, StateVersion, Target};
use abide_model::effect::Answer as Verdict;
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::protocol::{Code, Failure, Input, RawMessage, SignalId, SignalResult, Value as Content};
use abide_model::table::{InvocationRow, Invocations, JournalRow, LetterRow, ServiceWish, Table as _};
use abide_sdk::service::{HandlerDescriptor, Kind, Options, Payload, Rate, RetryPolicy};
use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tower::ServiceExt;

use super::*;
use abide_engine::engine::{DeploymentError, Order};
use abide_engine::metrics::recorder;
use abide_engine::request::{Accepted, EngineError, InvokeRequest, Pending};

type Asked<T> = Result<T, EngineError>;

/// Answers orders by the unique part of the id: 0 done, 1 appended, 2 unknown, 3 completed, 4 too early, 5 overloaded, 6
/// created, 7 conflict, 8 journal gone, 9 unsupported, 10 invalid. Remembers what it was asked.
#[derive(Default)]
struct Fake {
    orders: Mutex<Vec<(InvocationId, Order)>>,
    edits: Mutex<Vec<(ObjectId, StateEdit)>>,
    sent: Mutex<Vec<InvokeRequest>>,
    answers: Mutex<Vec<(InvocationId, SignalId, SignalResult)>>,
    filters: Mutex<Vec<Filter>>,
    /// Invocations that lists have.
    listed: Vec<u128>,
    /// Edits that are never answered.
    queued: Mutex<Vec<oneshot::Sender<Result<Completion, Refusal>>>>,
}

const NOW: Millis = Millis(1_795_416_432_191);

fn verdict(number: u128) -> Asked<Verdict> {
    let refused = |code| Ok(Verdict::Refused(Failure::new(code, format!("refused with {code}"))));
    match number {
        0 => Ok(Verdict::Done),
        1 => Ok(Verdict::Appended),
        2 => Ok(Verdict::NotFound),
        3 => Ok(Verdict::AlreadyCompleted),
        4 => refused(425),
        6 => Ok(Verdict::Created(id(60))),
        7 => refused(409),
        8 => refused(410),
        9 => refused(422),
        10 => refused(400),
        _ => Err(EngineError::Refused(Refusal::Overloaded)),
    }
}

impl Backend for Fake {
    async fn control(&self, target: InvocationId, order: Order) -> Asked<Verdict> {
        self.orders.lock().unwrap().push((target, order));
        verdict(target.unique)
    }

    async fn send(&self, request: InvokeRequest) -> Asked<Accepted> {
        if request.handler == "nothing" {
            return Err(EngineError::UnknownHandler { service: request.service, handler: request.handler });
        }
        self.sent.lock().unwrap().push(request);
        Ok(Accepted { invocation: id(80), known: false, execute_at: None })
    }

    async fn answer(&self, target: InvocationId, signal: SignalId, result: SignalResult) -> Asked<Verdict> {
        self.answers.lock().unwrap().push((target, signal, result));
        verdict(target.unique)
    }

    async fn describe(&self, id: InvocationId) -> Asked<Option<InvocationDetails>> {
        Ok((id.unique != 2).then(|| invocations::described(id)))
    }

    async fn why(&self, id: InvocationId) -> Option<Why> {
        Some(invocations::why(id))
    }

    async fn now(&self) -> Now {
        Now { silent: vec!["p3".into()], ..Now::default() }
    }

    async fn journal(&self, id: InvocationId, from: u32, limit: usize) -> Asked<Option<Journal>> {
        let all = invocations::entries();
        let journal: Vec<_> = all.iter().skip(from as usize).take(limit).cloned().collect();
        let next = journal.last().map(|last| last.index + 1).filter(|next| (*next as usize) < all.len());
        let journal_size = u32::try_from(all.len()).unwrap();
        Ok((id.unique != 2).then_some(Journal { id: id.to_string(), journal_size, journal, next }))
    }

    async fn recording(&self, id: InvocationId) -> Asked<Option<Recording>> {
        Ok((id.unique != 2).then(|| Recording { id: id.to_string(), ..Recording::default() }))
    }

    /// Pages of at most two.
    async fn list(&self, filter: Filter, limit: usize, after: Option<Cursor>) -> Asked<Page<Invocation, Cursor>> {
        self.filters.lock().unwrap().push(filter);
        let begin = match after.map(|cursor| cursor.place) {
            Some(ListCursor::Behind(last)) => {
                let last = Invocations::decode_key(&last).unwrap();
                self.listed.iter().position(|unique| *unique == last.unique).unwrap() + 1
            }
            _ => 0,
        };
        let end = (begin + limit.min(2)).min(self.listed.len());
        let listed = &self.listed[begin..end];
        let items = listed.iter().map(|unique| invocations::active(id(*unique))).collect();
        let last = listed.last().map(|unique| ListCursor::Behind(Invocations::encode_key(&id(*unique))));
        let next = last.filter(|_| end < self.listed.len());
        Ok(Page { items, next: next.map(|place| Cursor { partition: PartitionId(0), place }) })
    }

    async fn ids(&self, filter: Filter, limit: usize, after: Option<Cursor>) -> Asked<Page<InvocationId, Cursor>> {
        let page = self.list(filter, limit, after).await?;
        let items = page.items.iter().map(|invocation| invocation.id.parse().unwrap()).collect();
        Ok(Page { items, next: page.next })
    }

    async fn state(&self, object: ObjectId) -> Asked<ObjectState> {
        Ok(state::stored(&object))
    }

    async fn keys(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        after: Option<&str>,
    ) -> Asked<Page<String, String>> {
        let items = vec![format!("{service}|{prefix}|{limit}|{after:?}")];
        Ok(Page { items, next: after.is_none().then(|| "p0.kx".to_owned()) })
    }

    /// By key: `fail` conflicts, `queue` waits for ever, `lost` loses the answer.
    async fn check_edit(&self, _: &ObjectId, _: &StateEdit) -> Asked<()> {
        Ok(())
    }

    fn edit(&self, object: ObjectId, edit: &StateEdit) -> Asked<(InvocationId, Pending)> {
        let (responder, receiver) = oneshot::channel();
        let end = |outcome| Ok(Completion { invocation: id(70), outcome, expires_at: None });
        match object.key.as_str() {
            "fail" => responder.send(end(Outcome::failure(Failure::new(409, "the state is another one")))).unwrap(),
            "queue" => self.queued.lock().unwrap().push(responder),
            "lost" => drop(responder),
            _ => responder.send(end(Outcome::success(Bytes::new()))).unwrap(),
        }
        self.edits.lock().unwrap().push((object, edit.clone()));
        Ok((id(70), receiver))
    }

    async fn letters(&self, service: Option<&str>, limit: usize, after: Option<&str>) -> Asked<Page<Letter, String>> {
        Ok(letters::stored(service, limit, after))
    }

    async fn letter(&self, at: &LetterAddress) -> Asked<Option<Letter>> {
        Ok((at.seq != 2).then(|| letters::letter(at.seq)))
    }

    async fn redrive(&self, at: &LetterAddress) -> Asked<Verdict> {
        verdict(at.seq.into())
    }

    async fn drop_letter(&self, at: &LetterAddress) -> Asked<Verdict> {
        verdict(at.seq.into())
    }

    fn clock(&self) -> Millis {
        NOW
    }

    fn revision(&self, _: &str) -> Option<u64> {
        None
    }

    async fn configure(&self, wish: ServiceWish) -> Result<(), DeploymentError> {
        Err(EngineError::UnknownService { service: wish.service }.into())
    }
}

fn services() -> Vec<ServiceDescriptor> {
    let handler = |name: &str, access, retry| HandlerDescriptor {
        name: name.to_owned(),
        access,
        form: Form::Turn,
        options: Options { retry, ..Options::default() },
        public: name != "hidden",
        input: Payload::Json,
        output: Payload::Json,
        documentation: Some(format!("About {name}.")),
    };
    let handlers =
        vec![handler("add", Access::Exclusive, Some(RetryPolicy::default())), handler("hidden", Access::Shared, None)];
    let counter = ServiceDescriptor {
        name: "Counter".into(),
        kind: Kind::Object,
        version: String::new(),
        options: Options::default(),
        handlers,
        documentation: None,
    };
    let mut run = handler("run", Access::Workflow, None);
    run.options.retention = Some(Duration::from_secs(60));
    let signup = ServiceDescriptor {
        name: "Signup".into(),
        kind: Kind::Workflow,
        version: "v2".into(),
        options: Options {
            journal_retention: Some(Duration::from_secs(3_600)),
            rate: Some(Rate { count: 5, per: Duration::from_secs(1) }),
            ..Options::default()
        },
        handlers: vec![run, handler("status", Access::Shared, None)],
        documentation: None,
    };
    let greeter = ServiceDescriptor {
        name: "Greeter".into(),
        kind: Kind::Service,
        handlers: vec![handler("hi", Access::Shared, None)],
        ..counter.clone()
    };
    vec![counter, greeter, signup]
}

fn admin() -> AdminState<Fake> {
    admin_with(Fake::default())
}

fn admin_with(engine: Fake) -> AdminState<Fake> {
    let health = Health::default();
    health.enter(Phase::Ready);
    let ingress = SocketAddr::from(([127, 0, 0, 1], 8080));
    AdminState::new(engine, services, &Config::default(), ingress, recorder().clone(), health)
}

async fn send_to(router: Router, request: Request<Body>) -> (u16, Value) {
    let response = router.oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let value = serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into_owned().into());
    (status, value)
}

async fn send(request: Request<Body>) -> (u16, Value) {
    send_to(admin().router(), request).await
}

fn request(method: Method, path: &str, body: &str) -> Request<Body> {
    Request::builder().method(method).uri(path).header("host", "localhost:9070").body(body.to_owned().into()).unwrap()
}

async fn ask(method: Method, path: &str) -> (u16, Value) {
    send(request(method, path, "")).await
}

/// An API whose engine can be looked at.
struct Api(Arc<AdminState<Fake>>);

impl Api {
    fn new(engine: Fake) -> Self {
        Self(Arc::new(admin_with(engine)))
    }

    fn engine(&self) -> &Fake {
        &self.0.engine
    }

    async fn send(&self, method: Method, path: &str, body: &str) -> (u16, Value) {
        send_to(routes(Arc::clone(&self.0), Router::new()), request(method, path, body)).await
    }

    /// Returns the orders received since the last call.
    fn orders(&self) -> Vec<(InvocationId, Order)> {
        std::mem::take(&mut self.engine().orders.lock().unwrap())
    }

    fn edits(&self) -> Vec<(ObjectId, StateEdit)> {
        std::mem::take(&mut self.engine().edits.lock().unwrap())
    }
}

fn id(unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey(1), unique }
}

#[tokio::test]
async fn health_version_and_metrics() {
    assert_eq!(ask(Method::GET, "/health").await, (200, json!({ "clock_off_ms": 0, "logs_ahead_ms": 0 })));
    for prefix in ["", "/v2", "/v3", "/v4", "/v5"] {
        let (status, version) = ask(Method::GET, &format!("{prefix}/version")).await;
        assert_eq!((status, &version["max_admin_api_version"]), (200, &5.into()), "{prefix}");
        assert_eq!(version["ingress_endpoint"], "http://127.0.0.1:8080/");
    }
    assert_eq!(ask(Method::GET, "/v1/version").await.0, 400);
    let (status, page) = ask(Method::GET, "/metrics").await;
    assert!(status == 200 && page.as_str().unwrap().contains("# TYPE abide_build_info gauge"), "{page}");
}

#[tokio::test]
async fn a_node_that_does_not_serve_says_so() {
    let admin = admin();
    admin.health.enter(Phase::Stopping);
    let request = Request::builder().uri("/health").body(Body::empty()).unwrap();
    let response = admin.router().oneshot(request).await.unwrap();
    assert_eq!(response.status(), 503);
    assert!(response.headers().contains_key("retry-after"));
}

#[tokio::test]
async fn services_are_described() {
    let (status, all) = ask(Method::GET, "/services").await;
    let (_, counter) = ask(Method::GET, "/services/Counter").await;
    assert_eq!((status, &all["services"][0]), (200, &counter));
    for (field, value) in [
        ("name", json!("Counter")),
        ("ty", json!("VirtualObject")),
        ("deployment_id", json!(abide_api::NATIVE_DEPLOYMENT)),
        ("revision", json!(1)),
        ("public", json!(true)),
        ("idempotency_retention", json!("1d")),
        ("inactivity_timeout", json!("30s")),
    ] {
        assert_eq!(counter[field], value, "{field}");
    }
    assert_eq!(
        counter["retry_policy"],
        json!({ "initial_interval": "500ms", "exponentiation_factor": 2.0, "max_attempts": 70, "max_interval": "1m",
                "on_max_attempts": "Pause" })
    );
    let (_, handlers) = ask(Method::GET, "/services/Counter/handlers").await;
    assert_eq!(handlers["handlers"], counter["handlers"]);
    let (_, hidden) = ask(Method::GET, "/services/Counter/handlers/hidden").await;
    assert_eq!((&hidden["ty"], &hidden["public"]), (&json!("Shared"), &json!(false)));
    assert_eq!(hidden["documentation"], "About hidden.");
    for path in ["/services/Nobody", "/services/Nobody/handlers", "/services/Counter/handlers/nothing", "/nothing"] {
        let (status, body) = ask(Method::GET, path).await;
        assert_eq!(
            (status, &body["abide_code"], &body["restate_code"]),
            (404, &json!("AB0404"), &Value::Null),
            "{path}"
        );
    }
    assert_eq!(ask(Method::POST, "/services").await.0, 405);
}

#[tokio::test]
async fn services_say_what_holds_for_them() {
    let (_, signup) = ask(Method::GET, "/services/Signup").await;
    for (field, value) in [
        ("ty", json!("Workflow")),
        ("version", json!("v2")),
        ("workflow_completion_retention", json!("1m")),
        ("journal_retention", json!("1h")),
        ("rate", json!("5 per 1s")),
    ] {
        assert_eq!(signup[field], value, "{field}");
    }
    let (_, run) = ask(Method::GET, "/services/Signup/handlers/run").await;
    assert_eq!((&run["ty"], &run["idempotency_retention"]), (&json!("Workflow"), &Value::Null));
    assert_eq!(run["journal_retention"], Value::Null, "only its service sets one");
}
