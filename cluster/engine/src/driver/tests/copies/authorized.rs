//! Retries and forwarded duplicates of turns that have an `authorize` function.

use std::time::{Duration, Instant};

use abide_host::{Completion, Refusal};
use abide_model::command::{Invoke, Outcome, Target};
use abide_model::protocol::caller;
use abide_sdk::Registry;
use abide_sdk::prelude::{AccessRequest, Turn, handlers, object};
use abide_storage::MemState;
use tokio::sync::oneshot;

use super::{Answer, P0, Steps};
use crate::cluster::Cluster;
use crate::driver::tests::open_driver_with;
use crate::driver::{FOUNDER, Query};
use crate::headless::settings;

#[object(authorize = Self::allows)]
struct Purse {
    value: u32,
}

#[handlers]
impl Purse {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller() == Some("ada")
    }

    fn add(&mut self, _cx: &mut Turn, amount: u32) -> u32 {
        self.value += amount;
        self.value
    }
}

impl Steps {
    fn with_purse() -> Self {
        let registry = Registry::builder().bind::<Purse>().build();
        let cluster = Cluster::new(FOUNDER);
        let (driver, host, _) = open_driver_with(&registry, MemState::new(), settings(1, 1 << 20), cluster, None);
        Self { driver, host }
    }

    fn wait(&mut self, mut answer: Answer) -> Result<Completion, Refusal> {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            self.step();
            if let Ok(result) = answer.try_recv() {
                return result;
            }
            match self.driver.inputs.events.recv_timeout(Duration::from_millis(20)) {
                Ok(event) => self.driver.on_event(event).unwrap(),
                Err(_) => assert!(Instant::now() < deadline, "the call was not answered"),
            }
        }
    }

    fn retry(&mut self, invoke: &Invoke, since: u64) -> Result<Completion, Refusal> {
        let (responder, answer) = oneshot::channel();
        self.query(Query::Again { partition: P0, invoke: Box::new(invoke.clone()), since, responder });
        self.wait(answer)
    }
}

fn add_as(name: &str) -> Invoke {
    let mut invoke = super::add(1);
    invoke.target = invoke.target.map(|target| Target { service: "Purse".into(), ..target });
    invoke.needs_authorize = true;
    caller::add(&mut invoke.headers, name, None);
    invoke
}

fn keyed_add_as(name: &str, request_token: u64) -> Invoke {
    Invoke { request_token, idempotency_key: Some("k".into()), retention_ms: 3_600_000, ..add_as(name) }
}

/// A stored request would end with a completion instead.
#[track_caller]
fn assert_refused(result: &Result<Completion, Refusal>) {
    assert!(matches!(result, Err(Refusal::Invalid(failure)) if failure.is_not_authorized()), "{result:?}");
}

#[test]
fn retry_and_duplicate_of_a_stranger_are_refused_before_the_log() {
    let mut steps = Steps::with_purse();
    let since = steps.remember();
    assert_refused(&steps.retry(&add_as("bob"), since));
    assert_refused(&steps.retry(&keyed_add_as("bob", 1), since));
    let first = steps.retry(&keyed_add_as("ada", 2), since).unwrap().outcome.kind;
    assert_eq!(first, Outcome::success(bytes::Bytes::from_static(b"1")).kind);

    let since = steps.driver.replicas.partition(P0).applied_index();
    let (foreign, _) = steps.forward(&keyed_add_as("bob", 3), since);
    assert_refused(&steps.wait(foreign));
    let (own, _) = steps.forward(&keyed_add_as("ada", 4), since);
    assert_eq!(steps.wait(own).unwrap().outcome.kind, first);
    steps.host.stop();
}

#[test]
fn allowed_retry_without_effects_stops_its_late_first_copy() {
    let mut steps = Steps::with_purse();
    let since = steps.remember();
    let invoke = Invoke { input: "0".into(), ..add_as("ada") };
    steps.retry(&invoke, since).unwrap();
    assert!(steps.forward(&invoke, since).1.try_recv().unwrap() > since);
    steps.host.stop();
}
