//! Watches of read handlers.
//!
//! A node evaluates a watch on its own replica whenever that applies a change of the object, so a failover does not
//! affect it. A subscriber's first result is linearizable, which keeps a client that moves between nodes from going
//! back in time. Subscribers drive the evaluations, so a watch that is not read costs nothing.
//! [`abide_model::protocol::sharing`] decides which headers keep watches apart.
//!
//! A watch sees only committed state, because a client cannot take back a value that a failover drops. A stream is a
//! watch whose argument is the next index.

mod deployed;
mod evaluate;
mod follow;
mod memory;
mod shared;
mod timed;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use abide_host::Refusal;
use abide_model::command::{Invoke, Outcome, Target};
use abide_model::id::PartitionId;
use abide_model::protocol::Header;
use abide_model::protocol::caller::is_outside;
use abide_model::protocol::sharing::{ComparedHeaders, HeaderRead};
use abide_partition::object_hash;
use abide_sdk::Registry;
use bytes::Bytes;
use futures_util::future::FutureExt as _;
use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::Mutex;
use prost::Message as _;

pub use self::deployed::is_watchable_turn;
use self::deployed::{DeployedWatch, EvaluationSlots};
pub(super) use self::evaluate::BUSY_PAUSE;
use self::evaluate::WatchResult;
pub use self::memory::EvaluationWindow;
use self::memory::ResultCache;
pub(super) use self::memory::{CachedResult, within};
use self::shared::Evaluated;
pub(super) use self::shared::Evaluations;
use self::timed::TimedResult;
use super::read::PartitionReader;
use super::route::{RequestRouter, is_read};
use crate::cluster::ObjectSignal;
use crate::request::EngineError;

/// Evaluates the watches of a node. Clones share them.
#[derive(Clone)]
pub(super) struct Watches {
    router: RequestRouter,
    reader: PartitionReader,
    registry: Registry,
    /// The watches, by their encoded target, argument and compared headers.
    all: Arc<Mutex<HashMap<Bytes, Weak<SharedWatch>>>>,
    pub(super) results: ResultCache,
    slots: EvaluationSlots,
    subscribers: Gauge,
    evaluations: Counter,
}

/// The object of a watch, or a topic of a live query.
#[derive(Clone)]
pub(super) struct WatchedObject {
    pub(super) partition: PartitionId,
    hash: u64,
    pub(super) signal: Arc<ObjectSignal>,
}

/// The evaluations that equal watches share.
struct SharedWatch {
    watches: Watches,
    key: Bytes,
    invoke: Invoke,
    /// `None` only while this is dropped.
    object: Option<WatchedObject>,
    evaluations: Evaluations<Result<Arc<WatchResult>, Refusal>>,
}

/// One client's watch. Dropping it ends the watch.
pub struct Subscription {
    watch: Arc<SharedWatch>,
    /// This client's headers. `watch` may have those of another.
    headers: Vec<Header>,
    compared: ComparedHeaders,
    /// Whether the next evaluation is due without a change.
    is_due: bool,
    /// The next evaluation must start after this time.
    after: u64,
    /// The time at which the last result arrived; `None` before the first.
    received: Option<u64>,
    /// The hash of the last result for the current argument.
    last: Option<u128>,
    /// Present if the last evaluation has read the time.
    timed: Option<TimedResult>,
    window: Option<EvaluationWindow>,
    /// `None` for a native handler.
    deployed: Option<Box<DeployedWatch>>,
}

