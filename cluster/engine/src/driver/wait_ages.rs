//! A set of invocations that knows the size and the oldest member of each handler.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use abide_model::id::{InvocationId, Millis};

use crate::activity::HandlerName;

#[derive(Default)]
pub(super) struct WaitAges {
    members: HashMap<InvocationId, Member>,
    handlers: BTreeMap<Arc<HandlerName>, HandlerAges>,
}

struct Member {
    handler: Arc<HandlerName>,
    since: Millis,
}

#[derive(Default)]
struct HandlerAges {
    count: u64,
    by_start: BTreeMap<Millis, u64>,
}

pub(super) struct HandlerWait<'a> {
    pub(super) name: &'a HandlerName,
    pub(super) count: u64,
    pub(super) since: Millis,
    by_start: &'a BTreeMap<Millis, u64>,
}

impl HandlerWait<'_> {
    pub(super) fn count_before(&self, time: Millis) -> u64 {
        self.by_start.range(..time).map(|(_, count)| count).sum()
    }
}

impl WaitAges {
    /// Adds an invocation, or replaces its time.
    pub(super) fn insert(&mut self, id: InvocationId, name: HandlerName, since: Millis) {
        self.remove(id);
        let entry = self.handlers.entry(Arc::new(name));
        self.members.insert(id, Member { handler: Arc::clone(entry.key()), since });
        let ages = entry.or_default();
        ages.count += 1;
        *ages.by_start.entry(since).or_default() += 1;
    }

    #[inline]
    pub(super) fn contains(&self, id: InvocationId) -> bool {
        !self.members.is_empty() && self.members.contains_key(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn since(&self, id: InvocationId) -> Option<Millis> {
        self.members.get(&id).map(|member| member.since)
    }

    #[inline]
    pub(super) fn remove(&mut self, id: InvocationId) {
        if !self.members.is_empty()
            && let Some(member) = self.members.remove(&id)
        {
            uncount(&mut self.handlers, &member);
        }
    }

    pub(super) fn remove_all(&mut self, is_removed: impl Fn(InvocationId) -> bool) {
        for (_, member) in self.members.extract_if(|id, _| is_removed(*id)) {
            uncount(&mut self.handlers, &member);
        }
    }

    pub(super) fn handlers(&self) -> impl Iterator<Item = HandlerWait<'_>> {
        self.handlers.iter().filter_map(|(name, ages)| {
            Some(HandlerWait {
                name,
                count: ages.count,
                since: *ages.by_start.first_key_value()?.0,
                by_start: &ages.by_start,
            })
        })
    }
}

fn uncount(handlers: &mut BTreeMap<Arc<HandlerName>, HandlerAges>, member: &Member) {
    let Some(ages) = handlers.get_mut(&member.handler) else { return };
    ages.count -= 1;
    if ages.count == 0 {
        handlers.remove(&member.handler);
    } else if let Entry::Occupied(mut same) = ages.by_start.entry(member.since) {
        *same.get_mut() -= 1;
        if *same.get() == 0 {
            same.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::PartitionKey;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_changes_keep_the_size_and_age_of_each_handler(
            changes in proptest::collection::vec((0..12_u64, 0..5_u8, 0..4_u64), 0..80)
        ) {
            let mut ages = WaitAges::default();
            let mut model = BTreeMap::new();
            for (number, action, since) in changes {
                let id = InvocationId { partition_key: PartitionKey(number), unique: 0 };
                match action {
                    0 => {
                        ages.remove(id);
                        model.remove(&id);
                    }
                    1 => {
                        ages.remove_all(|other| other > id);
                        model.retain(|other, _| *other <= id);
                    }
                    _ => {
                        ages.insert(id, HandlerName::new("S", &action.to_string()), Millis(since));
                        model.insert(id, (action.to_string(), Millis(since)));
                    }
                }
                let mut expected = BTreeMap::new();
                for (handler, since) in model.values() {
                    let (count, oldest) = expected.entry(handler.clone()).or_insert((0, *since));
                    *count += 1;
                    *oldest = (*oldest).min(*since);
                }
                let found = ages.handlers().map(|wait| (wait.name.handler.clone(), (wait.count, wait.since)));
                prop_assert_eq!(found.collect::<BTreeMap<_, _>>(), expected);
            }
        }
    }
}
