//! Keeps a copy for tests away from the sinks, because its settings may still name the database of the original.

use abide_api::ProjectionStatus;
use tokio::time::timeout;

use super::board::LocalProjection;
use super::{Projections, REFRESH_INTERVAL};

impl Projections {
    /// Waits until an operator has reset the projection, if this cluster is a copy.
    pub(super) async fn await_release(&self, projection: &LocalProjection) {
        let is_off = || self.holds.copy_mark().is_some_and(|copy| !copy.projected.contains(&projection.service));
        if !is_off() {
            return;
        }
        let partitions = self.feeds.partitions();
        for partition in &partitions {
            let text = "this cluster is a copy for tests; give it its own database before a reset";
            projection.note_error(*partition, ProjectionStatus::Stopped, text.to_owned());
        }
        while is_off() {
            // A reset on another node sends no notice.
            let _ = timeout(REFRESH_INTERVAL, projection.resets.notified()).await;
        }
        partitions.into_iter().for_each(|partition| projection.leave(partition));
    }
}
