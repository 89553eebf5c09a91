//! Clients that watch a counter and move between nodes (invariant I25).

use std::cell::RefCell;
use std::future::pending;
use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide_model::command::{Outcome, OutcomeKind};
use futures_util::future::join_all;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{sleep, timeout};

use crate::app::bank::Counter;
use crate::app::scripts::any_key;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};
use crate::workload::request;

const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Watchers<'a> {
    scenario: Scenario,
    cluster: &'a SimulatedCluster,
    monitor: &'a Monitor,
    /// All watchers follow one counter, so those on one node share their evaluations.
    key: String,
    /// The last value of each watcher, from any node.
    latest: RefCell<Vec<Option<i64>>>,
}

impl<'a> Watchers<'a> {
    pub(crate) fn new(scenario: Scenario, cluster: &'a SimulatedCluster, monitor: &'a Monitor) -> Self {
        let key = any_key(&mut Rng::stream(scenario.seed, "watched key"));
        Self { scenario, cluster, monitor, key, latest: RefCell::new(vec![None; scenario.watcher_count]) }
    }

    /// Changes the counter until the calm, and watches it forever.
    pub(crate) async fn run(&self) -> Check {
        let writes = async {
            let mut rng = Rng::stream(self.scenario.seed, "watched writes");
            while !self.monitor.lock().is_calm {
                self.write(rng.index(self.cluster.len())).await;
                sleep(rng.millis(1, 2 * self.scenario.think_ms)).await;
            }
        };
        tokio::join!(biased; writes, join_all((0..self.scenario.watcher_count).map(|watcher| self.watch(watcher))));
        pending().await
    }

    /// Increments the counter through the node at `place`, unless the run has no watchers.
    pub(crate) async fn write(&self, place: usize) {
        if self.scenario.watcher_count > 0 {
            let key = self.key.clone();
            let add = self.cluster.ask(place, |client| async move { client.object::<Counter>(key).add().await });
            let _ = timeout(WRITE_TIMEOUT, add).await;
        }
    }

    pub(crate) fn check_current(&self) -> Check {
        let latest = self.latest.borrow();
        let committed = self.committed();
        check(latest.iter().all(|value| *value == Some(committed)), Invariant::L9Watches, || {
            format!("counter {} is {committed}, but its watchers have {latest:?}", self.key)
        })
    }

    fn committed(&self) -> i64 {
        self.monitor.lock().history.model.counter(&self.key)
    }

    async fn watch(&self, watcher: usize) {
        let mut rng = Rng::stream(self.scenario.seed, &format!("watcher {watcher}"));
        loop {
            let place = rng.index(self.cluster.len());
            let stay = rng.millis(1, self.scenario.watch_ms);
            tokio::select! {
                biased;
                () = self.subscribe(watcher, place) => {
                    self.monitor.count("broken watches");
                    sleep(rng.millis(1, 200)).await;
                }
                () = leave_after(stay, self.monitor) => {}
            }
        }
    }

    /// Checks the values of one subscription. Returns when it fails or its process ends.
    async fn subscribe(&self, watcher: usize, place: usize) {
        // The first value is linearizable, so it is at least as new as all values from earlier nodes.
        let mut least = self.committed();
        let (sender, mut outcomes) = unbounded_channel::<Outcome>();
        let get = request("Counter", Some(self.key.clone()), "get", &());
        let relay = self.cluster.with_engine(place, |engine| async move {
            let mut subscription = engine.watch(get).ok()?;
            loop {
                tokio::select! {
                    biased;
                    () = sender.closed() => return Some(()),
                    outcome = subscription.next() => sender.send(outcome.ok()?).ok()?,
                }
            }
        });
        let receive = async {
            while let Some(outcome) = outcomes.recv().await {
                let value = match &outcome.kind {
                    Some(OutcomeKind::Success(json)) => serde_json::from_slice(json).ok(),
                    _ => None,
                };
                let allowed = least..=self.committed();
                self.monitor.count("watched values");
                self.monitor.check(|_| {
                    check(value.is_some_and(|value| allowed.contains(&value)), Invariant::I25Watches, || {
                        format!("a watch of counter {} at {place} got {outcome:?}, expected {allowed:?}", self.key)
                    })
                });
                self.latest.borrow_mut()[watcher] = value;
                least = value.map_or(least, |value| value + 1);
            }
        };
        let _ = tokio::join!(biased; relay, receive);
    }
}

/// Returns when a subscriber moves to another node. In the calm it stays, because a new subscription would hide that
/// the old one has fallen silent.
pub(crate) async fn leave_after(stay: Duration, monitor: &Monitor) {
    sleep(stay).await;
    if monitor.lock().is_calm {
        pending::<()>().await;
    }
}
