//! Uploads the states that the real drivers captured to a faulty object store, then restores a cluster from it.
//!
//! This phase calls `abide_snapshot` and `abide_restore` directly. The engine's archive uses parts of megabytes and a
//! grace period of a day, so a short run would never share or collect a part.

mod bucket;
mod restore;
mod resume;
mod split;
mod store;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use abide_model::id::Millis;
use abide_snapshot::{
    PartSizes, PointerMove, REUSE_AGE, Repository, RetryingStore, SnapshotError, SnapshotMeta, StoreRetryPolicy,
};
use abide_storage::ExportedRows;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until, timeout};

use crate::canary::Canary;
use crate::counts::EventCounts;
use crate::history::CommitHistory;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant};
pub(crate) use bucket::at_once;
use bucket::{CLUSTER, CheckedBucket};
pub(crate) use restore::fill_options;
use store::{DELAY_MS_MAX, FaultyStore, TIME_SCALE};

pub(crate) const RETRY: StoreRetryPolicy = StoreRetryPolicy {
    attempts: 3,
    attempt_timeout: Duration::from_hours(1),
    pause: Duration::ZERO,
    pause_max: Duration::ZERO,
};
/// An upload is abandoned after this time, because the parts that it relies on may be collected.
const UPLOAD_MS_MAX: u64 = 2_500;
/// The shortest safe age for collecting unreferenced parts, by the store's clock.
const GRACE: Duration =
    REUSE_AGE.saturating_add(Duration::from_millis((UPLOAD_MS_MAX + 2 * DELAY_MS_MAX) * TIME_SCALE));

/// A partition's state at the start of a cut.
pub(crate) struct Capture {
    pub(crate) meta: SnapshotMeta,
    pub(crate) rows: ExportedRows,
}

struct Uploader {
    scenario: Scenario,
    store: FaultyStore,
    sizes: PartSizes,
    keep: usize,
}

pub(crate) fn run(
    scenario: Scenario,
    captures: &[Capture],
    history: &mut CommitHistory,
    counts: &mut EventCounts,
) -> Check {
    if captures.is_empty() {
        return Ok(());
    }
    restore::check_cuts(captures, scenario.partition_count)?;
    resume::run_busiest_cut(scenario, captures, counts)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O always starts").block_on(async {
        split::check_cuts(scenario, captures, history, counts).await?;
        let mut rng = Rng::stream(scenario.seed, "backup");
        let store = FaultyStore::new(scenario, CheckedBucket::new(captures)?);
        // The largest state has 4 to 16 parts, so that its upload finishes in time.
        let bytes = captures.iter().map(|it| it.rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>());
        let min = bytes.max().unwrap_or(0) as u64 / rng.range(8, 32) + 1;
        let sizes = PartSizes { min, spread: min, max: 4 * min };
        let uploader = Uploader { scenario, store: store.clone(), sizes, keep: rng.pick(&[1, 2, 3]) };

        uploader.upload_with_faults(captures, &mut rng).await;
        let mut bucket = store.stop_faults().await?;
        restore::rehearse(&mut bucket, history, &mut rng).await?;
        bucket.remove_damaged_parts()?;
        store.resume(bucket);

        for partition in 0..scenario.partition_count {
            let states = captures.iter().filter(|capture| capture.meta.partition.0 == partition);
            if let Some(newest) = states.max_by_key(|capture| capture.meta.index) {
                uploader.upload(newest).await.map_err(|error| Invariant::L7Saved.violation(error))?;
            }
        }
        let mut bucket = store.stop_faults().await?;
        let mut restored = restore::rehearse(&mut bucket, history, &mut rng).await?;
        counts.merge(&bucket.counts);
        restore::save_again(&bucket, &mut restored, &captures[0].meta).await
    })
}

impl Uploader {
    /// Uploads all states concurrently. Some start late, like those of a deposed leader, and some stop halfway, as in a
    /// crash.
    async fn upload_with_faults(&self, captures: &[Capture], rng: &mut Rng) {
        let mut starts = vec![Instant::now()];
        let uploads = captures.iter().map(|capture| {
            let cut = capture.meta.cut as usize;
            while starts.len() <= cut {
                starts.push(starts[starts.len() - 1] + Duration::from_millis(rng.pick(self.scenario.upload_gaps_ms)));
            }
            let start = starts[cut] + if rng.chance(2_000) { rng.millis(0, 3_000) } else { Duration::ZERO };
            let lifetime = if rng.chance(1_500) { rng.millis(1, 500) } else { Duration::from_millis(UPLOAD_MS_MAX) };
            async move {
                sleep_until(start).await;
                if !matches!(timeout(lifetime, self.upload(capture)).await, Ok(Ok(()))) {
                    self.store.count("failed uploads", 1);
                }
            }
        });
        join_all(uploads).await;
    }

    async fn upload(&self, capture: &Capture) -> Result<(), SnapshotError> {
        let store = Arc::new(RetryingStore::new(Arc::new(self.store.clone()), RETRY));
        let repository =
            Repository::open_or_create(store, CLUSTER, self.scenario.partition_count).await?.on_calling_thread();
        let mut rows = capture.rows.clone();
        if self.scenario.has(Canary::PartialSave) {
            rows.pop();
        }
        let meta = SnapshotMeta { created_at: Millis(self.store.now_ms()), ..capture.meta.clone() };
        let created = repository.create_with_sizes(meta, rows.into_iter().map(Ok::<_, Infallible>), self.sizes).await?;
        self.store.count("uploads", 1);
        self.store.count("reused parts", created.reused_parts);
        if created.pointer == PointerMove::Moved {
            let collected = repository.collect(capture.meta.partition, self.keep, GRACE, self.store.now_ms()).await?;
            self.store.count("collected snapshots", collected.removed.len() as u64);
            self.store.count("collected parts", collected.removed_parts);
        }
        Ok(())
    }
}
