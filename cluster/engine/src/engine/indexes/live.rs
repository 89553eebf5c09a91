//! Live queries.
//!
//! Replicas report the first value of each changed index row, as they report changed objects. A *round* reads only the
//! partitions with such a change, and merges them with the earlier results of the others. Equal queries share their
//! rounds. Subscribers drive them, so a query that is not read costs nothing.

use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::error;
use abide_model::index::{IndexQuery, IndexScan, ScanResult};
use abide_model::limits::WATCHED_BYTES_MAX;
use bytes::Bytes;
use futures_util::future::{FutureExt as _, select_all};
use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until};
use xxhash_rust::xxh3::xxh3_128;

use super::read::PartitionRead;
use super::unmigrated::RECHECK_PAUSE;
use super::{CATALOG_PARTITION, Indexes, MarkedAnswer, QueryCaller, count_rejection, refused, with_fields};
use crate::engine::watch::{BUSY_PAUSE, CachedResult, EvaluationWindow, Evaluations, WatchedObject, within};
use crate::request::{EngineError, Freshness};

/// Average time between two rounds of a query whose rows change all the time.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
/// Rounds that may follow each other without a pause, so that occasional changes are never delayed.
const ROUND_BURST: u32 = 4;

/// The rounds that equal queries share.
pub(super) struct SharedQuery {
    indexes: Indexes,
    scan: Arc<IndexScan>,
    /// One element for each partition.
    topics: Arc<[PartitionTopics]>,
    rounds: Evaluations<Result<Arc<QueryRound>, EngineError>>,
}

struct PartitionTopics {
    rows: WatchedObject,
    definition: WatchedObject,
}

struct QueryRound {
    /// The logical time before the reads. No earlier change is missing from the results.
    read_at: u64,
    /// [`ScanResult::needs_polling`] of each partition.
    needs_polling: Vec<bool>,
    is_unmigrated: bool,
    /// The hash of the answer.
    hash: u128,
    rows: CachedResult<RoundRows>,
    /// The time at which the burst is fully available again.
    paced_until: Instant,
}

struct RoundRows {
    /// One element for each partition.
    results: Vec<Arc<ScanResult>>,
    json: Bytes,
}

/// One client's live query. Dropping it ends the query.
pub struct LiveQuery {
    shared: Arc<SharedQuery>,
    query: IndexQuery,
    caller: QueryCaller,
    subscribed_at: u64,
    last: Option<Arc<QueryRound>>,
    window: Option<EvaluationWindow>,
}

impl Indexes {
    pub(super) fn subscribe(&self, scan: IndexScan, query: IndexQuery, caller: QueryCaller) -> LiveQuery {
        let key = scan.encode_to_vec();
        let watches = &self.0.watches;
        let mut live = self.0.live.lock();
        let shared = live.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let [rows, definition] = scan.topics();
            let topics = self.partitions().map(|partition| PartitionTopics {
                rows: watches.follow(partition, rows),
                definition: watches.follow(partition, definition),
            });
            let shared = Arc::new(SharedQuery {
                indexes: self.clone(),
                scan: Arc::new(scan),
                topics: topics.collect(),
                rounds: Evaluations::default(),
            });
            live.insert(key, Arc::downgrade(&shared));
            shared
        });
        watches.subscribers().increment(1);
        LiveQuery {
            shared,
            query,
            caller,
            subscribed_at: self.0.router.cluster().watched().tick(),
            last: None,
            window: None,
        }
    }

    /// Reads the partitions that changed after `previous`. Without it, a quorum confirms the reads of all partitions.
    async fn run_round(
        self,
        scan: Arc<IndexScan>,
        topics: Arc<[PartitionTopics]>,
        previous: Option<Arc<QueryRound>>,
    ) -> Result<Arc<QueryRound>, EngineError> {
        let paced_until = pace(previous.as_deref()).await;
        let previous_rows = previous.as_ref().and_then(|round| round.rows.get());
        let is_unmigrated = self.may_be_unmigrated(&scan.definition, Freshness::Linear).await;
        // The first answer without the mark must not reuse rows from before the last migration.
        let previous = previous.filter(|round| previous_rows.is_some() && round.is_unmigrated == is_unmigrated);
        let read_at = self.0.router.cluster().watched().tick();
        let freshness = if previous.is_some() { Freshness::Stale } else { Freshness::Linear };
        let outdated = topics.iter().filter(|topics| previous.as_ref().is_none_or(|round| round.is_outdated(topics)));
        let reads: Vec<_> = outdated
            .map(|topics| PartitionRead {
                partition: topics.rows.partition,
                freshness,
                signal: Some(Arc::clone(&topics.rows.signal)),
            })
            .collect();
        let found = loop {
            match self.read_ready(&scan, &reads).await {
                Err(EngineError::Refused(Refusal::Overloaded)) => sleep(BUSY_PAUSE).await,
                found => break found?,
            }
        };
        let mut results = previous_rows.map(|rows| rows.results.clone()).unwrap_or_default();
        results.resize_with(topics.len(), Arc::default);
        for (read, result) in reads.iter().zip(found) {
            results[read.partition.0 as usize] = Arc::new(result);
        }
        let json = MarkedAnswer { answer: scan.merge(results.iter().map(Arc::as_ref)), is_unmigrated }.to_json();
        if json.len() > WATCHED_BYTES_MAX {
            count_rejection("page_bytes");
            let text = format!("the page exceeds the limit of {WATCHED_BYTES_MAX} bytes for a watch: lower `limit`");
            return Err(refused(413, error::TOO_LARGE, text));
        }
        let needs_polling = results.iter().map(|result| result.needs_polling).collect();
        let hash = xxh3_128(json.as_bytes());
        let row_bytes: usize = results.iter().map(|result| result.encoded_len() + size_of_val(&*result.rows)).sum();
        let bytes = row_bytes + json.len();
        let rows = self.0.watches.results.insert(RoundRows { results, json: json.into() }, bytes);
        Ok(Arc::new(QueryRound { read_at, needs_polling, is_unmigrated, hash, rows, paced_until }))
    }
}

