//! Uses objects with a migrated or removed field while the builds change (invariant I47).

use std::collections::BTreeMap;

use abide::testing::cluster::SimulatedCluster;
use abide_engine::request::InvokeRequest;
use abide_model::command::{Outcome, OutcomeKind};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::protocol::Header;
use tokio::time::{Instant, sleep, timeout};

use super::{RETRY_INTERVAL, SEND_TIMEOUT, THINK_MS_MAX};
use crate::app::basket::Build;
use crate::app::till::TillContents;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::violation::{Check, Invariant, check};
use crate::workload::request;

/// An object migrates only once, so the clients replace their oldest key at this interval, in seconds.
const KEY_INTERVAL_SECS: u64 = 2;
const KEYS_IN_USE: u64 = 2;

/// The answer to each sale, by object and number.
pub(crate) type SaleAnswers = BTreeMap<ObjectId, BTreeMap<u64, SaleAnswer>>;

#[derive(Clone, Copy, Debug)]
pub(crate) enum SaleAnswer {
    Accepted(InvocationId),
    Succeeded,
    /// The leader's build cannot read the object.
    Refused,
    Unknown,
}

pub(super) struct TillClients<'a> {
    pub(super) cluster: &'a SimulatedCluster,
    pub(super) monitor: &'a Monitor,
}

impl TillClients<'_> {
    pub(super) async fn run(&self, seed: u64, until: Instant) {
        tokio::join!(biased; self.sell(seed, until), self.read(seed, until));
    }

    async fn sell(&self, seed: u64, until: Instant) {
        let rng = &mut Rng::stream(seed, "sales");
        while let Some(object) = next_object(until, rng).await {
            let number = rng.next();
            let place = rng.index(self.cluster.len());
            let sale = |handler| request(&object.service, Some(object.key.clone()), handler, &number);
            let answer = match rng.below(3) {
                0 => self.call(place, &object, sale("sell")).await,
                1 => self.send(place, sale("sell")).await,
                _ => self.send(place, sale("sell_slowly")).await,
            };
            self.monitor.lock().deploy_requests.sales.entry(object).or_default().insert(number, answer);
        }
    }

    async fn read(&self, seed: u64, until: Instant) {
        let rng = &mut Rng::stream(seed, "reads of tills");
        while let Some(object) = next_object(until, rng).await {
            let mut read = read_request(&object);
            if let Some(mode) = rng.pick(&[None, Some("linear"), Some("stale")]) {
                read.headers.push(Header { key: "x-abide-read".into(), value: mode.into() });
            }
            self.call(rng.index(self.cluster.len()), &object, read).await;
        }
    }

    async fn send(&self, place: usize, invoke: InvokeRequest) -> SaleAnswer {
        let send = self.cluster.with_engine(place, |engine| async move { engine.send(invoke).await });
        match timeout(SEND_TIMEOUT, send).await {
            Ok(Ok(Ok(accepted))) => SaleAnswer::Accepted(accepted.invocation),
            _ => SaleAnswer::Unknown,
        }
    }

    async fn call(&self, place: usize, object: &ObjectId, invoke: InvokeRequest) -> SaleAnswer {
        match self.outcome(place, invoke).await {
            Ok(outcome) => {
                let checked = check_contents(object, &outcome);
                if checked.as_ref().is_ok_and(|contents| contents.build == Build::Old) {
                    self.monitor.count("calls before migrations");
                }
                self.monitor.check(|_| checked.map(drop));
                SaleAnswer::Succeeded
            }
            Err(SaleAnswer::Refused) => {
                let is_migrated = object.service == "Till";
                self.monitor.count(if is_migrated { "refusals after migrations" } else { "refusals after removals" });
                SaleAnswer::Refused
            }
            Err(answer) => answer,
        }
    }

    async fn outcome(&self, place: usize, invoke: InvokeRequest) -> Result<Outcome, SaleAnswer> {
        let call = self.cluster.with_engine(place, |engine| async move { engine.call(invoke).ok()?.1.await.ok() });
        match timeout(SEND_TIMEOUT, call).await {
            Ok(Ok(Some(Ok(completion)))) => Ok(completion.outcome),
            Ok(Ok(Some(Err(refusal)))) if refusal.is_code_elsewhere() => Err(SaleAnswer::Refused),
            _ => Err(SaleAnswer::Unknown),
        }
    }

    /// Compares each object with the answers to its sales. All work must have ended on the new build.
    pub(super) async fn audit(&self, sales: SaleAnswers) -> Check {
        for (object, answers) in sales {
            let contents = self.final_contents(&object).await?;
            for (number, answer) in answers {
                if let SaleAnswer::Accepted(id) = answer {
                    let outcome = self.monitor.lock().history.model.last_outcome(id);
                    check_contents(&object, &outcome.unwrap_or_default())?;
                }
                let runs = contents.sales.iter().filter(|sale| sale.number == number).count();
                let is_right = match answer {
                    SaleAnswer::Accepted(_) | SaleAnswer::Succeeded => runs == 1,
                    SaleAnswer::Refused => runs == 0,
                    SaleAnswer::Unknown => runs <= 1,
                };
                check(is_right, Invariant::I47Migrations, || {
                    format!("{object} has the sale {number} {runs} times, after the answer {answer:?}")
                })?;
            }
        }
        Ok(())
    }

    async fn final_contents(&self, object: &ObjectId) -> Check<TillContents> {
        loop {
            match self.outcome(0, read_request(object)).await {
                Ok(outcome) => return check_contents(object, &outcome),
                Err(SaleAnswer::Refused) => {
                    return Err(Invariant::I47Migrations.violation(format!("the new build refuses {object}")));
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }
}

/// Waits for the time of a client's next request, and returns its object. Returns `None` after `until`.
async fn next_object(until: Instant, rng: &mut Rng) -> Option<ObjectId> {
    sleep(rng.millis(1, THINK_MS_MAX)).await;
    let left = until.checked_duration_since(Instant::now())?;
    let recent = left.as_secs() / KEY_INTERVAL_SECS + rng.below(KEYS_IN_USE);
    // The key 0 stays in use, because a refusal needs a write by each build and then a rollback.
    let key = rng.pick(&[0, recent]);
    Some(ObjectId { service: rng.pick(&["Till", "Kiosk"]).into(), key: key.to_string() })
}

fn read_request(object: &ObjectId) -> InvokeRequest {
    request(&object.service, Some(object.key.clone()), "contents", &())
}

/// Returns the result of a handler, which must have succeeded and seen the right values.
fn check_contents(object: &ObjectId, outcome: &Outcome) -> Check<TillContents> {
    let Some(OutcomeKind::Success(json)) = &outcome.kind else {
        return Err(Invariant::I47Migrations.violation(format!("a request to {object} ended with {outcome:?}")));
    };
    let contents: TillContents = serde_json::from_slice(json).expect("the handlers return the contents");
    check(contents.matches_sales(), Invariant::I47Migrations, || {
        format!("{object} showed a default or lost a value: {contents:?}")
    })?;
    Ok(contents)
}
