//! Requests a ticket on every route of the ingress, as its owner and as another customer.

// A test of abide-ingress fails if this table lacks a route.
#[path = "../../../../ops/ingress/src/ingress/tests/ownership/routes.rs"]
mod table;

use abide_model::id::AwakeableId;
use e2e::events::Events;
use e2e::{Http, Sent};
use serde_json::{Value, json};

use self::table::{ROUTE_REQUESTS, RouteRequest};
use super::tab::User;
use super::{LAMP_SUBJECT, ticket_path};

/// The error code of a refusal by `authorize`.
const NOT_AUTHORIZED: &str = "AB0434";

/// Builds the table's requests for one ticket.
struct TicketRequests<'a> {
    node: &'a Http,
    /// The placeholders with their values. No name is a prefix of a later one.
    values: Vec<(&'static str, String)>,
}

impl<'a> TicketRequests<'a> {
    async fn prepare(node: &'a Http, ticket: &str, owner: &User) -> Self {
        let call = node.post(&ticket_path(ticket, "summary")).key("first");
        let finished = owner.sign(call).expect().await.header("x-restate-id").to_owned();
        // A ticket has no flow, so a delayed send receives the signals.
        let delayed = node.post(&ticket_path(ticket, "summary/send?delay=1h"));
        let unfinished = owner.sign(delayed).expect().await.invocation();
        let invocation = unfinished.parse().unwrap();
        let awakeable = AwakeableId { invocation, signal: AwakeableId::FIRST_SIGNAL, token: None };
        let encoded = ticket.replace('/', "%2F");
        let values = vec![
            ("$workflow_name", "Answer".to_owned()),
            ("$workflow_key", format!("{ticket}/0")),
            ("$workflow", format!("Answer/{encoded}%2F0")),
            ("$object", format!("Ticket/{encoded}")),
            ("$part", json!({ "service": "Customer", "key": owner.subject, "handler": "account" }).to_string()),
            ("$index", "Ticket/by_customer".to_owned()),
            ("$owner", owner.subject.clone()),
            ("$service", "Ticket".to_owned()),
            ("$key", ticket.to_owned()),
            ("$turn", "summary".to_owned()),
            ("$read", "summary".to_owned()),
            ("$stream", "messages".to_owned()),
            ("$finished", finished),
            ("$running", unfinished),
            ("$awakeable", awakeable.to_string()),
        ];
        Self { node, values }
    }

    fn fill(&self, text: &str) -> String {
        self.values.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    fn build(&self, route: &RouteRequest) -> Sent {
        let (method, path) = route.line.split_once(' ').unwrap();
        let mut request = self.node.request(method.parse().unwrap(), &self.fill(path));
        if let Some((name, value)) = route.header.split_once(": ") {
            request = request.header(name, value);
        }
        if !route.body.is_empty() {
            request = request.header("content-type", "application/json").body(self.fill(route.body));
        }
        request
    }
}

async fn assert_refused(request: Sent) {
    let path = request.path().to_owned();
    let answer = request.expect().await;
    let text = answer.text();
    // The status of a subscription or of an item of a batch is in the body.
    let is_forbidden = answer.status == 403 || text.contains(r#""code":403"#);
    assert!(is_forbidden && text.contains(NOT_AUTHORIZED) && !text.contains(LAMP_SUBJECT), "{path}: {answer:?}");
}

async fn assert_served(request: Sent, data: &str) {
    let path = request.path().to_owned();
    let answer = request.expect().await;
    assert!(answer.status == 202 || answer.text().contains(data), "{path}: {answer:?}");
}

async fn assert_events_served(request: Sent, data: &str) {
    let mut events = Events::open(request).await;
    while !events.next::<Value>().await.unwrap().to_string().contains(data) {}
}

/// The owner's responses show that each request is well-formed, so the stranger's refusal has no other cause.
pub(super) async fn assert_only_owner_reads(node: &Http, ticket: &str, owner: &User, stranger: &User) {
    let requests = TicketRequests::prepare(node, ticket, owner).await;
    for route in ROUTE_REQUESTS.iter().filter(|route| route.is_protected) {
        let request = requests.build(route);
        assert_eq!(request.clone().expect().await.status, 401, "{}", route.line);
        if route.mentions("$workflow") {
            // The run of an answer is private, so no caller can start it or fetch its result.
            let answer = stranger.sign(request).expect().await;
            assert!(matches!(answer.status, 400 | 404), "{}: {answer:?}", route.line);
            continue;
        }
        assert_refused(stranger.sign(request.clone())).await;
        let data = if route.mentions("/count") {
            r#""count":1,"#
        } else if route.mentions("$index") {
            ticket
        } else {
            LAMP_SUBJECT
        };
        if route.header.contains("event-stream") || route.line.ends_with("=sse") || route.line.ends_with("/live") {
            assert_events_served(owner.sign(request), data).await;
        } else {
            assert_served(owner.sign(request), data).await;
        }
    }

    let words = node.get(&requests.fill("/$workflow/events?offset=-1"));
    assert_refused(stranger.sign(words.clone())).await;
    assert!(!owner.sign(words).ok::<Vec<Value>>().await.is_empty());

    for (path, data) in [
        ("/$object/$read?", LAMP_SUBJECT),
        ("/$object/$stream?offset=-1&live=sse&", LAMP_SUBJECT),
        ("/restate/index/$index?eq=$owner&", ticket),
    ] {
        let with_query_token = async |user: &User| {
            let issued: Value = user.sign(node.post("/restate/live/token")).ok().await;
            node.get(&format!("{}access_token={}", requests.fill(path), issued["token"].as_str().unwrap()))
        };
        assert_refused(with_query_token(stranger).await.header("accept", "text/event-stream")).await;
        assert_events_served(with_query_token(owner).await, data).await;
    }
}
