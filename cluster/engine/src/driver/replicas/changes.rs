//! Reports changed objects to their watchers.

use super::Replicas;
use crate::cluster::Cluster;

/// Ends the node's watches when it is dropped with its driver.
pub(super) struct ChangeReporter {
    cluster: Cluster,
    is_collecting: bool,
}

impl ChangeReporter {
    pub(super) fn new(cluster: &Cluster) -> Self {
        Self { cluster: cluster.clone(), is_collecting: false }
    }
}

impl Drop for ChangeReporter {
    fn drop(&mut self) {
        self.cluster.watched().close();
    }
}

impl Replicas {
    /// Starts or stops collecting changes. Call it before entries are applied, so that none is missed after a watcher's
    /// first read.
    pub(crate) fn follow_watchers(&mut self) {
        let is_active = self.cluster.watched().is_active();
        if std::mem::replace(&mut self.changes.is_collecting, is_active) || is_active {
            self.open.values_mut().for_each(|local| local.partition.collect_changes(is_active));
        }
    }

    /// Call it after the handler threads have received the pass's events, or an evaluation could still see the old
    /// state.
    pub(crate) fn report_changes(&mut self) {
        if !self.changes.is_collecting {
            return;
        }
        for (id, local) in &mut self.open {
            let objects = local.partition.take_changes();
            if !objects.is_empty() {
                self.cluster.watched().report(*id, &objects);
            }
        }
    }

    /// Makes leaders announce their commits at once to followers that have watchers.
    pub(super) fn follow_remote_watchers(&mut self) {
        let watched = self.cluster.watched_by_others();
        self.open.iter_mut().for_each(|(id, local)| local.partition.announce_commits(watched.contains(&id.0)));
    }
}
