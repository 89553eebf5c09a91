//! The turn that a replaced thread still runs. It commits from that thread, so a slow turn runs once.
//!
//! Its object counts as away meanwhile, so its inputs wait. A side thread loads the object after the turn has ended.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use abide_model::hold::{CodePhase, HoldScope};
use abide_model::id::{InvocationId, ObjectId};
use abide_sdk::service::Registry;

use crate::activation::{AwayObjects, SideVisit};
use crate::containment::marker::{Marker, MarkerSample};
use crate::containment::{KnownHolds, LaneKey};
use crate::env::Env;
use crate::port::{DirectCall, Port, Refusal};

pub(super) struct LateTurn {
    pub(super) id: InvocationId,
    pub(super) site: HoldScope,
    thread: Arc<Marker>,
    sample: MarkerSample,
    has_activation: bool,
    visit: Option<SideVisit>,
}

impl LateTurn {
    /// Returns `None` unless the call of `sample` belongs to a native turn or read.
    pub(super) fn of(thread: &Arc<Marker>, sample: MarkerSample, registry: &Registry) -> Option<Self> {
        let has_activation = thread.has_activation.load(Ordering::Relaxed);
        let site = thread.describe(sample).filter(|call| call.phase() != CodePhase::Flow)?.site;
        let id = site.as_site().invocation?;
        let is_native =
            registry.services().any(|code| code.descriptor().name == site.service && code.remote().is_none());
        is_native.then(|| Self { id, site, thread: Arc::clone(thread), sample, has_activation, visit: None })
    }

    /// Keeps the successor from activating the turn's object.
    pub(super) fn reserve_object<P>(&mut self, env: &Env<P>, all: &AwayObjects, leadership: u64) {
        if self.has_activation && self.visit.is_none() {
            let object = ObjectId { service: self.site.service.clone(), key: self.site.key.clone() };
            let lane = LaneKey::for_turns(self.site.as_site());
            self.visit = Some(SideVisit::new(env, all, object, lane, leadership).after_late_turn(self.id));
        }
    }

    /// Returns whether the turn can no longer submit a result.
    pub(super) fn is_over(&self) -> bool {
        !self.thread.is_finishing()
    }

    /// Abandons a stuck call whose hold covers only its handler, such as a read, so that the key's other handlers
    /// run. Returns the calls that must be routed again.
    pub(super) fn yield_object(&self, holds: &KnownHolds) -> Vec<DirectCall> {
        let Some(visit) = &self.visit else { return Vec::new() };
        let hold = holds.find(|| self.site.as_site()).filter(|hold| hold.culprit == self.site.invocation);
        if hold.is_none_or(|hold| hold.scope.handler.is_empty()) || !self.thread.abandon(self.sample) {
            return Vec::new();
        }
        [&self.thread.calls, visit.waiting_calls()].into_iter().flat_map(|calls| calls.evacuate(None)).collect()
    }

    /// Discards the turn's result unless it is submitted, and refuses the calls that wait for it.
    pub(super) fn abandon(&self, refusal: &Refusal) {
        if self.thread.abandon(self.sample) {
            self.thread.calls.refuse_all(refusal);
        }
        if let Some(visit) = &self.visit {
            visit.waiting_calls().refuse_all(refusal);
        }
    }

    /// Continues the work that has waited for the turn.
    pub(super) fn release<P: Port>(self, env: &Env<P>) {
        if let Some(visit) = self.visit {
            if self.thread.sample() == self.sample {
                visit.waiting_calls().refuse_stuck();
            }
            visit.queue(env);
        }
        // The old thread does not retry a result that a full queue has refused.
        env.settings.containment.count_abandoned();
    }
}
