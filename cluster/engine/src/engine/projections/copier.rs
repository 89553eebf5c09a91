//! Copies one partition of a feed into a sink, for the length of a leadership.
//!
//! Each batch is read after its previous position, and commits only if the sink still has that position. A deposed
//! leader or a late write therefore cannot replace a row with an older state.

use std::sync::Arc;
use std::time::Duration;

use abide_api::ProjectionStatus;
use abide_host::Refusal;
use abide_model::backoff::Backoff;
use abide_model::feed::{FeedItem, FeedScan, FeedScanEnd, FeedSlice};
use abide_model::hold::CodeSite;
use abide_model::id::{ObjectId, PartitionId};
use abide_model::limits::FEED_PAGE_CHANGES_MAX;
use tokio::time::{Instant, sleep, timeout};

use super::batch::{self, PassPosition};
use super::board::LocalProjection;
use super::{Projections, retry, within};
use crate::engine::feeds::BacklogSnapshot;
use crate::request::EngineError;
use crate::sink::{BatchOutcome, ProjectedObject, SinkBatch, SinkError};

/// Time for which changes collect once the copier has caught up. It is also the first pause after an error.
pub(super) const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The longest pause after an error.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(5);
/// Time after which a waiting copier reads the position again, because the sink may have been reset or lost commits.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The longest pause between two retries of refused rows.
const ROW_RETRY_MAX: Duration = Duration::from_secs(30);
/// Time that a call of the sink may take. One batch can remove millions of rows.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Sink(#[from] SinkError),
    #[error("the position in the destination is malformed, or ahead of this cluster's data")]
    UnknownPosition,
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<Refusal> for CopyError {
    fn from(refusal: Refusal) -> Self {
        Self::Engine(refusal.into())
    }
}

enum NextBatch {
    AtOnce,
    AfterInterval,
    AfterChange,
}

/// The sink's position, as of the last call.
struct KnownPosition {
    text: Option<String>,
    confirmed_at: Instant,
    /// The snapshot that yielded the position, if it has more changes.
    snapshot: Option<BacklogSnapshot>,
}

impl KnownPosition {
    fn confirmed(text: Option<String>) -> Self {
        Self { text, confirmed_at: Instant::now(), snapshot: None }
    }

    /// An idle projection makes no calls, so a serverless database can sleep. Each write still checks the position.
    fn needs_check(&self, projection: &LocalProjection) -> bool {
        self.confirmed_at.elapsed() >= RECHECK_INTERVAL && !projection.is_idle()
    }
}

pub(super) struct PartitionCopier<'a> {
    node: &'a Projections,
    projection: &'a LocalProjection,
    partition: PartitionId,
    /// `None` after an error or a conflict.
    known: Option<KnownPosition>,
    /// A position that was ahead of the feed. It stays invalid when later changes overtake it.
    refused: Option<String>,
    /// `None` if the sink has set no rows aside.
    retry_at: Option<Instant>,
    row_retries: Backoff,
}

impl<'a> PartitionCopier<'a> {
    pub(super) fn new(node: &'a Projections, projection: &'a LocalProjection, partition: PartitionId) -> Self {
        let row_retries = Backoff::new(2 * BATCH_INTERVAL, ROW_RETRY_MAX);
        Self { node, projection, partition, known: None, refused: None, retry_at: None, row_retries }
    }

    pub(super) async fn run(mut self) {
        let projection = self.projection;
        projection.set_status(self.partition, ProjectionStatus::Copying);
        let mut backoff = Backoff::new(BATCH_INTERVAL, RETRY_MAX);
        loop {
            let reset = projection.resets.notified();
            let applied = self.applied();
            match self.copy_batch().await {
                Ok(NextBatch::AtOnce) => {}
                Ok(NextBatch::AfterInterval) => sleep(BATCH_INTERVAL).await,
                Ok(NextBatch::AfterChange) => tokio::select! {
                    biased;
                    () = reset => self.known = None,
                    () = self.await_change(applied) => {}
                },
                Err(error) => {
                    let pause = backoff.next_pause();
                    self.report(&error, pause);
                    let _ = timeout(pause, reset).await;
                    continue;
                }
            }
            backoff.reset();
        }
    }

    fn applied(&self) -> u64 {
        self.node.router.cluster().applied(self.partition)
    }

