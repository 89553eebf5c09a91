//! Finds each handler's oldest invocation that has started, with a bounded amount of work per refresh.
//!
//! The index orders waiting invocations by their last change. A flow that wakes often therefore stays hidden until it
//! is among those that have been unchanged longest. Once found, it is followed until it ends.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_inspect::due_time;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{Counts, Group, Invocations, Listings, StatusKind, Table as _};
use abide_model::view::{RawView, View as _};

use crate::activity::{HandlerName, UnfinishedByHandler};

pub(super) const STARTED: [StatusKind; 4] =
    [StatusKind::Running, StatusKind::Suspended, StatusKind::BackingOff, StatusKind::Paused];
const REFRESHES_PER_SEARCH: u32 = 5;
/// A delayed invocation is listed under its acceptance, so it can appear below a floor.
const REFRESHES_PER_FLOOR: u32 = 60;
/// Groups of each status that one search inspects.
const GROUPS_MAX: usize = 256;
/// Invocations of each group that one search reads.
const CANDIDATES_MAX: usize = 4;

#[derive(Default)]
pub(super) struct OldestStarted {
    refreshes: u32,
    oldest: BTreeMap<HandlerName, (Millis, InvocationId)>,
    /// The time of a group's first entry. The next search starts there, so it skips the deleted rows before it.
    floors: BTreeMap<Group, Millis>,
}

impl OldestStarted {
    pub(super) fn refresh(&mut self, view: &dyn RawView, handlers: &mut UnfinishedByHandler) {
        // A workflow's key can run again under the same id.
        let due_of = |id: &InvocationId| view.get::<Invocations>(id).ok().flatten().as_ref().map(due_time);
        self.oldest.retain(|_, (due, id)| due_of(id) == Some(*due));

        if self.refreshes.is_multiple_of(REFRESHES_PER_FLOOR) {
            self.floors.clear();
        }
        if self.refreshes.is_multiple_of(REFRESHES_PER_SEARCH) {
            for group in STARTED.into_iter().flat_map(|status| groups(view, status)) {
                let candidates = self.candidates(view, &group).into_iter().filter_map(|id| Some((due_of(&id)?, id)));
                let Some(found) = candidates.min() else { continue };
                let known = self.oldest.entry(HandlerName::new(&group.service, &group.handler)).or_insert(found);
                *known = found.min(*known);
            }
        }
        self.refreshes = self.refreshes.wrapping_add(1);

        for (name, (due, _)) in &self.oldest {
            handlers.entry(name.clone()).or_default().note_due(*due);
        }
    }

    fn candidates(&mut self, view: &dyn RawView, group: &Group) -> Vec<InvocationId> {
        let floor = self.floors.get(group).copied().unwrap_or_default();
        let (start, to) = group.bounds();
        let from = [&start[..], &floor.0.to_be_bytes()].concat();
        let mut listings = Vec::new();
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &to, &mut |key, _| {
            listings.extend(Listings::decode_key(key));
            if listings.len() < CANDIDATES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        self.floors.insert(group.clone(), listings.first().map(|first| first.at).unwrap_or_default());
        listings.into_iter().map(|listing| listing.invocation).collect()
    }
}

fn groups(view: &dyn RawView, status: StatusKind) -> Vec<Group> {
    let mut groups = Vec::new();
    let _ = view.scan_raw(&[Counts::TAG, status as u8], &[Counts::TAG, status as u8 + 1], &mut |key, _| {
        groups.extend(Counts::decode_key(key));
        if groups.len() < GROUPS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    groups
}
