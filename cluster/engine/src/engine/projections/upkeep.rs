//! The tasks that a projection runs once per node.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::backoff::Backoff;
use abide_model::id::Millis;
use tokio::time::{sleep, timeout};

use super::board::LocalProjection;
use super::copier::{BATCH_INTERVAL, CALL_TIMEOUT, RECHECK_INTERVAL};
use super::{Projections, within};
use crate::clock;
use crate::sink::SinkError;

/// Time between two checks of an idle sink. It follows the wall clock, so all projections wake a database together.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(3_600);

impl Projections {
    /// Runs beside the copiers, because a long query can hold a view.
    pub(super) async fn update_views(&self, projection: &LocalProjection) {
        projection.contacts.notified().await;
        // The first failure starts a backoff, which grows until it reaches the usual interval.
        let mut retries = None;
        loop {
            if let Some(origin) = self.feeds.origin().ok().filter(|_| projection.needs_view_check()) {
                let error = match within(CALL_TIMEOUT, projection.sink.update_views(&origin, &projection.lineage)).await
                {
                    Err(SinkError::Failed(text)) => Some(text),
                    // The copiers report a sink of another owner.
                    _ => None,
                };
                if error.is_some() && projection.view_failure().is_none() {
                    retries = Some(Backoff::new(2 * BATCH_INTERVAL, RECHECK_INTERVAL));
                }
                projection.note_views(error);
            }
            let pause = retries.as_mut().map_or(RECHECK_INTERVAL, Backoff::next_pause);
            let _ = timeout(pause, projection.contacts.notified()).await;
        }
    }

    /// Stores the sink's location in the feed, so that the status reports a later move or removal.
    pub(super) async fn mark_feed(&self, projection: &LocalProjection) {
        let mut backoff = Backoff::new(BATCH_INTERVAL, RECHECK_INTERVAL);
        while self.feeds.mark_projected(&projection.service, projection.sink.location()).await != Ok(true) {
            sleep(backoff.next_pause()).await;
        }
    }

    /// Ends an idle period when another node has used the sink, because that node may have reset it or met a loss.
    pub(super) async fn watch_activity(&self, projection: &LocalProjection) {
        let period = || clock::now().0 / Millis::of(IDLE_CHECK_INTERVAL);
        let mut checked_period = period();
        let mut seen = BTreeMap::new();
        loop {
            sleep(RECHECK_INTERVAL).await;
            if !projection.is_idle() {
                continue;
            }
            let activity = self.board.activity_of_others(&projection.service).await;
            if activity == seen && period() == checked_period {
                projection.sink.disconnect();
            } else {
                seen = activity;
                checked_period = period();
                projection.wake();
            }
        }
    }
}