    /// Waits for an entry after `applied`, or until the position needs a check. It sends no request meanwhile.
    async fn await_change(&self, applied: u64) {
        loop {
            sleep(BATCH_INTERVAL).await;
            let needs_check = self.known.as_ref().is_none_or(|known| known.needs_check(self.projection));
            if self.applied() != applied || needs_check || self.is_retry_due() {
                return;
            }
            self.projection.note_caught_up(self.partition, Instant::now());
        }
    }

    fn report(&self, error: &CopyError, pause: Duration) {
        match error {
            // The first tries often precede the founding of the cluster or the end of an election.
            CopyError::Engine(_) if pause < RETRY_MAX => {}
            CopyError::Engine(_) | CopyError::Sink(SinkError::Failed(_)) => {
                self.projection.note_error(self.partition, ProjectionStatus::Failing, error.to_string());
            }
            CopyError::UnknownPosition | CopyError::Sink(SinkError::Foreign { .. } | SinkError::Copied) => {
                let text = format!("{error}: run `abide projections reset` to overwrite it");
                self.projection.note_error(self.partition, ProjectionStatus::Stopped, text);
            }
        }
    }

    async fn copy_batch(&mut self) -> Result<NextBatch, CopyError> {
        let Self { node, projection, partition, .. } = *self;
        let _slot = projection.slots.acquire().await;
        let origin = node.feeds.origin()?;
        let mut known = match self.known.take() {
            Some(known) if !known.needs_check(projection) => known,
            Some(_) => {
                // A restored database may list other rows.
                self.retry_at.get_or_insert_with(Instant::now);
                self.fetch_position(&origin).await?
            }
            None => {
                projection.note_activity();
                // Reading a position can create tables, which a copy must not do.
                projection.admit().await?;
                let known = self.fetch_position(&origin).await?;
                projection.contacts.notify_one();
                self.retry_at = Some(Instant::now());
                known
            }
        };
        let read_at = Instant::now();
        let (mut position, slice) = self.read(&mut known).await?;
        let end = slice.end();
        let has_swept = position.has_swept || end == FeedScanEnd::CaughtUp;
        let sweeps = has_swept && !position.has_swept;
        if sweeps || slice.next != position.in_feed() {
            let walk_key = slice.next.walk_key.to_vec();
            position = PassPosition { number: slice.next.number, walk_key, has_swept, ..position };
            let batch = SinkBatch {
                is_new_to_pass: slice.next.is_walking(),
                sweep: sweeps.then(|| batch::hash_range(partition, node.router.partitions())),
                ..self.empty_batch(&origin, &position)
            };
            let changes = slice.items.len();
            if self.write(&mut known, batch, slice.items).await? == BatchOutcome::Conflict {
                return Ok(NextBatch::AfterInterval);
            }
            projection.note_copied(partition, changes as u64);
        }
        // The snapshot of a backlog would be older than the retried rows.
        if end == FeedScanEnd::CaughtUp && self.is_retry_due() {
            position.retries += 1;
            if self.retry_rows(&mut known, self.empty_batch(&origin, &position)).await? == BatchOutcome::Conflict {
                return Ok(NextBatch::AfterInterval);
            }
        }
        self.known = Some(known);
        projection.set_status(partition, if has_swept { ProjectionStatus::Current } else { ProjectionStatus::Copying });
        if end == FeedScanEnd::Full {
            return Ok(NextBatch::AtOnce);
        }
        projection.note_caught_up(partition, read_at);
        Ok(NextBatch::AfterChange)
    }

    fn empty_batch(&self, origin: &str, next: &PassPosition) -> SinkBatch {
        SinkBatch {
            origin: origin.to_owned(),
            partition: self.partition.0,
            next: serde_json::to_string(next).expect("numbers and booleans are JSON"),
            pass: next.pass,
            ..SinkBatch::default()
        }
    }