/// Waits until the next round may start, and returns its [`QueryRound::paced_until`].
async fn pace(previous: Option<&QueryRound>) -> Instant {
    let now = Instant::now();
    let paced_until = previous.map_or(now, |round| round.paced_until.max(now)) + ROUND_INTERVAL;
    let burst = ROUND_INTERVAL * ROUND_BURST;
    if paced_until > now + burst {
        sleep_until(paced_until - burst).await;
    }
    paced_until
}

impl QueryRound {
    fn is_outdated(&self, topics: &PartitionTopics) -> bool {
        self.needs_polling[topics.rows.partition.0 as usize]
            || topics.both().any(|topic| topic.signal.has_changed_after(self.read_at))
    }
}

impl PartitionTopics {
    fn both(&self) -> impl Iterator<Item = &WatchedObject> {
        [&self.rows, &self.definition].into_iter()
    }
}

impl SharedQuery {
    /// Waits until `round` is outdated, and returns the time after which the next one must start.
    async fn outdated(&self, round: &QueryRound) -> u64 {
        if !self.topics.iter().any(|topics| round.is_outdated(topics)) {
            let topics = self.topics.iter().flat_map(PartitionTopics::both);
            let mut changes: Vec<_> = topics.map(|topic| topic.signal.changed_after(round.read_at).boxed()).collect();
            if round.is_unmigrated {
                // The last migration may change none of this query's rows.
                let pause = async {
                    sleep(RECHECK_PAUSE).await;
                    Ok::<_, Refusal>(())
                };
                changes.push(self.indexes.0.router.on_runtime(pause).map(|_| round.read_at).boxed());
            }
            select_all(changes).await;
        }
        round.read_at
    }

    async fn round_after(&self, time: u64, is_linear: bool) -> Result<Arc<QueryRound>, EngineError> {
        let router = &self.indexes.0.router;
        let evaluated = self.rounds.after(router.cluster(), time, is_linear, |is_linear, previous| {
            let previous = previous.and_then(|round| round.clone().ok()).filter(|_| !is_linear);
            let round = self.indexes.clone().run_round(Arc::clone(&self.scan), Arc::clone(&self.topics), previous);
            let router = router.clone();
            async move { router.on_runtime(round).await }.boxed()
        });
        evaluated.await.result
    }
}

impl Drop for SharedQuery {
    fn drop(&mut self) {
        // The task that follows a partition forgets the dropped signals.
        let key = self.scan.encode_to_vec();
        let mut live = self.indexes.0.live.lock();
        if live.get(&key).is_some_and(|query| query.strong_count() == 0) {
            live.remove(&key);
        }
    }
}

impl LiveQuery {
    /// Returns the JSON of the current answer at first, and then waits for one that differs. Dropping the future loses
    /// no answer.
    ///
    /// # Errors
    /// Fails like [`Indexes::find`], and with the status 413 for a page that is too large.
    #[boxed]
    pub async fn next(&mut self) -> Result<Bytes, EngineError> {
        loop {
            let time = match &self.last {
                Some(last) => self.shared.outdated(last).await,
                None => self.subscribed_at,
            };
            if self.shared.indexes.0.router.cluster().watched().is_closed() {
                return Err(Refusal::ShuttingDown.into());
            }
            let mut after = time;
            let (round, json) = loop {
                let round = within(self.window.as_ref(), self.shared.round_after(after, self.last.is_none())).await?;
                match round.rows.get() {
                    Some(rows) => break (round, rows.json.clone()),
                    None => after = round.read_at,
                }
            };
            super::access::check_peer_rules(&self.shared.indexes, &self.query, &self.caller)?;
            if self.may_have_lost_access(time) {
                self.shared.indexes.prepare_on_runtime(self.query.clone(), self.caller.clone()).await?;
            }
            let hash = round.hash;
            if self.last.replace(round).is_none_or(|last| last.hash != hash) {
                return Ok(if self.query.is_typed { with_fields(&json, &self.shared.scan) } else { json });
            }
        }
    }

    /// Makes the evaluations wait for room in `window`. They then need a Tokio runtime.
    pub fn set_window(&mut self, window: EvaluationWindow) {
        self.window = Some(window);
    }

    /// Returns whether an operator may have made the index or its service private after `time`.
    fn may_have_lost_access(&self, time: u64) -> bool {
        let SharedQuery { indexes, scan, topics, .. } = &*self.shared;
        if matches!(self.caller, QueryCaller::Trusted) || indexes.is_declared(&scan.definition) {
            return false;
        }
        // No signal reports a change between the first check and the subscription.
        self.last.is_none()
            || topics[CATALOG_PARTITION.0 as usize].definition.signal.has_changed_after(time)
            // The topic does not cover the version that replaces this one.
            || scan.definition.upgraded().is_some()
            || !indexes.is_public_deployment(&scan.definition.service)
    }
}

impl Drop for LiveQuery {
    fn drop(&mut self) {
        self.shared.indexes.0.watches.subscribers().decrement(1);
    }
}
