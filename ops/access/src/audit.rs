//! Queues audit entries and stores them in meta in batches.

mod key_path;
mod page;

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_api::Identity;
use abide_engine::clock;
use abide_engine::request::EngineError;
use abide_model::access::{AUDIT_BATCH_MAX, AccessAction, AuditBatch, AuditClass, AuditRow};
use tokio::time::{Instant, sleep};

pub use self::key_path::KeyPath;
use crate::authenticator::{QUORUM_TIMEOUT, QUORUM_WAIT_MIN};
use crate::{Authenticator, secret};

/// Time between two tries to store the entries that a request waits for.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Time for which the repeats of anonymous refusals collect, so that a flood cannot force a commit per request.
const FLOOD_PAUSE: Duration = Duration::from_millis(10);
/// Maximum number of entries of one class that wait for a quorum.
const QUEUED_MAX: usize = 4_096;
/// Time within which equal reads and refusals share an entry, in ms.
const WINDOW_MS: u64 = 60_000;
/// Number of distinct reads or refusals per window and class that keep their path and address.
const DISTINCT_MAX: usize = 500;
/// Maximum size of each text in an entry.
const TEXT_BYTES_MAX: usize = 256;
/// Replaces the method and the path of requests that are only counted.
const ANY: &str = "*";

/// A request to record.
pub struct AuditEvent<'a> {
    pub class: AuditClass,
    pub identity: Option<&'a Identity>,
    pub address: Option<IpAddr>,
    pub method: &'a str,
    pub path: &'a str,
    pub detail: Option<&'a str>,
    pub status: u16,
}

impl AuditEvent<'_> {
    /// The status of a request that still runs, or lost its client or its node. The request may have taken effect.
    pub const NO_RESPONSE: u16 = 499;
}

#[derive(Default)]
pub(crate) struct AuditQueue {
    classes: Mutex<[ClassQueue; AuditClass::ALL.len()]>,
    /// The batch in flight. It stays here after a failure or a cancellation, and is repeated under its id.
    unsent: tokio::sync::Mutex<Option<AuditBatch>>,
    /// The number of events so far.
    recorded: AtomicU64,
    /// The number of events before the first one that may not be stored.
    stored: AtomicU64,
    /// The first try to store `unsent`.
    unsent_since: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct ClassQueue {
    rows: VecDeque<AuditRow>,
    /// The recent entries, without their times.
    windows: HashMap<AuditRow, RepeatWindow>,
}

struct RepeatWindow {
    since: u64,
    /// The repeats that are not queued yet.
    repeats: u32,
    /// See [`AuditRow::request`].
    request: u64,
}

impl RepeatWindow {
    fn take_repeats(&mut self, first: &AuditRow) -> Option<AuditRow> {
        let count = std::mem::take(&mut self.repeats);
        (count > 0).then(|| {
            // The first entry names the key. This one may be stored after an erasure has redacted that entry.
            let route = first.path.split_once('?').map_or(first.path.as_str(), |(route, _)| route);
            let path = KeyPath::parse(route).map_or_else(|| route.to_owned(), |path| path.with_key(KeyPath::REPEATED));
            AuditRow { time: clock::wall().0, count, path, request: Some(self.request), ..first.clone() }
        })
    }
}

impl ClassQueue {
    fn add(&mut self, mut row: AuditRow, now: u64) {
        if row.class() >= AuditClass::Access {
            if self.windows.len() >= DISTINCT_MAX && !self.windows.contains_key(&row) {
                row = AuditRow { method: ANY.into(), path: ANY.into(), address: None, detail: None, ..row };
            }
            if self.windows.len() >= 2 * DISTINCT_MAX && !self.windows.contains_key(&row) {
                row = AuditRow { name: None, issuer: None, ..row };
            }
            if let Some(RepeatWindow { repeats, .. }) = self.windows.get_mut(&row) {
                *repeats = repeats.saturating_add(1);
                return;
            }
            let request = u64::from_le_bytes(secret::random());
            self.windows.insert(row.clone(), RepeatWindow { since: now, repeats: 0, request });
        }
        self.push(AuditRow { time: now, count: 1, ..row });
    }

    fn push(&mut self, mut row: AuditRow) {
        if self.rows.len() >= QUEUED_MAX
            && let Some(last) = self.rows.pop_back()
        {
            row = AuditRow {
                class: row.class,
                time: row.time,
                node: row.node,
                method: ANY.into(),
                path: ANY.into(),
                detail: Some("not recorded, because the queue of the audit log was full".into()),
                count: last.count.saturating_add(row.count),
                ..AuditRow::default()
            };
        }
        self.rows.push_back(row);
    }

