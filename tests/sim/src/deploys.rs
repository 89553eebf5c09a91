//! Switches nodes between two builds, and checks that data and flows survive it (invariants I28 to I30).

mod migrations;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide::testing::cluster::hooks::observer::{self, AwaitPoint, DeployRule, Observer, ObserverGuard};
use abide_model::command::OutcomeKind;
use abide_model::id::InvocationId;
use tokio::time::{Instant, sleep, timeout};

use crate::app;
use crate::app::basket::new::{Basket, Purchase};
use crate::app::basket::{BasketContents, Build, POINTS_PER_PURCHASE, Receipt};
use crate::app::scripts::any_key;
use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::moves::PlannedMoves;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};
use crate::workload::request;
use migrations::{SaleAnswers, TillClients};

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The time after which the client abandons a send.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
const THINK_MS_MAX: u64 = 300;

/// The requests to the types that differ between the builds.
#[derive(Default)]
pub(crate) struct DeployRequests {
    /// The acknowledged purchases of each basket, with their numbers.
    baskets: BTreeMap<String, BTreeMap<InvocationId, u64>>,
    deliveries: Vec<InvocationId>,
    sales: SaleAnswers,
}

/// Makes the SDK break one of its rules on this thread.
struct BrokenRule(DeployRule);

impl Observer for BrokenRule {
    fn cancels_at(&self, _: AwaitPoint) -> bool {
        false
    }

    fn keeps(&self, rule: DeployRule) -> bool {
        rule != self.0
    }
}

/// Activates the scenario's canary until the result is dropped, if it is a rule of the SDK.
pub(crate) fn break_rule(scenario: Scenario) -> Option<ObserverGuard> {
    let rule = match scenario.canary? {
        Canary::DropFields => DeployRule::KeepsUnknownFields,
        Canary::CompareTexts => DeployRule::ComparesInCurrentTypes,
        Canary::MisplaceReads => DeployRule::ReadsKeepTheirPlace,
        _ => return None,
    };
    Some(observer::install(Rc::new(BrokenRule(rule))))
}

pub(crate) struct Deploys<'a> {
    pub(crate) scenario: Scenario,
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
}

impl Deploys<'_> {
    /// Switches builds and sends purchases until `until`. All nodes start on the old build and end on the new one.
    pub(crate) async fn run(&self, until: Instant) {
        if self.scenario.deploy > 0 {
            let tills = TillClients { cluster: self.cluster, monitor: self.monitor };
            let sales = Box::pin(tills.run(self.scenario.seed, until));
            tokio::join!(biased; self.switch_builds(until), self.send_purchases(until), sales);
        }
    }

    async fn switch_builds(&self, until: Instant) {
        let Self { scenario, cluster, monitor } = *self;
        if let Some(plan) = scenario.moves {
            let moves = PlannedMoves { scenario, plan, cluster, monitor };
            return Box::pin(moves.run(until)).await;
        }
        let mut rng = Rng::stream(scenario.seed, "deploys");
        let mut upgraded = BTreeSet::new();
        while Instant::now() < until {
            sleep(rng.millis(300, 1_500)).await;
            if !rng.chance(scenario.deploy) {
                continue;
            }
            let place = rng.index(cluster.len());
            if upgraded.insert(place) {
                self.deploy(place, Build::New);
            } else {
                upgraded.remove(&place);
                self.deploy(place, Build::Old);
            }
            // A restarted node leads nothing, so its code would rarely run.
            sleep(rng.millis(100, 500)).await;
            for other in (0..cluster.len()).filter(|other| *other != place) {
                cluster.hand_over_if(other, place, |_| rng.chance(7_000));
            }
        }
        for place in (0..cluster.len()).filter(|place| !upgraded.contains(place)) {
            self.deploy(place, Build::New);
        }
    }

    fn deploy(&self, place: usize, build: Build) {
        tracing::info!(place, ?build, "deploying");
        self.monitor.count(if build == Build::New { "deploys" } else { "rollbacks" });
        self.cluster.deploy(place, app::registry(build, self.scenario));
    }

    async fn send_purchases(&self, until: Instant) {
        let mut rng = Rng::stream(self.scenario.seed, "purchases");
        while Instant::now() < until {
            sleep(rng.millis(1, THINK_MS_MAX)).await;
            let key = any_key(&mut rng);
            let number = rng.next();
            let purchase = Purchase { request: number, note: None };
            let is_delivery = rng.chance(2_500);
            let invoke = if is_delivery {
                request("Courier", None, rng.pick(&["deliver", "dispatch"]), &purchase)
            } else {
                request("Basket", Some(key.clone()), rng.pick(&["buy", "reserve"]), &purchase)
            };
            let place = rng.index(self.cluster.len());
            let send = self.cluster.with_engine(place, |engine| async move { engine.send(invoke).await });
            let Ok(Ok(Ok(accepted))) = timeout(SEND_TIMEOUT, send).await else { continue };
            let requests = &mut self.monitor.lock().deploy_requests;
            if is_delivery {
                requests.deliveries.push(accepted.invocation);
            } else {
                requests.baskets.entry(key).or_default().insert(accepted.invocation, number);
            }
        }
    }

    /// Checks the results of all acknowledged requests, and compares each basket with them. All work must have ended.
    pub(crate) async fn audit(&self) -> Check {
        let DeployRequests { baskets, deliveries, sales } = std::mem::take(&mut self.monitor.lock().deploy_requests);
        for id in deliveries {
            self.receipt(id)?;
            self.monitor.count("deliveries");
        }
        for (key, purchases) in baskets {
            let contents = self.read(&key).await;
            let describe = |fault: &str| format!("basket {key} {fault}: {contents:?}");
            for (id, number) in purchases {
                let receipt = self.receipt(id)?;
                let is_stamp_kept = !receipt.is_stamped || contents.stamped.contains(&number);
                check(contents.requests.contains(&number) && is_stamp_kept, Invariant::I28Fields, || {
                    describe(&format!("lost the purchase {number} or its stamp"))
                })?;
            }
            let purchases = contents.requests.len() as u64;
            let stamps = contents.stamped.len() as u64;
            check(contents.sum == purchases && contents.visits == purchases, Invariant::I28Fields, || {
                describe("lost a change of a field that both builds write")
            })?;
            check(contents.stamps == stamps && contents.profile_stamps == stamps, Invariant::I28Fields, || {
                describe("lost a value that only the new build knows")
            })?;
            check(contents.points == purchases * POINTS_PER_PURCHASE, Invariant::I30Reads, || {
                describe("has points that follow from an outdated read")
            })?;
        }
        TillClients { cluster: self.cluster, monitor: self.monitor }.audit(sales).await
    }

    /// Returns the committed result of a request, which must be a success.
    fn receipt(&self, id: InvocationId) -> Check<Receipt> {
        let outcome = self.monitor.lock().history.model.last_outcome(id);
        let Some(OutcomeKind::Success(json)) = outcome.clone().and_then(|outcome| outcome.kind) else {
            return Err(Invariant::I29Replays.violation(format!("{id} ended with {outcome:?}")));
        };
        let receipt: Receipt = serde_json::from_slice(&json).expect("the handlers return a receipt");
        if receipt.is_stamped {
            self.monitor.count("stamped purchases");
        }
        if receipt.has_changed_builds() {
            self.monitor.count("flows across builds");
        }
        Ok(receipt)
    }

    async fn read(&self, key: &str) -> BasketContents {
        loop {
            let key = key.to_owned();
            let read = self.cluster.ask(0, |client| async move { client.object::<Basket>(key).contents().await });
            if let Ok(Ok(contents)) = read.await {
                return contents;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}
