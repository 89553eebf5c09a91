//! Paces the loads of objects that have stored turns. Services take turns, so a flood of messages to new keys neither
//! fills the driver's queue nor delays the messages of other services.

use std::collections::BTreeSet;
use std::rc::Rc;

use abide_model::id::ObjectId;

use crate::containment::KnownHolds;
use crate::rotation::{GroupId, Rotation};
use crate::settings::HostSettings;

/// Loads in flight. Each one follows the earlier turns through the driver's queue, so this bounds those too.
const LOADS_MAX: usize = 512;
/// Waiting objects of one service. A scan of its mailboxes finds the further ones.
const WAITING_MAX: usize = 65_536;

/// Counts one load until it is dropped.
pub(super) type LoadPermit = Rc<()>;

pub(super) struct StoredLoads {
    loads_max: usize,
    waiting: Rotation<ObjectId>,
    permits: LoadPermit,
    /// The services whose objects did not all fit.
    overflowed: BTreeSet<String>,
}

impl StoredLoads {
    pub(super) fn new(settings: &HostSettings) -> Self {
        // Loads use the clients' room in a driver's queue, which has the size of a mailbox.
        let threads_per_driver = settings.threads.div_ceil(settings.locality.drivers());
        let loads_max = (settings.mailbox / (4 * threads_per_driver)).clamp(1, LOADS_MAX);
        Self { loads_max, waiting: Rotation::default(), permits: LoadPermit::default(), overflowed: BTreeSet::new() }
    }

    pub(super) fn push(&mut self, object: ObjectId) {
        let group = GroupId::of(&object.service);
        // After an overflow the queue must run empty, or the scan would never be due.
        if self.waiting.len_of(group) < WAITING_MAX && !self.overflowed.contains(&object.service) {
            self.waiting.push(group, object);
        } else {
            self.overflowed.insert(object.service);
        }
    }

    pub(super) fn pop(&mut self, holds: &KnownHolds) -> Option<(ObjectId, LoadPermit)> {
        if !self.overflowed.is_empty() {
            let drained = self.overflowed.extract_if(.., |service| self.waiting.len_of(GroupId::of(service)) == 0);
            drained.for_each(|service| holds.request_scan(&service));
        }
        if self.waiting.is_empty() || Rc::strong_count(&self.permits) > self.loads_max {
            return None;
        }
        Some((self.waiting.pop()?, Rc::clone(&self.permits)))
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&ObjectId) -> bool) {
        self.waiting.retain(keeps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_paced_and_its_overflow_requests_a_scan() {
        let holds = KnownHolds::default();
        let mut loads = StoredLoads::new(&HostSettings::default());
        for key in 0..=WAITING_MAX {
            loads.push(ObjectId { service: "Flood".into(), key: key.to_string() });
        }
        loads.push(ObjectId { service: "Other".into(), key: "a".into() });
        let in_flight: Vec<_> = std::iter::from_fn(|| loads.pop(&holds)).collect();
        assert_eq!(in_flight.len(), LOADS_MAX);
        assert_eq!(in_flight[1].0.service, "Other");
        assert!(holds.scans_after(0).is_empty());
        drop(in_flight);
        assert_eq!(std::iter::from_fn(|| loads.pop(&holds)).count(), WAITING_MAX + 1 - LOADS_MAX);
        assert_eq!(holds.scans_after(0), ["Flood"]);
    }
}
