//! Finds each handler's oldest pending invocation in a partition, with a fixed amount of work per refresh.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_model::id::Millis;
use abide_model::table::key::KeyWriter;
use abide_model::table::{Counts, Group, Listing, Listings, StatusKind, Table as _};
use abide_model::view::{RawView, View as _};

use crate::activity::HandlerName;

/// Queues that one refresh inspects, besides one or two of each handler. The next refresh continues after them.
const QUEUES_PER_REFRESH_MAX: usize = 64;
/// Queues whose oldest entry is remembered.
const FLOORS_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct OldestPending {
    /// The key at which the scan continues.
    next: Option<Vec<u8>>,
    /// The oldest queue of each handler so far. Each refresh reads it again, so the result never overstates the age.
    oldest: BTreeMap<HandlerName, Group>,
    /// The time of a queue's oldest entry. The next search starts there, so it skips the deleted rows of a draining
    /// queue.
    floors: BTreeMap<Group, Millis>,
}

impl OldestPending {
    /// Returns the time since which the oldest known invocation of each handler has waited. `handlers` have some.
    pub(super) fn refresh<'a>(
        &mut self,
        view: &dyn RawView,
        handlers: impl Iterator<Item = &'a HandlerName>,
    ) -> BTreeMap<HandlerName, Millis> {
        let mut groups = self.next_groups(view);
        // The scan takes long to reach a handler if an earlier one has many queues.
        for name in handlers.filter(|name| !self.oldest.contains_key(name)) {
            groups.extend(first_group(view, name));
        }
        groups.extend(std::mem::take(&mut self.oldest).into_values());

        let mut ages = BTreeMap::new();
        for group in groups {
            let Some(since) = self.since(view, &group) else { continue };
            let name = HandlerName::new(&group.service, &group.handler);
            if ages.get(&name).is_none_or(|known| since < *known) {
                ages.insert(name.clone(), since);
                self.oldest.insert(name, group);
            }
        }
        ages
    }

    fn next_groups(&mut self, view: &dyn RawView) -> Vec<Group> {
        let status = StatusKind::Queued as u8;
        let from = self.next.take().unwrap_or_else(|| vec![Counts::TAG, status]);
        let mut groups = Vec::new();
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &[Counts::TAG, status + 1], &mut |key, _| {
            groups.extend(Counts::decode_key(key));
            if groups.len() < QUEUES_PER_REFRESH_MAX {
                return ControlFlow::Continue(());
            }
            self.next = Some([key, &[0]].concat());
            ControlFlow::Break(())
        });
        groups
    }

    fn since(&mut self, view: &dyn RawView, group: &Group) -> Option<Millis> {
        let floor = self.floors.get(group).copied().unwrap_or_default();
        view.get::<Counts>(group).ok()??;
        let (start, to) = group.bounds();
        let from = [&start[..], &floor.0.to_be_bytes()].concat();
        let first = |from: &[u8]| view.first::<Listings>(from, &to).ok().flatten();
        let (Listing { at, .. }, _) = first(&from).or_else(|| first(&start))?;
        if self.floors.len() >= FLOORS_MAX && !self.floors.contains_key(group) {
            self.floors.pop_first();
        }
        self.floors.insert(group.clone(), at);
        Some(at)
    }
}

fn first_group(view: &dyn RawView, name: &HandlerName) -> Option<Group> {
    let mut prefix = KeyWriter::new(Counts::TAG);
    prefix.u8(StatusKind::Queued as u8);
    prefix.text(&name.service);
    prefix.text(&name.handler);
    let (from, to) = prefix.prefix_bounds();
    view.first::<Counts>(&from, &to).ok()?.map(|(group, _)| group)
}

#[cfg(test)]
mod tests {
    use abide_model::id::{InvocationId, PartitionKey};
    use abide_model::table::{CountRow, Empty};
    use abide_model::testing::MemoryView;

    use super::*;

    fn enqueue(view: &mut MemoryView, handler: &str, key: u64, at: u64) {
        let detail = format!("{key:04}");
        let group = Group { status: StatusKind::Queued, service: "S".into(), handler: handler.into(), code: 0, detail };
        let invocation = InvocationId { partition_key: PartitionKey(key), unique: at.into() };
        view.put::<Counts>(&group, &CountRow { count: 1 });
        view.put::<Listings>(&Listing { group, at: Millis(at), invocation }, &Empty {});
    }

    #[test]
    fn handler_after_many_queues_has_its_own_age_at_once() {
        let mut view = MemoryView::default();
        (0..200).for_each(|key| enqueue(&mut view, "a", key, 1_000 - key));
        enqueue(&mut view, "b", 0, 5_000);
        let names = [HandlerName::new("S", "a"), HandlerName::new("S", "b")];
        let mut pending = OldestPending::default();
        let mut refresh =
            |view: &MemoryView| pending.refresh(view, names.iter()).into_values().map(|at| at.0).collect::<Vec<_>>();
        assert_eq!(refresh(&view), [937, 5_000]);
        assert_eq!((0..5).map(|_| refresh(&view)).last().unwrap(), [801, 5_000]);
        view.0.clear();
        assert!(refresh(&view).is_empty());
    }
}
