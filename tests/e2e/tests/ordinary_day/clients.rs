//! Ordinary clients behind a load balancer, and the record of their requests.
//!
//! A client sends each request to a node that passed its last readiness probe. It repeats the request only if the
//! connection is refused or closed, or if the node answers that it is stopping. Behind a real load balancer, the clients
//! use only its address for the ingress.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use abide_api::ProblemRow;
use e2e::cluster::Node;
use e2e::{Answer, Http, Lost, Sent};
use serde_json::Value;
use tokio::time::{sleep, timeout};

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The pause between two rounds of a client. It keeps the load light.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// The time after which the caller of a long call counts as waiting. A node refuses a request much sooner.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(3);
/// The error code of a stopping node.
const SHUTTING_DOWN: &str = "AB0503";

pub(super) struct Clients {
    /// The time for all attempts of one request.
    pub(super) patience: Duration,
    /// The nodes that passed their last probe, by peer address.
    ready: Mutex<BTreeMap<String, Listeners>>,
    balancer: Option<Http>,
    attempts: AtomicUsize,
    is_closed: AtomicBool,
    record: Mutex<DayRecord>,
}

#[derive(Clone)]
pub(super) struct Listeners {
    pub(super) ingress: Http,
    admin: Http,
}

#[derive(Default)]
pub(super) struct DayRecord {
    pub(super) requests: usize,
    pub(super) failures: Vec<String>,
    /// The ids of the effects that successful requests have promised.
    pub(super) promised: Vec<String>,
    /// The ids of the effects that were found in stored state. The ledger has those of steps.
    pub(super) stored: Vec<String>,
    pub(super) problems: Vec<(Instant, ProblemRow)>,
    /// The duration and the name of the slowest short request, including its retries.
    pub(super) slowest: (Duration, String),
}

/// An attempt without a result.
pub(super) enum Miss {
    Repeatable,
    Failed(String),
}

impl From<Lost> for Miss {
    fn from(_: Lost) -> Self {
        Self::Repeatable
    }
}

impl From<Answer> for Miss {
    fn from(refusal: Answer) -> Self {
        let text = refusal.text();
        let is_stopping = refusal.status == 503 && text.contains(SHUTTING_DOWN);
        if is_stopping { Self::Repeatable } else { Self::Failed(format!("{} {text}", refusal.status)) }
    }
}

impl Clients {
    pub(super) fn new(patience: Duration, balancer: Option<Http>) -> Self {
        Self {
            patience,
            ready: Mutex::default(),
            balancer,
            attempts: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            record: Mutex::default(),
        }
    }

    /// Returns a task that offers `node` to the clients while it is ready.
    pub(super) fn probe(self: Arc<Self>, node: &Node) -> impl Future<Output = ()> + use<> {
        let address = node.address().to_owned();
        let ingress = self.balancer.clone().unwrap_or_else(|| node.ingress.clone());
        let listeners = Listeners { ingress, admin: node.admin.clone() };
        async move {
            loop {
                let response = listeners.admin.get("/ready").answer().await;
                if response.is_ok_and(|answer| answer.status == 200) {
                    self.ready.lock().unwrap().insert(address.clone(), listeners.clone());
                } else {
                    self.ready.lock().unwrap().remove(&address);
                }
                sleep(PROBE_INTERVAL).await;
            }
        }
    }

    /// Records the problems that `abide status` would list, until the task is aborted.
    pub(super) async fn sample_problems(self: Arc<Self>) {
        loop {
            if let Some(answer) = self.repeat("/now", |node| self.attempt(node.admin.get("/now"))).await {
                let at = Instant::now();
                let rows = problems(&answer.json::<Value>());
                self.record().problems.extend(rows.into_iter().map(|row| (at, row)));
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Pauses, and returns whether a client should begin another round.
    pub(super) async fn next_round(&self) -> bool {
        sleep(ROUND_PAUSE).await;
        !self.is_closed.load(Ordering::Relaxed)
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Calls a handler under an idempotency key. Returns `None` if the request has failed.
    pub(super) async fn call(&self, path: &str, argument: Value, key: &str) -> Option<Answer> {
        self.repeat(path, |node| self.attempt(node.ingress.json(path, &argument).key(key))).await
    }

    /// Like [`Clients::call`], but fails if a node drops the caller after it has begun to wait.
    pub(super) async fn call_and_wait(&self, path: &str, argument: Value) -> Option<Answer> {
        let attempt = |node: Listeners| {
            let request = node.ingress.json(path, &argument).key("once");
            async move {
                let begun = Instant::now();
                match self.attempt(request).await {
                    Err(Miss::Repeatable) if begun.elapsed() > REFUSAL_TIME_MAX => {
                        Err(Miss::Failed(format!("the caller was dropped after {:?}", begun.elapsed())))
                    }
                    outcome => outcome,
                }
            }
        };
        self.repeat(path, attempt).await
    }

    pub(super) async fn read(&self, path: &str) -> Option<Answer> {
        self.repeat(path, |node| self.attempt(node.ingress.get(path))).await
    }

    /// Makes one request, in as many attempts as it needs. Records its failure under `name`.
    pub(super) async fn repeat<T, F>(&self, name: &str, attempt: impl Fn(Listeners) -> F) -> Option<T>
    where
        F: Future<Output = Result<T, Miss>>,
    {
        self.record().requests += 1;
        let attempts = async {
            loop {
                if let Some(node) = self.next_ready_node() {
                    match attempt(node).await {
                        Ok(result) => return Ok(result),
                        Err(Miss::Failed(reason)) => return Err(reason),
                        Err(Miss::Repeatable) => {}
                    }
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let outcome = timeout(self.patience, attempts).await.unwrap_or_else(|_| Err("no result in time".to_owned()));
        outcome.inspect_err(|reason| self.fail(name, reason)).ok()
    }

    async fn attempt(&self, request: Sent) -> Result<Answer, Miss> {
        // The request as a whole times out first, so a lost response means a refused or closed connection.
        let answer = request.within(self.patience).answer().await?;
        if (200..300).contains(&answer.status) { Ok(answer) } else { Err(answer.into()) }
    }

    fn next_ready_node(&self) -> Option<Listeners> {
        let ready = self.ready.lock().unwrap();
        let index = self.attempts.fetch_add(1, Ordering::Relaxed).checked_rem(ready.len())?;
        ready.values().nth(index).cloned()
    }

    pub(super) fn fail(&self, name: &str, reason: &str) {
        self.record().failures.push(format!("{name}: {reason}"));
    }

    /// Records that each of the `effects` of `key` must happen exactly once.
    pub(super) fn promise(&self, key: &str, effects: &[&str]) {
        self.record().promised.extend(effects.iter().map(|effect| format!("{key}/{effect}")));
    }

    /// Records the duration of a short request that has just ended.
    pub(super) fn time(&self, name: &str, begun: Instant) {
        let duration = begun.elapsed();
        let mut record = self.record();
        if duration > record.slowest.0 {
            record.slowest = (duration, name.to_owned());
        }
    }

    pub(super) fn record(&self) -> MutexGuard<'_, DayRecord> {
        self.record.lock().unwrap()
    }
}

/// Returns the problems in a document of `GET /now`.
pub(super) fn problems(now: &Value) -> Vec<ProblemRow> {
    let rows = now["problems"].as_array().into_iter().flatten();
    rows.map(|row| serde_json::from_value(row.clone()).unwrap()).collect()
}
