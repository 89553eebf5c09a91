//! The cells of the table, and the request that reaches the bug of each.

use std::fmt;
use std::path::Path;

use e2e::trap::{Bug, Place, Trap};
use e2e::{Http, Sent};
use hyper::Method;
use serde_json::{Value, json};

const BUGS: [Bug; 8] = [
    Bug::Slow,
    Bug::OomKill,
    Bug::Deadlock,
    Bug::Overflow,
    Bug::Abort,
    Bug::Exit,
    Bug::DoublePanic,
    Bug::FailedAllocation,
];
const PLACES: [Place; 13] = [
    Place::Turn,
    Place::Keyless,
    Place::Read,
    Place::Flow,
    Place::Step,
    Place::Authorize,
    Place::Index,
    Place::Migrate,
    Place::Argument,
    Place::State,
    Place::Serialize,
    Place::Default,
    Place::Drop,
];
const DELIVERIES: [Delivery; 7] = [
    Delivery::Call,
    Delivery::Send,
    Delivery::Delayed,
    Delivery::Message,
    Delivery::Schedule,
    Delivery::Watch,
    Delivery::Batch,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// Has no idempotency key, so each repeat is a new invocation.
    Call,
    Send,
    Delayed,
    /// A send from another handler.
    Message,
    Schedule,
    /// One watch or live query on each node.
    Watch,
    /// A call with an idempotency key, beside a healthy one.
    Batch,
}

#[derive(Clone, Copy)]
pub(super) struct Cell {
    pub(super) bug: Bug,
    pub(super) place: Place,
    pub(super) delivery: Delivery,
}

#[derive(Clone)]
pub(super) struct Listeners {
    pub(super) ingress: Http,
    pub(super) admin: Http,
}

impl Cell {
    pub(super) fn all() -> Vec<Self> {
        let of_bug = |bug| DELIVERIES.map(|delivery| PLACES.map(|place| Self { bug, place, delivery }));
        BUGS.into_iter().flat_map(of_bug).flatten().filter(|cell| cell.is_reachable()).collect()
    }

    fn is_reachable(self) -> bool {
        match self.place {
            Place::Turn | Place::Keyless | Place::Flow | Place::Step => self.delivery != Delivery::Watch,
            // Nodes trust handlers and schedules.
            Place::Authorize => !matches!(self.delivery, Delivery::Message | Delivery::Schedule),
            Place::Index => matches!(self.delivery, Delivery::Call | Delivery::Watch),
            _ => true,
        }
    }

    /// Returns whether the cell's name has all words of a pattern such as `abort/send`.
    pub(super) fn matches(self, pattern: &str) -> bool {
        pattern.split('/').all(|word| self.to_string().split('/').any(|part| part == word))
    }

    pub(super) fn is_fatal(self) -> bool {
        !matches!(self.bug, Bug::Deadlock | Bug::Slow)
    }

    pub(super) fn service(self) -> String {
        format!("In{:?}", self.place)
    }

    pub(super) fn handler(self) -> &'static str {
        match self.place {
            Place::Index => "by_owner",
            Place::Flow | Place::Step => "flow",
            place if place == Place::Read || self.delivery == Delivery::Watch => "read",
            _ => "write",
        }
    }

    /// Returns the argument that selects the trap. It is also the key of the object and of its tally.
    pub(super) fn label(self) -> String {
        format!("bad{:?}", self.place)
    }

    pub(super) fn key(self) -> Option<String> {
        (!matches!(self.place, Place::Keyless | Place::Index)).then(|| self.label())
    }

    pub(super) fn trap(self, ledger: &Path) -> Trap {
        // `Default` cannot know its key.
        Trap::new(ledger, self.place, &if self.place == Place::Default { self.service() } else { self.label() })
    }

    /// Builds the request. A schedule runs once, at `due`.
    pub(super) fn request(self, node: &Listeners, due: &str) -> Sent {
        let Listeners { ingress, admin } = node;
        let label = self.label();
        let object = self.key().map_or_else(|| self.service(), |key| format!("{}/{key}", self.service()));
        let path = format!("/{object}/{}", self.handler());
        match self.delivery {
            _ if self.place == Place::Index => ingress.get(&format!("/restate/index{path}?eq={label}")),
            Delivery::Call | Delivery::Watch => ingress.json(&path, &label),
            Delivery::Send => ingress.json(&format!("{path}/send"), &label).key(&label),
            Delivery::Delayed => ingress.json(&format!("{path}/send?delay=200ms"), &label).key(&label),
            Delivery::Message => {
                ingress.json("/Relay/forward", json!({ "service": self.service(), "key": label })).key(&label)
            }
            Delivery::Schedule => {
                let path = format!("/schedules/{label}?create_only=true");
                admin.request(Method::PUT, &path).body(self.target_with("at", due).to_string())
            }
            Delivery::Batch => {
                let healthy = json!({ "service": "Tally", "key": "batch", "handler": "entries" });
                ingress.json("/restate/batch/call", [self.target_with("idempotencyKey", &label), healthy])
            }
        }
    }

    fn target_with(self, field: &str, value: &str) -> Value {
        json!({ "service": self.service(), "key": self.key(), "handler": self.handler(), "input": self.label(), field: value })
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{:?}/{:?}/{:?}", self.bug, self.place, self.delivery).to_lowercase())
    }
}