    /// Writes `items` after `known`, and advances it. It is invalid after a conflict.
    async fn write(
        &mut self,
        known: &mut KnownPosition,
        mut batch: SinkBatch,
        items: Vec<FeedItem>,
    ) -> Result<BatchOutcome, CopyError> {
        batch.previous = known.text.take();
        batch::fill(&mut batch, items)?;
        self.convert(&mut batch).await;
        let outcome = within(CALL_TIMEOUT, self.projection.sink.write(&batch)).await?;
        self.projection.note_activity();
        // The report must not keep an erased key.
        let is_report_outdated = match self.retry_at {
            Some(_) => !batch.erased.is_empty(),
            None => outcome == BatchOutcome::Partial,
        };
        if is_report_outdated {
            self.retry_at = Some(Instant::now());
        }
        known.text = Some(batch.next);
        known.confirmed_at = Instant::now();
        Ok(outcome)
    }

    async fn convert(&self, batch: &mut SinkBatch) {
        let Some(conversion) = self.projection.sink.conversion() else { return };
        for ProjectedObject { key, fields } in std::mem::take(&mut batch.objects) {
            let object = ObjectId { service: self.projection.service.clone(), key };
            let conversion = Arc::clone(&conversion);
            match self.node.validator.run_user_code(CodeSite::of_object(&object), move || conversion(&fields)).await {
                Ok(Some(Some(fields))) => batch.objects.push(ProjectedObject { key: object.key, fields }),
                _ => batch.unconverted.push(object.key),
            }
        }
    }

    fn is_retry_due(&self) -> bool {
        self.retry_at.is_some_and(|due| due <= Instant::now())
    }

    /// Reports the rows that the sink has set aside, and writes their latest state.
    async fn retry_rows(&mut self, known: &mut KnownPosition, mut batch: SinkBatch) -> Result<BatchOutcome, CopyError> {
        let Self { node, projection, partition, .. } = *self;
        let rows = within(CALL_TIMEOUT, projection.sink.refused(partition)).await?;
        projection.note_refusal(partition, rows.first().map(retry::describe));
        if rows.is_empty() {
            self.retry_at = None;
            return Ok(BatchOutcome::Committed);
        }
        let service = projection.service.clone();
        let items = node.reader.read_local(partition, move |view| retry::look_up(view, &service, rows)).await?;
        batch.retried = items.iter().map(retry::address).collect();
        let outcome = self.write(known, batch, items).await?;
        let pause = if outcome == BatchOutcome::Partial {
            self.row_retries.next_pause()
        } else {
            self.row_retries.reset();
            BATCH_INTERVAL
        };
        self.retry_at = Some(Instant::now() + pause);
        Ok(outcome)
    }

    async fn fetch_position(&self, origin: &str) -> Result<KnownPosition, SinkError> {
        let text = within(CALL_TIMEOUT, self.projection.sink.position(origin, self.partition)).await?;
        // A copy of the folder may have taken the sink over, and then the position is not part of this history.
        self.projection.admit().await?;
        Ok(KnownPosition::confirmed(text))
    }

    /// Returns the next changes, and the position that they follow. Creates the feed or starts a pass if necessary.
    async fn read(&mut self, known: &mut KnownPosition) -> Result<(PassPosition, FeedSlice), CopyError> {
        let stored = known.text.as_deref();
        let converter = self.projection.sink.conversion().map(|_| self.node.holds.fingerprint().unwrap_or_default());
        let mut position = match stored {
            None => PassPosition::new_pass(converter),
            Some(_) if stored == self.refused.as_deref() => return Err(CopyError::UnknownPosition),
            Some(text) => serde_json::from_str(text).map_err(|_| CopyError::UnknownPosition)?,
        };
        let service = &self.projection.service;
        loop {
            let limit = FEED_PAGE_CHANGES_MAX as u64;
            let scan =
                FeedScan { partition: self.partition.0, service: service.clone(), after: position.in_feed(), limit };
            let slice = self.node.feeds.continue_scan(scan, &mut known.snapshot).await?;
            match slice.end() {
                FeedScanEnd::Missing => {
                    self.node.feeds.create_in(service, self.projection.sink.location(), self.partition).await?;
                }
                FeedScanEnd::Expired => position = PassPosition::new_pass(converter),
                FeedScanEnd::Ahead => {
                    self.refused = stored.map(str::to_owned);
                    return Err(CopyError::UnknownPosition);
                }
                _ if position.converter != converter => {
                    known.snapshot = None;
                    position = PassPosition::new_pass(converter);
                }
                FeedScanEnd::Full | FeedScanEnd::CaughtUp => return Ok((position, slice)),
            }
        }
    }
}