impl Watches {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, registry: Registry) -> Self {
        Self {
            router,
            reader,
            registry,
            all: Arc::default(),
            results: ResultCache::default(),
            slots: EvaluationSlots::default(),
            subscribers: gauge!("abide_watchers"),
            evaluations: counter!("abide_watch_evaluations_total"),
        }
    }

    /// Returns [`EngineError::Invalid`] unless `invoke` calls a read handler.
    pub(super) fn subscribe(&self, partition: PartitionId, invoke: Invoke) -> Result<Subscription, EngineError> {
        self.open(partition, invoke, None)
    }

    fn open(
        &self,
        partition: PartitionId,
        invoke: Invoke,
        deployed: Option<Box<DeployedWatch>>,
    ) -> Result<Subscription, EngineError> {
        let Some(object) = invoke.target.as_ref().and_then(Target::object).filter(|_| is_read(&invoke)) else {
            let reason = "only a read handler (`&self` with `&Read`) can be watched, and without an idempotency key";
            return Err(EngineError::invalid(reason));
        };
        let watched = self.router.cluster().watched();
        let object = self.follow(partition, object_hash(&object));
        self.subscribers.increment(1);
        // A deployment receives all headers, and does not tell which of them it reads.
        let compared = if deployed.is_none() { ComparedHeaders::Named(Vec::new()) } else { ComparedHeaders::All };
        let headers = invoke.headers.clone();
        let watch = self.share_watch(invoke, &compared, object);
        Ok(Subscription {
            watch,
            headers,
            compared,
            is_due: true,
            after: watched.tick(),
            received: None,
            last: None,
            timed: None,
            window: None,
            deployed,
        })
    }

    /// Subscribes to the changes that a partition reports under `hash`.
    pub(super) fn follow(&self, partition: PartitionId, hash: u64) -> WatchedObject {
        let (signal, is_first) = self.router.cluster().watched().signal(partition, hash);
        if let Some(peers) = self.router.peers().filter(|_| is_first) {
            peers.runtime.spawn(self.clone().follow_changes(partition));
        }
        WatchedObject { partition, hash, signal }
    }

    pub(super) fn subscribers(&self) -> &Gauge {
        &self.subscribers
    }

    fn share_watch(&self, mut invoke: Invoke, compared: &ComparedHeaders, object: WatchedObject) -> Arc<SharedWatch> {
        invoke.headers = compared.mark(&invoke.headers);
        let mut common = Invoke { id: Bytes::new(), random_secret: 0, ..invoke.clone() };
        common.headers.retain(|header| compared.contains(&header.key));
        let key = Bytes::from(common.encode_to_vec());
        let mut all = self.all.lock();
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            // The argument may be a slice of a connection's buffer.
            let invoke = Invoke { input: Bytes::copy_from_slice(&invoke.input), ..invoke };
            let watches = self.clone();
            let object = Some(object);
            let evaluations = Evaluations::default();
            let watch = Arc::new(SharedWatch { watches, key: key.clone(), invoke, object, evaluations });
            all.insert(key, Arc::downgrade(&watch));
            watch
        })
    }
}

impl SharedWatch {
    fn object(&self) -> &WatchedObject {
        self.object.as_ref().expect("only drop takes the object")
    }

    /// Returns an evaluation that started after `time`, once it has finished.
    async fn evaluation(&self, time: u64, linear: bool) -> Evaluated<Result<Arc<WatchResult>, Refusal>> {
        let evaluated = self.evaluations.after(self.watches.router.cluster(), time, linear, |is_linear, _| {
            self.watches.evaluations.increment(1);
            self.watches.clone().evaluate(self.object().clone(), self.invoke.clone(), is_linear).boxed()
        });
        evaluated.await
    }
}

impl Drop for SharedWatch {
    fn drop(&mut self) {
        let mut all = self.watches.all.lock();
        if all.get(&self.key).is_some_and(|watch| watch.strong_count() == 0) {
            all.remove(&self.key);
        }
        drop(all);
        self.evaluations = Evaluations::default();
        if let Some(WatchedObject { partition, hash, signal }) = self.object.take() {
            drop(signal);
            self.watches.router.cluster().watched().release(partition, hash);
        }
    }
}

