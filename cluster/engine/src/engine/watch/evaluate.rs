//! Runs a watched handler once, on the local replica if possible.

use std::sync::Arc;
use std::time::Duration;

use abide_host::{Completion, Refusal, watched};
use abide_model::command::{Form, Invoke, Outcome};
use abide_model::error::{NO_DEPLOYMENT, TOO_LARGE};
use abide_model::limits::WATCHED_BYTES_MAX;
use abide_model::protocol::Failure;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_128;

use super::{CachedResult, WatchedObject, Watches};
use crate::driver::Query;
use crate::request::Freshness;

/// Time that a read of the local replica may take before the leader is asked.
pub(super) const LOCAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before an overloaded node is asked again.
pub(in crate::engine) const BUSY_PAUSE: Duration = Duration::from_millis(50);
/// Delay before an open watch asks again after a leader lacked the code for its object.
const CODE_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct WatchResult {
    pub(super) hash: u128,
    pub(super) outcome: CachedResult<Outcome>,
    /// Whether `outcome` only reports that a deployment gave no result.
    pub(super) is_unanswered: bool,
    /// The end of the evaluation, if its handler has read the time.
    pub(super) timed_at: Option<Instant>,
}

impl Watches {
    pub(super) async fn wait_for_code(&self) -> Result<(), Refusal> {
        let pause = async {
            sleep(CODE_PAUSE).await;
            Ok(())
        };
        self.router.on_runtime(pause).await
    }

    pub(super) async fn evaluate(
        self,
        object: WatchedObject,
        invoke: Invoke,
        is_linear: bool,
    ) -> Result<Arc<WatchResult>, Refusal> {
        let router = self.router.clone();
        let evaluation = async move {
            match self.evaluate_with_retries(&object, &invoke, is_linear).await {
                Ok(outcome) => Ok(Arc::new(self.cache(bounded(outcome)))),
                Err(ref refusal @ Refusal::Invalid(ref failure)) if refusal.code() == NO_DEPLOYMENT => {
                    Ok(Arc::new(WatchResult { is_unanswered: true, ..self.cache(Outcome::failure(failure.clone())) }))
                }
                Err(refusal) => Err(refusal),
            }
        };
        router.on_runtime(evaluation).await
    }

    async fn evaluate_with_retries(
        &self,
        object: &WatchedObject,
        invoke: &Invoke,
        is_linear: bool,
    ) -> Result<Outcome, Refusal> {
        let _slot = match invoke.target.as_ref().filter(|_| watched::deployment(invoke).is_some()) {
            Some(target) => Some(Box::pin(self.slots.acquire(&target.service)).await?),
            None => None,
        };
        while !self.router.cluster().watched().is_closed() {
            let result = match self.read_replica(object, invoke, is_linear).await {
                Some(result) => result,
                None => Box::pin(self.read_leader(object, invoke)).await,
            };
            match result {
                Err(Refusal::Overloaded) => sleep(BUSY_PAUSE).await,
                result => return result.map(|completion| completion.outcome),
            }
        }
        Err(Refusal::ShuttingDown)
    }

    fn cache(&self, mut outcome: Outcome) -> WatchResult {
        // The mark must not make equal results differ.
        let timed_at = std::mem::take(&mut outcome.depends_on_time).then(Instant::now);
        let encoded = outcome.encode_to_vec();
        let outcome = self.results.insert(outcome, encoded.len());
        WatchResult { hash: xxh3_128(&encoded), outcome, is_unanswered: false, timed_at }
    }

    /// Returns `None` if the replica cannot answer, or may be older than an earlier result.
    async fn read_replica(
        &self,
        object: &WatchedObject,
        invoke: &Invoke,
        is_linear: bool,
    ) -> Option<Result<Completion, Refusal>> {
        let WatchedObject { partition, signal, .. } = object;
        if !self.reader.reads_locally(*partition) {
            return None;
        }
        let started = self.router.cluster().watched().tick();
        let is_linear = is_linear || !signal.is_replica_current();
        let freshness = if is_linear { Freshness::Linear } else { Freshness::Stale };
        let (responder, result) = oneshot::channel();
        let query = Query::Read { partition: *partition, invoke: Box::new(invoke.clone()), freshness, responder };
        let patience = LOCAL_TIMEOUT + self.time_of_deployment(invoke);
        let result = match self.router.driver().query(query) {
            // A node without peers always answers, and the clock of a test world must not jump to a timeout.
            Ok(()) if self.router.peers().is_none() => result.await.ok()?,
            Ok(()) => timeout(patience, result).await.ok()?.ok()?,
            Err(refusal) => Err(refusal),
        };
        match result {
            Ok(completion) => {
                if is_linear {
                    signal.confirm_replica(started);
                }
                signal.is_replica_current().then_some(Ok(completion))
            }
            Err(Refusal::NotLeader) => None,
            Err(refusal) => Some(Err(refusal)),
        }
    }

    async fn read_leader(&self, object: &WatchedObject, invoke: &Invoke) -> Result<Completion, Refusal> {
        let result = self.router.invoke(object.partition, Form::Turn, invoke.clone())?.await;
        object.signal.doubt_replica(self.router.cluster().watched().tick());
        result.unwrap_or(Err(Refusal::ShuttingDown))
    }
}

fn bounded(outcome: Outcome) -> Outcome {
    match outcome.encoded_len() {
        ..=WATCHED_BYTES_MAX => outcome,
        bytes => {
            let text = format!("the result has {bytes} bytes, more than the limit of {WATCHED_BYTES_MAX} for a watch");
            Outcome {
                depends_on_time: outcome.depends_on_time,
                ..Outcome::failure(Failure::coded(413, TOO_LARGE, text))
            }
        }
    }
}
