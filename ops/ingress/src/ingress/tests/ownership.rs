//! The option `authorize` on every route.

mod routes;

use std::collections::BTreeSet;

use abide_sdk::prelude::*;
use abide_sdk::service::Kind;
use abide_sdk::{IndexRequest, Log, Registry};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use self::routes::{ROUTE_REQUESTS, RouteRequest};
use super::*;
use crate::ingress::path::{self, IngressRoute};

/// A value that only the owner may receive.
const SECRET: &str = "secret-of-ada";
const REFUSED: &str = "AB0434";

fn is_own(request: &IndexRequest) -> bool {
    request.is_caller("owner")
}

#[object(authorize = Self::allows, index(by_owner(owner, last_note), public, authorize = is_own))]
struct Ticket {
    owner: Option<String>,
    last_note: String,
    notes: Log<String>,
}

#[handlers]
impl Ticket {
    fn allows(&self, request: &AccessRequest) -> bool {
        self.owner.is_some() && self.owner.as_deref() == request.caller()
    }

    #[handler(private)]
    fn assign(&mut self, _cx: &mut Turn, owner: String) {
        self.owner = Some(owner);
    }

    fn note(&mut self, _cx: &mut Turn) -> String {
        self.notes.push(SECRET.to_owned());
        self.last_note = SECRET.to_owned();
        SECRET.to_owned()
    }

    fn first(&self, _cx: &Read) -> Option<String> {
        self.notes.get(0)
    }

    fn notes(&self, _cx: &Read) -> &Log<String> {
        &self.notes
    }

    async fn wait(&self, cx: &mut Flow) -> Result<u8, Terminal> {
        cx.signal::<u8>("go").await
    }
}

#[workflow(authorize = Self::allows)]
struct Export;

#[handlers]
impl Export {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller() == Some(request.key())
    }

    async fn run(&mut self, _cx: &mut Flow) -> Result<String, Terminal> {
        Ok(SECRET.to_owned())
    }
}

#[object]
struct Lobby {}

#[handlers]
impl Lobby {
    fn enter(&mut self, _cx: &mut Turn) {}
}

#[service]
struct Mirror;

#[handlers]
impl Mirror {
    fn draw(&self, cx: &mut Turn) -> String {
        format!("{} {}", cx.headers().len(), cx.random())
    }

    fn show(&self, cx: &mut Turn) -> String {
        format!("{:?} {}", cx.origin(), cx.claims().collect::<Vec<_>>().join("+"))
    }
}

/// Returns whether a route returns an object's data or changes its work. A new route needs an arm here, and a request
/// in [`ROUTE_REQUESTS`].
fn is_protected(route: &IngressRoute<'_>) -> bool {
    match route {
        IngressRoute::Invoke(_)
        | IngressRoute::Transaction(_)
        | IngressRoute::Batch(_)
        | IngressRoute::Index(_)
        | IngressRoute::Live
        | IngressRoute::Result { .. }
        | IngressRoute::ResultByBody { .. }
        | IngressRoute::Awakeable { .. }
        | IngressRoute::Signal { .. } => true,
        // A lookup computes an id from the request alone.
        IngressRoute::Lookup
        | IngressRoute::Retention { .. }
        | IngressRoute::LiveSet
        | IngressRoute::LiveToken
        | IngressRoute::Health
        | IngressRoute::Ready => false,
    }
}

