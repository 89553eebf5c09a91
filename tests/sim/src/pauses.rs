//! An operator who pauses and resumes handlers during the storm.

pub(crate) mod checks;

use std::future::pending;
use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide::{CallError, Registry};
use abide_model::hold::HoldScope;
use tokio::time::sleep;

use crate::app;
use crate::app::basket::Build;
use crate::app::scripts::{any_key, key_in_quarter};
use crate::app::wallet::WALLETS;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};

/// The reason of every pause. Refusals repeat it.
const REASON: &str = "simulated maintenance";
/// Pauses from which the operator only resumes, so that most work still meets the other faults.
const PAUSES_MAX: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether a pause refused the call. A `CallError` does not carry the code AB0548.
pub(crate) fn is_held<E>(error: &CallError<E>) -> bool {
    match error {
        CallError::Rejected { code: 503, message } | CallError::Overloaded { message, .. } => message.contains(REASON),
        _ => false,
    }
}

pub(crate) struct PausingOperator<'a> {
    pub(crate) scenario: Scenario,
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
}

impl PausingOperator<'_> {
    /// Never returns, because an order with an unknown outcome may take effect late in the calm.
    pub(crate) async fn run(&self) -> Check {
        if !self.scenario.pauses_handlers {
            return pending().await;
        }
        let rng = &mut Rng::stream(self.scenario.seed, "handler pauses");
        let registry = app::registry(Build::Old, self.scenario);
        while !self.monitor.lock().is_calm {
            self.give_order(&registry, rng).await;
            // After a short gap, the next order meets the work that this one is stopping or releasing.
            let longest = rng.pick(&[20, 500, 1_500]);
            sleep(rng.millis(1, longest)).await;
        }
        loop {
            let place = rng.index(self.cluster.len());
            for scope in self.paused_at(place) {
                self.resume(place, scope).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn check_resumed(&self) -> Check {
        let left: Vec<_> = (0..self.cluster.len()).flat_map(|place| self.paused_at(place)).collect();
        check(left.is_empty(), Invariant::L6Progress, || format!("{left:?} are still paused"))
    }

    async fn give_order(&self, registry: &Registry, rng: &mut Rng) {
        let place = rng.index(self.cluster.len());
        let paused = self.paused_at(place);
        if paused.is_empty() || (paused.len() < PAUSES_MAX && rng.chance(4_000)) {
            let scope = self.any_scope(registry, rng);
            return self.pause(place, scope, registry).await;
        }
        let scope = match rng.below(10) {
            0 => HoldScope::default(),
            1 => rng.pick(&paused).for_all_keys(),
            _ => rng.pick(&paused),
        };
        self.resume(place, scope).await;
    }

    async fn pause(&self, place: usize, scope: HoldScope, registry: &Registry) {
        tracing::info!(place, %scope, "pausing handlers");
        checks::note_order(&scope);
        let order =
            self.cluster.with_engine(place, |engine| async move { engine.holds().pause(scope, REASON.into()).await });
        let Ok(Ok(hold)) = order.await else { return };
        tracing::info!(place, scope = %hold.scope, "handlers paused");
        checks::note_confirmation(&hold.scope);
        self.monitor.count(event_of(&hold.scope));
        if registry.get(&hold.scope.service).is_some_and(|code| code.remote().is_some()) {
            self.monitor.count("paused deployments");
        }
    }

    async fn resume(&self, place: usize, scope: HoldScope) {
        tracing::info!(place, %scope, "resuming handlers");
        checks::note_resume(&scope);
        let order = self.cluster.with_engine(place, |engine| async move { engine.holds().resume(scope).await });
        if let Ok(Ok(ended)) = order.await {
            self.monitor.lock().counts.add("resumed holds", ended.len() as u64);
        }
    }

    fn paused_at(&self, place: usize) -> Vec<HoldScope> {
        let Some(view) = self.cluster.known(place) else { return Vec::new() };
        view.wanted().holds.holds.iter().map(|hold| hold.scope.clone()).collect()
    }

    fn any_scope(&self, registry: &Registry, rng: &mut Rng) -> HoldScope {
        if self.scenario.transactions.is_some_and(|load| load.pauses_last_wallet) {
            return HoldScope { service: "Wallet".into(), key: key_in_quarter(WALLETS - 1), ..HoldScope::default() };
        }
        let busy = if rng.chance(4_000) { self.any_busy_handler(rng) } else { None };
        let exact = busy.unwrap_or_else(|| any_handler(registry, rng));
        match rng.below(10) {
            0 => HoldScope::default(),
            1..=3 => HoldScope { service: exact.service, ..HoldScope::default() },
            4 | 5 => exact.for_all_keys(),
            6 | 7 => HoldScope { handler: String::new(), ..exact },
            _ => exact,
        }
    }

    fn any_busy_handler(&self, rng: &mut Rng) -> Option<HoldScope> {
        let seen = self.monitor.lock();
        let unfinished: Vec<_> = seen.history.model.parts.iter().flat_map(|part| part.invocations.values()).collect();
        let target = (!unfinished.is_empty()).then(|| rng.pick(&unfinished).target.clone())?;
        let key = target.key.unwrap_or_default();
        Some(HoldScope { service: target.service, handler: target.handler, key, ..HoldScope::default() })
    }
}

/// Prefers the services whose clients check that a refused call has no effect.
fn any_handler(registry: &Registry, rng: &mut Rng) -> HoldScope {
    let preferred = registry.get(rng.pick(&["Tally", "Tally", "Relay", "Wallet"])).filter(|_| rng.chance(5_000));
    let code = preferred.unwrap_or_else(|| rng.pick(&registry.services().collect::<Vec<_>>()));
    let service = code.descriptor();
    HoldScope {
        service: service.name.clone(),
        handler: service.handlers[rng.index(service.handlers.len())].name.clone(),
        key: if service.kind.is_keyed() { any_key(rng) } else { String::new() },
        ..HoldScope::default()
    }
}

fn event_of(scope: &HoldScope) -> &'static str {
    match (scope.service.as_str(), scope.key.as_str(), scope.handler.as_str()) {
        ("", _, _) => "pauses of everything",
        (_, "", "") => "paused services",
        (_, "", _) => "paused handlers",
        _ => "paused keys",
    }
}