    fn close_windows(&mut self, now: u64) {
        let is_over = |window: &RepeatWindow| now.abs_diff(window.since) >= WINDOW_MS;
        self.queue_repeats(is_over);
        self.windows.retain(|_, window| !is_over(window));
    }

    fn queue_repeats(&mut self, is_due: impl Fn(&RepeatWindow) -> bool) {
        let due = self.windows.iter_mut().filter(|(_, window)| is_due(window));
        let rows: Vec<_> = due.filter_map(|(first, window)| window.take_repeats(first)).collect();
        for row in rows {
            self.push(row);
        }
    }
}

impl AuditQueue {
    /// Queues one entry for the repeats of each window that has ended at `now`.
    pub(crate) fn close_windows(&self, now: u64) {
        self.classes().iter_mut().for_each(|queue| queue.close_windows(now));
    }

    /// Removes the entries of one batch, with changes before reads and refusals.
    fn take(&self) -> Vec<AuditRow> {
        let mut classes = self.classes();
        classes
            .iter_mut()
            .flat_map(|queue| std::iter::from_fn(|| queue.rows.pop_front()))
            .take(AUDIT_BATCH_MAX)
            .collect()
    }

    fn unsent_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.unsent_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn classes(&self) -> MutexGuard<'_, [ClassQueue; AuditClass::ALL.len()]> {
        self.classes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Authenticator {
    /// Queues an entry for the audit log.
    pub fn record(&self, event: &AuditEvent<'_>) {
        self.record_part(event, None);
    }

    /// Queues the entry of a change that is about to begin, and returns its number for [`Self::record_part`].
    #[must_use]
    pub fn record_early(&self, event: &AuditEvent<'_>) -> u64 {
        let request = u64::from_le_bytes(secret::random());
        self.record_part(event, Some(request));
        request
    }

    /// Applies an order of the node itself. Its entry is stored first, so that a crash cannot lose it.
    pub(crate) async fn propose_audited(
        &self,
        action: AccessAction,
        method: &str,
        path: &str,
        detail: &str,
    ) -> Result<(), EngineError> {
        let class = AuditClass::Administration;
        let event =
            |status| AuditEvent { class, identity: None, address: None, method, path, detail: Some(detail), status };
        let request = self.record_early(&event(AuditEvent::NO_RESPONSE));
        self.store_audit().await?;
        self.0.engine.access().order(action).await?;
        self.record_part(&event(200), Some(request));
        Ok(())
    }

    /// Like [`Self::record`], but the second event of a `request` only sets the status of the first.
    pub fn record_part(&self, event: &AuditEvent<'_>, request: Option<u64>) {
        let row = AuditRow {
            class: event.class.into(),
            name: event.identity.map(|identity| shorten(&identity.name)),
            issuer: event.identity.and_then(|identity| identity.issuer.as_deref()).map(shorten),
            role: event.identity.map(|identity| identity.role.to_string()),
            address: event.address.map(|address| address.to_canonical().to_string()),
            node: self.0.engine.cluster().node().0,
            method: shorten(event.method),
            path: shorten(event.path),
            detail: event.detail.map(shorten),
            status: event.status.into(),
            request,
            ..AuditRow::default()
        };
        self.0.audit.classes()[event.class as usize].add(row, clock::wall().0);
        self.0.audit.recorded.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits until the queued entries are stored, or until the node assumes an outage. They then stay queued.
    pub async fn flush_audit(&self) {
        self.try_flush_audit().await;
    }

    /// Like [`Authenticator::flush_audit`], and returns whether the entries are stored.
    pub async fn try_flush_audit(&self) -> bool {
        if !self.0.engine.cluster().has_meta_tables() {
            return false;
        }
        let events = self.0.audit.recorded.load(Ordering::SeqCst);
        let has_repeats = |queue: &ClassQueue| queue.windows.values().any(|window| window.repeats > 0);
        if has_repeats(&self.0.audit.classes()[AuditClass::Anonymous as usize]) {
            sleep(FLOOD_PAUSE).await;
        }
        let store = async {
            while self.store_events(events).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = store => true,
            () = self.await_outage() => false,
        }
    }

    /// Returns once a write of the audit log or a renewal of the lease has waited too long for a quorum. The time counts
    /// from the start of the outage, so later requests are barely delayed.
    async fn await_outage(&self) {
        let mut patience = QUORUM_WAIT_MIN;
        while !patience.is_zero() {
            sleep(patience).await;
            let overdue = self.0.audit.unsent_since().map_or(Duration::ZERO, |since| since.elapsed());
            patience = QUORUM_TIMEOUT.saturating_sub(overdue.max(self.0.lease.overdue()));
        }
    }

    /// Stores the queued entries. Cancelling the future loses none.
    pub(crate) async fn store_audit(&self) -> Result<(), EngineError> {
        self.store_events(u64::MAX).await
    }

    /// Like [`Self::store_audit`], unless the first `events` are stored. Concurrent requests thus share a commit.
    async fn store_events(&self, events: u64) -> Result<(), EngineError> {
        let mut unsent = self.0.audit.unsent.lock().await;
        if self.0.audit.stored.load(Ordering::SeqCst) >= events {
            return Ok(());
        }
        self.send_batch(&mut unsent).await?;
        let recorded = self.0.audit.recorded.load(Ordering::SeqCst);
        self.0.audit.classes().iter_mut().for_each(|queue| queue.queue_repeats(|_| true));
        let mut has_more = true;
        while has_more {
            let entries = self.0.audit.take();
            has_more = entries.len() == AUDIT_BATCH_MAX;
            if !entries.is_empty() {
                *unsent = Some(self.batch(entries));
                self.send_batch(&mut unsent).await?;
            }
        }
        self.0.audit.stored.store(recorded, Ordering::SeqCst);
        Ok(())
    }

    async fn send_batch(&self, unsent: &mut Option<AuditBatch>) -> Result<(), EngineError> {
        let Some(batch) = unsent.clone() else { return Ok(()) };
        self.0.audit.unsent_since().get_or_insert_with(Instant::now);
        self.0.engine.access().order(AccessAction::Audit(batch)).await?;
        *self.0.audit.unsent_since() = None;
        *unsent = None;
        Ok(())
    }

    pub(crate) async fn expire_audit(&self) -> Result<(), EngineError> {
        self.0.engine.access().order(AccessAction::Audit(self.batch(Vec::new()))).await
    }

    fn batch(&self, entries: Vec<AuditRow>) -> AuditBatch {
        let id = u64::from_le_bytes(secret::random());
        AuditBatch { node: self.0.engine.cluster().node().0, id, now: clock::wall().0, entries }
    }
}

/// Masks secrets and removes the middle of a long text, because the end of a path names the action.
fn shorten(text: &str) -> String {
    let text = secret::mask(text);
    if text.len() <= TEXT_BYTES_MAX {
        return text;
    }
    let kept = (TEXT_BYTES_MAX - '…'.len_utf8()) / 2;
    format!("{}…{}", &text[..text.floor_char_boundary(kept)], &text[text.ceil_char_boundary(text.len() - kept)..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_requests_is_counted_in_bounded_entries() {
        for (class, paths, entries) in [
            (AuditClass::Anonymous, 1, 2),
            (AuditClass::Anonymous, 10_000, DISTINCT_MAX + 2),
            (AuditClass::Operation, 1, QUEUED_MAX),
        ] {
            let mut queue = ClassQueue::default();
            for number in 0..10_000 {
                queue.add(
                    AuditRow { class: class.into(), path: format!("/{}", number % paths), ..AuditRow::default() },
                    0,
                );
            }
            queue.close_windows(WINDOW_MS);
            assert_eq!((queue.rows.len(), queue.rows.iter().map(|row| row.count).sum::<u32>()), (entries, 10_000));
            assert!(queue.windows.is_empty());
        }
    }

    #[test]
    fn repeated_reads_name_their_key_only_once() {
        let mut queue = ClassQueue::default();
        let path = "/services/Ticket/state/ada".to_owned();
        let read = AuditRow { class: AuditClass::Access.into(), path, ..AuditRow::default() };
        (0..3).for_each(|_| queue.add(read.clone(), 0));
        queue.close_windows(WINDOW_MS);
        let entries: Vec<_> = queue.rows.iter().map(|row| (row.path.as_str(), row.count)).collect();
        assert_eq!(entries, [("/services/Ticket/state/ada", 1), ("/services/Ticket/state/*", 2)]);
    }

    #[test]
    fn long_text_keeps_both_ends() {
        let short = shorten(&format!("/{}/kill", "é".repeat(500)));
        assert!(short.len() <= TEXT_BYTES_MAX && short.starts_with("/é") && short.ends_with("é/kill"), "{short}");
    }
}