/// An ingress with a ticket and a workflow that belong to `ada`.
struct Desk {
    ingress: TestIngress,
    client: Client,
    /// The placeholders with their values. No name is a prefix of a later one.
    values: Vec<(&'static str, String)>,
}

impl Desk {
    async fn open(is_required: bool) -> Self {
        let mut config = config::Config::default();
        config.auth.required = is_required;
        let registry = Registry::builder().bind::<Ticket>().bind::<Export>().bind::<Lobby>().bind::<Mirror>().build();
        let node = Headless::founded(registry).await;
        let client = Client::new(Arc::new(abide_engine::client::LocalTransport::new(node.engine.clone())));
        // The partitions of a new cluster may not have a leader yet.
        for (service, key) in [("Ticket", "1"), ("Export", "ada")] {
            let run = client.invocation(InvocationId::workflow(service, key));
            while !matches!(run.output::<()>().await, Err(CallError::NotFound { .. })) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        client.allow_private().call_raw("Ticket", Some("1"), "assign", &"ada").await.unwrap();
        let ticket = client.object::<Ticket>("1");
        ticket.note().idempotency_key("first").await.unwrap();
        let running = ticket.wait().send().await.unwrap().id;
        client.workflow::<Export>("ada").run().await.unwrap();
        let awakeable = AwakeableId { invocation: running, signal: AwakeableId::FIRST_SIGNAL, token: None };
        let values = vec![
            ("$workflow_name", "Export".to_owned()),
            ("$workflow_key", "ada".to_owned()),
            ("$workflow", "Export/ada".to_owned()),
            ("$object", "Ticket/1".to_owned()),
            ("$part", json!({ "service": "Lobby", "key": "1", "handler": "enter" }).to_string()),
            ("$index", "Ticket/by_owner".to_owned()),
            ("$owner", "ada".to_owned()),
            ("$service", "Ticket".to_owned()),
            ("$key", "1".to_owned()),
            ("$turn", "note".to_owned()),
            ("$read", "first".to_owned()),
            ("$stream", "notes".to_owned()),
            ("$finished", InvocationId::idempotent("Ticket", Some("1"), "note", "first").to_string()),
            ("$running", running.to_string()),
            ("$awakeable", awakeable.to_string()),
        ];
        let ingress = TestIngress::serve(node, Arc::default(), &config, settings(), Duration::ZERO);
        Self { ingress, client, values }
    }

    fn fill(&self, text: &str) -> String {
        self.values.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    async fn token(&self, name: &str, claims: &[&str]) -> String {
        let body = serde_json::from_value(json!({ "name": name, "role": "invoke", "claims": claims })).unwrap();
        self.ingress.service.0.authenticator.create(&body, None).await.unwrap().token
    }

    /// Sends a request over HTTP/1.0, whose responses have no chunks and end with the connection.
    async fn send(&self, token: Option<&str>, request: &RouteRequest) -> TcpStream {
        let body = self.fill(request.body);
        let mut lines = vec![format!("{} HTTP/1.0", self.fill(request.line)), "host: localhost".to_owned()];
        lines.push(format!("content-length: {}", body.len()));
        lines.extend((!body.is_empty()).then(|| "content-type: application/json".to_owned()));
        lines.extend((!request.header.is_empty()).then(|| request.header.to_owned()));
        lines.extend(token.map(|token| format!("authorization: Bearer {token}")));
        let mut stream = TcpStream::connect(self.ingress.addr).await.unwrap();
        stream.write_all(format!("{}\r\n\r\n{body}", lines.join("\r\n")).as_bytes()).await.unwrap();
        stream
    }

    async fn response(&self, token: Option<&str>, request: &RouteRequest) -> String {
        read_until_secret(&mut self.send(token, request).await).await
    }
}

/// Reads until the connection ends or the secret arrives.
async fn read_until_secret(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    while stream.read_buf(&mut bytes).await.unwrap() > 0 && !String::from_utf8_lossy(&bytes).contains(SECRET) {}
    String::from_utf8(bytes).unwrap()
}

fn status(response: &str) -> &str {
    response.split(' ').nth(1).unwrap()
}

#[track_caller]
fn assert_refused(request: &RouteRequest, response: &str) {
    // The status of a subscription or of an item of a batch is in the body.
    let is_forbidden = status(response) == "403" || response.contains(r#""code":403"#);
    let is_refused = is_forbidden && response.contains(REFUSED) && !response.contains(SECRET);
    assert!(is_refused, "{} {}: {response}", request.line, request.header);
}

#[test]
fn table_of_requests_covers_every_route() {
    let source = include_str!("../path.rs").lines().skip_while(|line| !line.contains("enum IngressRoute"));
    let lines =
        source.take_while(|line| *line != "}").map(str::trim).filter(|line| line.starts_with(char::is_uppercase));
    let variant = |text: &str| text.split([' ', '(', ',']).next().unwrap().to_owned();
    let declared: BTreeSet<_> = lines.map(variant).collect();

    let mut covered = BTreeSet::new();
    for request in ROUTE_REQUESTS {
        let target = request.line.split([' ', '?']).nth(1).unwrap();
        let target = target.replace("$object", "a/b").replace("$workflow", "a/b").replace("$index", "a/b");
        let route = path::parse(&target, |_| Some(Kind::Object)).unwrap();
        assert_eq!(is_protected(&route), request.is_protected, "{}", request.line);
        covered.insert(variant(&format!("{route:?}")));
    }
    assert_eq!(covered, declared);
}

#[tokio::test]
async fn every_route_with_data_refuses_a_stranger_and_serves_the_owner() {
    let desk = Desk::open(true).await;
    let ada = desk.token("ada", &[]).await;
    let bob = desk.token("bob", &[]).await;
    for request in ROUTE_REQUESTS {
        let stranger = desk.response(Some(&bob), request).await;
        if !request.is_protected {
            assert!(!stranger.contains(SECRET) && !stranger.contains(REFUSED), "{}: {stranger}", request.line);
            continue;
        }
        assert_refused(request, &stranger);
        let owner = desk.response(Some(&ada), request).await;
        let data = if request.mentions("/count") { r#""count":1,"# } else { SECRET };
        assert!(owner.contains(data) || status(&owner) == "202", "{}: {owner}", request.line);
    }
}

#[tokio::test]
async fn node_without_tokens_runs_the_function_for_anonymous_callers() {
    let desk = Desk::open(false).await;
    for request in ROUTE_REQUESTS.iter().filter(|request| request.is_protected) {
        assert_refused(request, &desk.response(None, request).await);
    }
    assert_eq!(desk.client.object::<Ticket>("1").notes(0).await.unwrap().entries.len(), 1);
}

#[tokio::test]
async fn open_responses_end_when_their_caller_loses_access() {
    let desk = Desk::open(true).await;
    let ada = desk.token("ada", &[]).await;
    let stays_open = |request: &&RouteRequest| {
        request.header.contains("event-stream") || request.line.ends_with("=sse") || request.line.ends_with("/live")
    };
    let mut streams = Vec::new();
    // A live query continues without the object.
    for request in ROUTE_REQUESTS.iter().filter(stays_open).filter(|request| !request.mentions("$index")) {
        let mut stream = desk.send(Some(&ada), request).await;
        assert!(read_until_secret(&mut stream).await.contains(SECRET), "{}", request.line);
        streams.push(stream);
    }
    assert_eq!(streams.len(), 4);

    desk.client.allow_private().call_raw("Ticket", Some("1"), "assign", &"bob").await.unwrap();
    desk.client.object::<Ticket>("1").note().await.unwrap();
    for mut stream in streams {
        let rest = read_until_secret(&mut stream).await;
        assert!(!rest.contains(SECRET), "{rest}");
    }
}

#[tokio::test]
async fn handler_receives_only_verified_claims() {
    let header = "x-abide-caller-claims: admin";
    let request = RouteRequest { line: "POST /Mirror/show", header, body: "", is_protected: false };
    let desk = Desk::open(true).await;
    let token = desk.token("cy", &["agent", "billing"]).await;
    assert!(desk.response(Some(&token), &request).await.ends_with(r#""Verified agent+billing""#));
    assert!(Desk::open(false).await.response(None, &request).await.ends_with(r#""Anonymous ""#));
}

#[tokio::test]
async fn retry_with_a_rotated_token_learns_that_it_ran() {
    let desk = Desk::open(true).await;
    let old = desk.token("shop-1", &[]).await;
    let new = desk.token("shop-2", &[]).await;
    let draw = RouteRequest { line: "POST /Mirror/draw", header: "idempotency-key: k", body: "", is_protected: false };
    let first = desk.response(Some(&old), &draw).await;
    assert_eq!(status(&desk.response(Some(&new), &draw).await), "410");
    let retry = desk.response(Some(&old), &draw).await;
    assert_eq!((status(&retry), retry.lines().last()), ("200", first.lines().last()));

    let user = desk.client.acting_as("eve", &[]).unwrap();
    assert!(user.service::<Mirror>().draw().idempotency_key("k").await.unwrap_err().is_withheld());
    let id = InvocationId::idempotent("Mirror", None, "draw", "k");
    assert_eq!(user.invocation(id).output::<String>().await.unwrap_err().code(), 403);

    let show = RouteRequest { line: "POST /Mirror/show", ..draw };
    desk.response(Some(&old), &show).await;
    let retry = desk.response(Some(&new), &show).await;
    assert!(status(&retry) == "410" && retry.contains(r#""abide_code":"AB0435""#), "{retry}");
}
