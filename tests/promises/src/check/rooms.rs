//! The promises of presence.

use super::{Breach, ClientPromise};
use crate::history::RoomSnapshot;

/// Returns the breaches of all `rooms`, once the faults have ended and departed members have had their grace.
#[must_use]
pub fn check_rooms(rooms: &[RoomSnapshot]) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for (number, room) in rooms.iter().enumerate() {
        let mut add = |promise, summary| {
            breaches.push(Breach { promise, summary, operations: format!("\n  room {number}: {room:?}") });
        };
        let Some(reports) = &room.reports else {
            add(ClientPromise::Present, "a room does not answer");
            continue;
        };

        let alternates = reports.iter().enumerate().all(|(place, report)| *report == place.is_multiple_of(2));
        if !alternates {
            add(ClientPromise::Alternates, "an `occupied` turn is lost or repeated");
        }
        let is_reported_empty = reports.last() != Some(&true);
        if is_reported_empty != room.remaining.is_empty() {
            add(ClientPromise::Present, "the last `occupied` turn contradicts the members");
        }

        let mut expected: Vec<_> = room.remaining.iter().map(|visitor| visitor.own).collect();
        expected.sort_unstable();
        let are_lists_right = room.remaining.iter().all(|visitor| {
            let mut list = visitor.list.clone();
            list.sort_unstable();
            list == expected
        });
        if !are_lists_right {
            add(ClientPromise::Present, "a member does not list the remaining members with their newest values");
        }
    }
    breaches
}
