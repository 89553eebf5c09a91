//! Checks that paused code does not start, and that only the operator creates holds (invariants I45 and I46).
//!
//! Handlers have no reference to the run, so the state is thread-local. A run stays on one thread.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use abide::testing::cluster::SimulatedCluster;
use abide::testing::cluster::hooks::KnownHolds;
use abide_model::hold::{Hold, HoldCause, HoldScope};
use abide_sdk::service::ServiceDescriptor;

use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::steps;
use crate::violation::{Invariant, check};

thread_local! {
    static TRACKER: RefCell<Option<PauseTracker>> = const { RefCell::new(None) };
}

struct PauseTracker {
    cluster: SimulatedCluster,
    monitor: Arc<Monitor>,
    /// The scopes of all orders to pause, whatever their outcome.
    ordered: BTreeSet<HoldScope>,
    /// The acknowledged pauses that the operator has not tried to resume.
    confirmed: BTreeSet<HoldScope>,
}

/// Keeps the checks active until it is dropped.
pub(crate) struct PauseChecks(());

impl PauseChecks {
    pub(crate) fn start(cluster: &SimulatedCluster, monitor: &Arc<Monitor>) -> Self {
        TRACKER.set(Some(PauseTracker {
            cluster: cluster.clone(),
            monitor: Arc::clone(monitor),
            ordered: BTreeSet::new(),
            confirmed: BTreeSet::new(),
        }));
        Self(())
    }
}

impl Drop for PauseChecks {
    fn drop(&mut self) {
        TRACKER.take();
    }
}

fn with_tracker<T>(action: impl FnOnce(&mut PauseTracker) -> T) {
    TRACKER.with_borrow_mut(|tracker| tracker.as_mut().map(action));
}

pub(super) fn note_order(scope: &HoldScope) {
    with_tracker(|tracker| tracker.ordered.insert(scope.clone()));
}

pub(super) fn note_confirmation(scope: &HoldScope) {
    with_tracker(|tracker| tracker.confirmed.insert(scope.clone()));
}

pub(super) fn note_resume(scope: &HoldScope) {
    with_tracker(|tracker| tracker.confirmed.retain(|paused| !scope.includes(paused)));
}

/// Checks a turn, a read or an attempt that begins now. It uses the node's meta tables and its own matching, because
/// the host's copy and `HoldScope::covers` are under test.
pub(crate) fn check_start(service: &ServiceDescriptor, handler: usize, key: &str) {
    let handler = service.handlers[handler].name.as_str();
    let service = service.name.as_str();
    let fits = |part: &str, value: &str| part.is_empty() || part == value;
    let covers =
        |scope: &&HoldScope| fits(&scope.service, service) && fits(&scope.handler, handler) && fits(&scope.key, key);
    with_tracker(|PauseTracker { cluster, monitor, confirmed, .. }| {
        let place = steps::place();
        let Some(wanted) = cluster.known(place).map(|view| view.wanted()) else { return };
        let known = &wanted.holds.holds;
        // A single node cannot miss an order, so it must also obey right after a restart.
        let binding = confirmed.iter().filter(|_| cluster.len() == 1);
        if let Some(scope) = known.iter().map(|hold| &hold.scope).chain(binding).find(covers) {
            let text = format!("machine {place} began {service}/{key}/{handler} under `{scope}`; it knows {known:?}");
            monitor.check(|_| Err(Invariant::I45Paused.violation(text)));
        } else if !known.is_empty() {
            monitor.count("starts beside pauses");
        }
    });
}

/// Checks the stored and the local holds of a node, including the suspects that operators do not see.
pub(crate) fn check_holds(place: usize, holds: &KnownHolds) {
    with_tracker(|PauseTracker { cluster, monitor, ordered, .. }| {
        let Some(wanted) = cluster.known(place).map(|view| view.wanted()) else { return };
        let own = holds.own();
        let is_ordered = |hold: &Hold| hold.cause() == HoldCause::Paused && ordered.contains(&hold.scope);
        let unordered = wanted.holds.holds.iter().filter(|hold| !is_ordered(hold));
        let foreign: Vec<_> = unordered.chain(&wanted.holds.suspects).chain(&own).collect();
        monitor.check(|_| {
            check(foreign.is_empty(), Invariant::I46NoFalseHolds, || format!("machine {place} has {foreign:?}"))
        });
    });
}

pub(crate) fn apply_canary(monitor: &Monitor, holds: &KnownHolds) {
    if steps::has(Canary::IgnorePause) {
        holds.set_stored(&[]);
    }
    if steps::has(Canary::BlameKills) && monitor.lock().counts.get("crashes") > 0 {
        let scope = HoldScope { service: "Tally".into(), ..HoldScope::default() };
        holds.add_local(Hold { scope, cause: HoldCause::Suspected.into(), ..Hold::default() });
    }
}
