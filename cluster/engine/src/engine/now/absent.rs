//! Keeps the habits of the nodes that are away. A failover would otherwise solve the problems that only they have seen.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use abide_model::id::NodeId;
use abide_model::table::NodeState;
use abide_placement::Wanted;

use crate::activity::HabitsReport;
use crate::cluster::wire::Activities;

/// The latest habits of each member. Clones share them.
#[derive(Clone, Default)]
pub(super) struct KnownHabits(Arc<Mutex<BTreeMap<NodeId, Vec<HabitsReport>>>>);

impl KnownHabits {
    /// Takes the current `reports`, and returns the habits of all members.
    pub(super) fn update(&self, reports: &[(NodeId, Activities)], wanted: &Wanted) -> Vec<HabitsReport> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|node, _| wanted.nodes.get(node).is_some_and(|row| row.state() != NodeState::Removed));
        known.extend(reports.iter().map(|(node, report)| (*node, report.habits.clone())));
        known.values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use abide_model::table::NodeRow;

    use super::*;

    #[test]
    fn habits_of_a_silent_node_count_until_it_is_removed() {
        let mut wanted = Wanted::default();
        wanted.nodes.insert(NodeId(2), NodeRow::default());
        let known = KnownHabits::default();
        let report = Activities { habits: vec![HabitsReport::default()], ..Activities::default() };
        known.update(&[(NodeId(2), report)], &wanted);
        assert_eq!(known.update(&[], &wanted).len(), 1);

        wanted.nodes.insert(NodeId(2), NodeRow { state: NodeState::Removed.into(), ..NodeRow::default() });
        assert!(known.update(&[], &wanted).is_empty());
    }
}
