//! Flows that continue for their other operations while failed steps wait.

use abide_model::id::InvocationId;
use abide_model::protocol::Notification;

use super::restart::decoded;
use super::timer::Timer;
use super::{ModelStatus, PartitionModel};

impl PartitionModel {
    /// Starts a flow that has just failed, if a result or a permit has overtaken its failure.
    pub(super) fn wake_if_overtaken(&mut self, id: InvocationId) {
        let Some(inv) = self.invocations.get(&id) else { return };
        let Some(wake) = &inv.retries.wake else { return };
        let unseen = inv.journal.iter().skip(wake.seen as usize).filter(|(code, _)| code.is_notification());
        let mut arrived = unseen.filter_map(|(_, payload)| decoded::<Notification>(payload).id);
        let is_permitted = |step: &u32| {
            let claims: Vec<_> = inv.claims.iter().filter(|it| it.for_step && it.request.completion == *step).collect();
            !claims.is_empty() && claims.iter().all(|claim| claim.granted)
        };
        if arrived.any(|on| wake.awaiting.includes(&on)) || wake.awaiting.completions.iter().any(is_permitted) {
            self.wake_before_retry(id);
        }
    }

    pub(super) fn wake_before_retry(&mut self, id: InvocationId) {
        if let Some(ModelStatus::BackingOff(due)) = self.invocations.get(&id).map(|inv| &inv.status) {
            self.timers.remove(&Timer::retry(*due, id));
        }
        self.start(id);
    }

    pub(super) fn forget_retry(&mut self, id: InvocationId, completion: u32) {
        if let Some(inv) = self.invocations.get_mut(&id) {
            inv.retries.steps.retain(|step| step.completion != completion || step.is_shared());
        }
    }

    /// Ends the wait of the steps whose retry timer fires.
    pub(super) fn mark_steps_due(&mut self, id: InvocationId) {
        let Some(retries) = self.invocations.get_mut(&id).map(|inv| &mut inv.retries) else { return };
        let Some(wake) = &retries.wake else { return };
        for step in retries.steps.iter_mut().filter(|step| step.due <= wake.due) {
            step.due = 0;
        }
    }
}
