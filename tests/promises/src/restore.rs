//! Rewinds a history to the moment of a restore, so that the checker can judge the restored cluster.

use std::time::Duration;

use crate::history::{BinderAction, ClientOperation, ClientReply, RoundTrip};

/// A restore to a past moment. Times count from the start of the round.
#[derive(Clone, Copy, Debug)]
pub struct RestoredMoment {
    /// The restored cluster has every change that was acknowledged before this time.
    pub complete_until: Duration,
    /// It has no request that began after this time.
    pub empty_after: Duration,
    /// The restore repeats the erasures that were acknowledged before this time, and may repeat later ones. `None`
    /// repeats no erasure.
    pub erasures_until: Option<Duration>,
    /// The start of the restored cluster, which follows all requests of the round.
    pub restored_at: Duration,
}

impl RestoredMoment {
    /// Returns the history as the restored cluster must know it. Operations keep their ids.
    pub(crate) fn rewind(&self, history: &[ClientOperation]) -> Vec<ClientOperation> {
        let begun = history.iter().take_while(|operation| operation.start() <= self.empty_after);
        let repeated = history.iter().filter_map(|operation| self.repeat_erasure(operation));
        begun.map(|operation| self.forget_replies(operation)).chain(repeated).collect()
    }

    /// A request that was open at the moment may have any outcome in the restored cluster.
    fn forget_replies(&self, operation: &ClientOperation) -> ClientOperation {
        let mut operation = operation.clone();
        operation.trips.retain(|trip| trip.start <= self.empty_after);
        for trip in operation.trips.iter_mut().filter(|trip| trip.end >= self.complete_until) {
            trip.reply = ClientReply::Unknown;
        }
        operation
    }

    /// Returns an erasure that ends with the restore, if `operation` is one that the moment may lack.
    fn repeat_erasure(&self, operation: &ClientOperation) -> Option<ClientOperation> {
        let erases = matches!(operation.parts[0].action, BinderAction::EraseKey(_) | BinderAction::ErasePrefix(_));
        if !erases || !operation.may_have_run() || operation.acknowledged_at() < self.complete_until {
            return None;
        }
        let is_certain = operation.acknowledged_at() < self.erasures_until?;
        let reply = if is_certain { ClientReply::Done(Vec::new()) } else { ClientReply::Unknown };
        let trips = vec![RoundTrip { start: operation.start(), end: self.restored_at, reply }];
        Some(ClientOperation { trips, idempotency_key: None, ..operation.clone() })
    }
}