impl Subscription {
    /// Returns the current result at first, and then waits for one that differs from the last. Dropping the future
    /// loses no result.
    ///
    /// # Errors
    /// Fails if the node stops, or the partition has no leader for `leader_patience`. While the leader lacks the
    /// object's code, the first result fails and later ones wait. The watch of a deployment also fails when its
    /// service is registered again, configured or removed.
    pub async fn next(&mut self) -> Result<Outcome, Refusal> {
        loop {
            let time = if self.is_due { self.after } else { self.next_due().await? };
            let evaluation = self.watch.evaluation(time, self.received.is_none());
            let Evaluated { result, started, received } = within(self.window.as_ref(), evaluation).await;
            if let Some(deployed) = &self.deployed {
                deployed.check_code()?;
            }
            let result = self.check_peer_rules().and(result);
            if self.received.is_some() && result.as_ref().is_err_and(Refusal::is_code_elsewhere) {
                self.is_due = true;
                self.after = started;
                self.watch.watches.wait_for_code().await?;
                continue;
            }
            let result = result?;
            let Some(outcome) = result.outcome.get() else {
                self.is_due = true;
                self.after = started;
                continue;
            };
            if HeaderRead::of_report(&outcome).is_some_and(|read| self.compared.widen(read)) {
                self.received = self.received.map(|_| received);
                self.regroup(self.watch.invoke.input.clone());
                continue;
            }
            self.is_due = false;
            self.after = started;
            // An unanswered evaluation shows no state, so the first one with a result must still be linearizable.
            if !result.is_unanswered {
                self.received = Some(received);
            }
            if let Some(deployed) = &mut self.deployed {
                deployed.note_evaluation(result.is_unanswered);
            }
            let is_changed = self.last.replace(result.hash) != Some(result.hash);
            let equal = self.timed.filter(|_| !is_changed);
            self.timed = result.timed_at.map(|evaluated_at| TimedResult::new(evaluated_at, equal));
            if is_changed {
                return Ok(Arc::unwrap_or_clone(outcome));
            }
        }
    }

    /// Waits until an evaluation is due, and returns the time after which it must start.
    async fn next_due(&self) -> Result<u64, Refusal> {
        let signal = &self.watch.object().signal;
        match (&self.deployed, self.timed) {
            (Some(deployed), _) => Box::pin(deployed.next_due(&self.watch.watches, signal, self.after)).await,
            (None, Some(timed)) => Box::pin(self.change_or_expiry(timed)).await,
            (None, None) => Ok(signal.changed_after(self.after).await),
        }
    }

    async fn change_or_expiry(&self, timed: TimedResult) -> Result<u64, Refusal> {
        tokio::select! {
            biased;
            time = self.watch.object().signal.changed_after(self.after) => Ok(time),
            expired = timed.expire(&self.watch.watches.router) => expired.map(|()| self.after),
        }
    }

    /// Another node may have reported a rule since the watch began.
    fn check_peer_rules(&self) -> Result<(), Refusal> {
        let rules = self.watch.watches.router.host().cluster_rules().peer_rules();
        let target = self.watch.invoke.target.as_ref().filter(|_| !rules.is_empty() && is_outside(&self.headers));
        target.map_or(Ok(()), |target| rules.check_all(target.into(), &self.headers))
    }

    /// Makes the evaluations wait for room in `window`. They then need a Tokio runtime.
    pub fn set_window(&mut self, window: EvaluationWindow) {
        self.window = Some(window);
    }

    /// Changes the argument. The next result is due at once, and is not older than the last.
    pub fn set_input(&mut self, input: Bytes) {
        if input != self.watch.invoke.input {
            self.regroup(input);
            self.last = None;
        }
    }

    /// Joins the watch for `input` and the compared headers. Its evaluations are not ordered with those of the previous
    /// watch, so the next one must start after the last result arrived.
    fn regroup(&mut self, input: Bytes) {
        let invoke = Invoke { input, headers: self.headers.clone(), ..self.watch.invoke.clone() };
        self.watch = self.watch.watches.share_watch(invoke, &self.compared, self.watch.object().clone());
        self.after = self.received.unwrap_or(self.after);
        self.is_due = true;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.watch.watches.subscribers.decrement(1);
    }
}
