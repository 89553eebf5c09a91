//! A queue in which groups take turns, so that the backlog of one does not delay the others.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use abide_model::hold::CodeSite;

/// Identifies a group by the hash of its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId(u64);

impl GroupId {
    pub(crate) fn of_handler(site: CodeSite<'_>) -> Self {
        Self::of([site.service, site.handler])
    }

    pub(crate) fn of(name: impl Hash) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(name))
    }
}

/// Groups are handlers, so there are few. Each keeps the order of its items.
pub(crate) struct Rotation<T>(VecDeque<RotationGroup<T>>);

struct RotationGroup<T> {
    id: GroupId,
    /// Never empty.
    items: VecDeque<T>,
}

impl<T> Default for Rotation<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Rotation<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|group| group.items.len()).sum()
    }

    pub(crate) fn len_of(&self, id: GroupId) -> usize {
        self.0.iter().find(|group| group.id == id).map_or(0, |group| group.items.len())
    }

    pub(crate) fn push(&mut self, id: GroupId, item: T) {
        match self.0.iter_mut().find(|group| group.id == id) {
            Some(group) => group.items.push_back(item),
            None => self.0.push_back(RotationGroup { id, items: VecDeque::from([item]) }),
        }
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        self.pop_where(|_| true)
    }

    pub(crate) fn pop_where(&mut self, is_open: impl Fn(GroupId) -> bool) -> Option<T> {
        let mut group = self.0.remove(self.0.iter().position(|group| is_open(group.id))?)?;
        let item = group.items.pop_front();
        if !group.items.is_empty() {
            self.0.push_back(group);
        }
        item
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        self.0.retain_mut(|group| {
            group.items.retain(&keeps);
            !group.items.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_group_passes_the_backlog_of_another() {
        let mut rotation = Rotation::default();
        for item in ["a1", "a2", "a3", "b1"] {
            rotation.push(GroupId::of(&item[..1]), item);
        }
        assert_eq!(std::iter::from_fn(|| rotation.pop()).collect::<Vec<_>>(), ["a1", "b1", "a2", "a3"]);
    }
}
