//! Paces the loads of objects that have stored turns. Handlers take turns, so a flood of messages to new keys neither
//! fills the driver's queue nor delays the messages of other handlers.

use std::collections::BTreeMap;
use std::rc::Rc;

use abide_model::id::ObjectId;

use crate::containment::{Containment, LaneKey};
use crate::rotation::{GroupId, Rotation};
use crate::settings::HostSettings;

/// Loads in flight. Each one follows the earlier turns through the driver's queue, so this bounds those too.
const LOADS_MAX: usize = 512;
/// Waiting objects of one handler. A scan of its service's mailboxes finds the further ones.
const WAITING_MAX: usize = 65_536;
/// Loaded objects that wait for a handler's side threads from which its further objects stay on disk.
const LANE_BACKLOG_MAX: usize = 256;

/// Counts one load until it is dropped.
pub(super) type LoadPermit = Rc<()>;

pub(super) struct StoredLoads {
    loads_max: usize,
    waiting: Rotation<ObjectId>,
    permits: LoadPermit,
    /// The handlers whose objects did not all fit, with their services.
    overflowed: BTreeMap<GroupId, String>,
}

impl StoredLoads {
    pub(super) fn new(settings: &HostSettings) -> Self {
        // Loads use the clients' room in a driver's queue, which has the size of a mailbox.
        let threads_per_driver = settings.threads.div_ceil(settings.locality.drivers());
        let loads_max = (settings.mailbox / (4 * threads_per_driver)).clamp(1, LOADS_MAX);
        Self { loads_max, waiting: Rotation::default(), permits: LoadPermit::default(), overflowed: BTreeMap::new() }
    }

    pub(super) fn push(&mut self, group: GroupId, object: ObjectId) {
        // After an overflow the queue must run empty, or the scan would never be due.
        if self.waiting.len_of(group) < WAITING_MAX && !self.overflowed.contains_key(&group) {
            self.waiting.push(group, object);
        } else {
            self.overflowed.insert(group, object.service);
        }
    }

    pub(super) fn pop(&mut self, containment: &Containment) -> Option<(ObjectId, LoadPermit)> {
        if !self.overflowed.is_empty() {
            let drained = self.overflowed.extract_if(.., |group, _| self.waiting.len_of(*group) == 0);
            drained.for_each(|(_, service)| containment.holds().request_scan(&service));
        }
        if self.waiting.is_empty() || Rc::strong_count(&self.permits) > self.loads_max {
            return None;
        }
        let has_room = |group| containment.lane_loads(LaneKey::for_turns_of(group)) < LANE_BACKLOG_MAX;
        Some((self.waiting.pop_where(has_room)?, Rc::clone(&self.permits)))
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
    use std::sync::Arc;

    use parking_lot::RwLock;

    use super::*;
    use crate::containment::JobSource;

    #[test]
    fn full_lane_delays_loads_unless_callers_fill_it() {
        for (source, may_load) in [(JobSource::Load, false), (JobSource::Other, true)] {
            let containment = Containment::default();
            let group = GroupId::of("Slow");
            let gate = Arc::new(RwLock::new(()));
            let _closed = gate.write();
            for _ in 0..2 * LANE_BACKLOG_MAX {
                let gate = Arc::clone(&gate);
                containment.run_aside(LaneKey::for_turns_of(group), source, move |_| drop(gate.read()));
            }
            let mut loads = StoredLoads::new(&HostSettings::default());
            loads.push(group, ObjectId { service: "Slow".into(), key: "a".into() });
            assert_eq!(loads.pop(&containment).is_some(), may_load);
        }
    }

    #[test]
    fn flood_is_paced_and_its_overflow_requests_a_scan() {
        let containment = Containment::default();
        let holds = containment.holds();
        let mut loads = StoredLoads::new(&HostSettings::default());
        for key in 0..=WAITING_MAX {
            loads.push(GroupId::of("Flood"), ObjectId { service: "Flood".into(), key: key.to_string() });
        }
        loads.push(GroupId::of("Other"), ObjectId { service: "Other".into(), key: "a".into() });
        let in_flight: Vec<_> = std::iter::from_fn(|| loads.pop(&containment)).collect();
        assert_eq!(in_flight.len(), LOADS_MAX);
        assert_eq!(in_flight[1].0.service, "Other");
        assert!(holds.scans_after(0).is_empty());
        drop(in_flight);
        assert_eq!(std::iter::from_fn(|| loads.pop(&containment)).count(), WAITING_MAX + 1 - LOADS_MAX);
        assert_eq!(holds.scans_after(0), ["Flood"]);
    }
}
