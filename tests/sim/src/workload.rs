//! Payments, counters, reads and random flows. Each answer is checked against the model when it arrives.

use std::time::Duration;

use abide::testing::cluster::{SimulatedCluster, now};
use abide_engine::request::InvokeRequest;
use abide_model::command::OutcomeKind;
use abide_model::limits::LETTERS_MAX;
use abide_model::protocol::Header;
use futures_util::future::join_all;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use crate::app::scripts::{SCRIPTED, Script, any_key};
use crate::books;
use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::operator::SimulatedOperator;
use crate::rng::Rng;
use crate::scenario::{Activity, Scenario};
use crate::transactions::WalletClients;
use crate::violation::{Invariant, check};

/// A paused flow blocks its key until the calm, so a worker abandons a request after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const VISITS: usize = 3;
/// The longest pause between two requests for sluices, in ms. It keeps the waiters of a key below their limit.
const SLUICE_GAP_MS_MAX: u64 = 300;

pub(crate) struct Workload<'a> {
    pub(crate) scenario: Scenario,
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
}

impl Workload<'_> {
    /// Sends requests until the storm is over.
    pub(crate) async fn run(&self) {
        let workers = join_all((0..self.scenario.worker_count).map(|worker| self.work(worker)));
        let wallets = WalletClients { scenario: self.scenario, cluster: self.cluster, monitor: self.monitor };
        tokio::join!(biased; workers, self.flood(), Box::pin(wallets.run()), Box::pin(self.use_sluices()));
    }

    async fn work(&self, worker: u64) {
        let mut rng = Rng::stream(self.scenario.seed, &format!("worker {worker}"));
        while !self.monitor.lock().is_calm {
            sleep(rng.millis(1, self.scenario.think_ms)).await;
            let _ = timeout(REQUEST_TIMEOUT, self.act(&mut rng)).await;
        }
    }

    async fn flood(&self) {
        let batches = if self.scenario.floods { LETTERS_MAX / 100 + 2 } else { 0 };
        for _ in 0..batches {
            sleep(Duration::from_millis(100)).await;
            join_all((0..100).map(|_| self.send(0, request("Cart", Some("flooded".into()), "poke", &0)))).await;
        }
    }

    async fn use_sluices(&self) {
        let mut rng = Rng::stream(self.scenario.seed, "sluices");
        while self.scenario.has_key_waits && !self.monitor.lock().is_calm {
            sleep(rng.millis(1, SLUICE_GAP_MS_MAX)).await;
            let _ = timeout(REQUEST_TIMEOUT, self.use_sluice(&mut rng)).await;
        }
    }

    async fn use_sluice(&self, rng: &mut Rng) {
        let place = rng.index(self.cluster.len());
        let key = Some(rng.pick(&["east", "west"]).to_owned());
        match rng.below(10) {
            0 => SimulatedOperator { cluster: self.cluster, monitor: self.monitor, place }.disturb_sluice(rng).await,
            1..=3 => self.call(place, request("Sluice", key, "raise", &())).await,
            4 => self.send(place, request("Sluice", key, "raise", &())).await,
            _ => {
                let rises: Vec<_> = (0..rng.range(1, 2)).map(|_| rng.range(0, 3)).collect();
                self.send(place, request("Sluice", key, "pass", &(rises, rng.range(1, 3_000)))).await;
            }
        }
    }

    async fn act(&self, rng: &mut Rng) {
        let place = rng.index(self.cluster.len());
        let key = any_key(rng);
        let operator = SimulatedOperator { cluster: self.cluster, monitor: self.monitor, place };
        let script = Script { seed: rng.next(), levels: 2 };
        let mut request = match rng.pick(self.scenario.activities) {
            Activity::Count => request("Counter", Some(key), "add", &()),
            Activity::Pay => request("Account", Some(key), "pay", &(any_key(rng), rng.range(1, 80))),
            Activity::Poke => request("Cart", Some(key), "poke", &rng.next()),
            Activity::Flow if rng.chance(5_000) => request("Cart", Some(key), "run", &script),
            Activity::Flow if self.scenario.has_eager_steps => request("Errand", None, "hurry", &script),
            Activity::Flow => request("Errand", None, "run", &script),
            Activity::Workflow => request("Deal", Some(key), rng.pick(&["run", "watch"]), &script),
            Activity::Visit => return self.send_visits(rng).await,
            Activity::Feed if rng.chance(3_000) => return operator.restart(rng).await,
            Activity::Feed => return self.use_feed(place, key, rng).await,
            Activity::Record => return books::write(self.cluster, self.monitor, rng).await,
            Activity::Read => return self.read(place, key, rng).await,
            Activity::Order => return operator.order(rng).await,
            Activity::Edit => return operator.edit(rng).await,
            Activity::Letter => return operator.handle_letter(&SCRIPTED, rng).await,
            Activity::Schedule => return operator.change_schedule(rng).await,
        };
        if request.service != "Deal" && rng.chance(2_000) {
            request.idempotency_key = Some(any_key(rng));
        }
        match rng.below(5) {
            0 | 1 => self.call(place, request).await,
            2 => self.send(place, InvokeRequest { execute_at: Some(now().plus(rng.range(1, 1_500))), ..request }).await,
            _ => self.send(place, request).await,
        }
    }

    async fn use_feed(&self, place: usize, key: String, rng: &mut Rng) {
        let handler = rng.pick(&["run", "tidy"]);
        self.send(place, request("Feed", Some(key), handler, &rng.next())).await;
    }

    /// Starts several flows at once, so that they wait for each other's permits.
    async fn send_visits(&self, rng: &mut Rng) {
        let visit = |_| self.send(rng.index(self.cluster.len()), request("Visit", None, "run", &rng.next()));
        join_all((0..VISITS).map(visit)).await;
    }

    pub(crate) async fn send(&self, place: usize, request: InvokeRequest) {
        if let Ok(Ok(accepted)) =
            self.cluster.with_engine(place, |engine| async move { engine.send(request).await }).await
        {
            self.monitor.check(|seen| seen.history.model.check_accepted(accepted.invocation));
        }
    }

    async fn call(&self, place: usize, request: InvokeRequest) {
        // A turn without changes may leave no entry, and so may a refused request.
        let success_is_logged = request.handler != "poke";
        let call = self.cluster.with_engine(place, |engine| async move {
            let (id, pending) = engine.call(request).ok()?;
            Some((id, pending.await.ok()?.ok()?.outcome))
        });
        if let Ok(Some((id, outcome))) = call.await
            && success_is_logged
            && !outcome.is_failure()
        {
            self.monitor.check(|seen| seen.history.model.check_outcome(id, &outcome));
        }
    }

    /// Checks that a read sees every earlier commit and no uncommitted turn.
    async fn read(&self, place: usize, key: String, rng: &mut Rng) {
        let mut request = request("Counter", Some(key.clone()), "get", &());
        if rng.chance(5_000) {
            let mode = if self.scenario.has(Canary::StaleRead) { "stale" } else { "linear" };
            request.headers.push(Header { key: "x-abide-read".into(), value: mode.into() });
        }
        let before = self.monitor.lock().history.model.counter(&key);
        let read = self
            .cluster
            .with_engine(place, |engine| async move { engine.call(request).ok()?.1.await.ok()?.ok()?.outcome.kind });
        let Ok(Some(OutcomeKind::Success(json))) = read.await else { return };
        let value: i64 = serde_json::from_slice(&json).expect("the handler returns a number");
        self.monitor.count("reads");
        self.monitor.check(|seen| {
            let committed = before..=seen.history.model.counter(&key);
            check(committed.contains(&value), Invariant::I2Linearizable, || {
                format!("a read of counter {key} returned {value}, expected {committed:?}")
            })
        });
    }
}

pub(crate) fn request(service: &str, key: Option<String>, handler: &str, input: &impl Serialize) -> InvokeRequest {
    let input = serde_json::to_vec(input).expect("inputs are plain data").into();
    InvokeRequest { service: service.into(), handler: handler.into(), key, input, ..InvokeRequest::default() }
}
