//! Runs batch orders as background jobs, each with a progress page.
//!
//! Jobs live in the memory of the node that served the form. An interrupted job is partly applied. Its entry in the audit
//! log stays unfinished, and the address of its page describes it, so every node can report it.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_api::{Batch, BatchDone, Failed, Identity, InvocationOrder};
use axum::http::{Method, StatusCode};
use futures_util::future::BoxFuture;

use crate::address::Address;
use crate::api::{AdminClient, ApiError, parse};
use crate::selection::PendingOrder;
use crate::visit::Visit;

/// The number of invocations per batch request.
const STEP: usize = 500;
/// The maximum number of jobs kept in memory.
const KEPT_MAX: usize = 50;
/// The maximum number of concurrent jobs.
const RUNNING_MAX: usize = 8;
/// The maximum number of refusals that a job lists.
const FAILED_MAX: usize = 20;

/// Records the batch orders of the UI, each of which spans many requests to the API.
pub trait JobAudit: Send + Sync + 'static {
    /// Stores an unfinished entry, runs `job`, and completes the entry with the job's status.
    fn record<'a>(&'a self, entry: JobEntry, job: BoxFuture<'a, StatusCode>) -> BoxFuture<'a, ()>;
}

/// The description of a job in the audit log. It has no filter, which could name a key.
pub struct JobEntry {
    pub identity: Option<Identity>,
    pub address: Option<IpAddr>,
    /// The path of the job's page.
    pub path: String,
    pub detail: String,
}

/// The jobs of a node, oldest first. Clones share them.
#[derive(Clone)]
pub(crate) struct Jobs {
    known: Arc<Mutex<VecDeque<BatchJob>>>,
    audit: Arc<dyn JobAudit>,
}

/// An order for the invocations that the user confirmed.
#[derive(Clone, Debug)]
pub(crate) struct BatchJob {
    /// Random, so that a page never shows a job of another process.
    id: String,
    pub(crate) order: InvocationOrder,
    pub(crate) filter: String,
    /// The number of selected invocations.
    pub(crate) wanted: usize,
    pub(crate) succeeded: usize,
    /// The number of refusals, and the first few of them.
    pub(crate) refused: (usize, Vec<Failed>),
    pub(crate) state: JobState,
}

#[derive(Clone, Debug)]
pub(crate) enum JobState {
    Running,
    Done,
    /// A request failed, and the remaining invocations were skipped.
    Stopped(ApiError),
}

impl Jobs {
    pub(crate) fn new(audit: impl JobAudit) -> Self {
        Self { known: Arc::default(), audit: Arc::new(audit) }
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<BatchJob>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, id: &str) -> Option<BatchJob> {
        self.all().iter().find(|job| job.id == id).cloned()
    }

    fn update(&self, id: &str, change: impl FnOnce(&mut BatchJob)) {
        if let Some(job) = self.all().iter_mut().find(|job| job.id == id) {
            change(job);
        }
    }

    /// Starts a job under the token of its selection. Returns its page, or `None` if too many jobs are running.
    ///
    /// It returns once the audit log has the job, so that a crash leaves a trace of each acknowledged order.
    pub(crate) async fn begin(&self, visit: &Visit, id: &str, selection: PendingOrder) -> Option<Address> {
        let PendingOrder { order, filter, ids } = selection;
        let wanted = ids.len();
        let page = Address::new("/ui/jobs").join(id);
        let entry = JobEntry {
            identity: visit.user.identity.clone(),
            address: visit.api.client_address(),
            path: page.to_string(),
            detail: format!("order={order} invocations={wanted}"),
        };
        let page = page.with("order", order).with("invocations", wanted).with("filter", &filter);
        let id = id.to_owned();
        {
            let mut all = self.all();
            let is_running = |job: &BatchJob| matches!(job.state, JobState::Running);
            if all.iter().filter(|job| is_running(job)).count() >= RUNNING_MAX {
                return None;
            }
            if let Some(old) = all.iter().position(|job| !is_running(job)).filter(|_| all.len() >= KEPT_MAX) {
                all.remove(old);
            }
            let state = JobState::Running;
            all.push_back(BatchJob {
                id: id.clone(),
                order,
                filter,
                wanted,
                succeeded: 0,
                refused: (0, Vec::new()),
                state,
            });
        }
        let jobs = self.clone();
        let api = visit.api.clone();
        let (recorded, is_recorded) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let job = async {
                let _ = recorded.send(());
                let result = jobs.run(&api, &id, order, &ids).await;
                let status = result.as_ref().err().map_or(StatusCode::OK, |error| error.status);
                jobs.update(&id, |job| job.state = result.map_or_else(JobState::Stopped, |()| JobState::Done));
                status
            };
            jobs.audit.record(entry, Box::pin(job)).await;
        });
        let _ = is_recorded.await;
        Some(page)
    }

    async fn run(&self, api: &AdminClient, id: &str, order: InvocationOrder, ids: &[String]) -> Result<(), ApiError> {
        let path = format!("/internal/invocations_batch_operations/{order}");
        for ids in ids.chunks(STEP) {
            let batch = Batch { invocation_ids: Some(ids.to_vec()), ..Batch::default() };
            let done: BatchDone = parse(&api.send(Method::POST, &path, &batch).await?)?;
            self.update(id, |job| {
                job.succeeded += done.succeeded.len();
                job.refused.0 += done.failed.len();
                let room = FAILED_MAX.saturating_sub(job.refused.1.len());
                job.refused.1.extend(done.failed.into_iter().take(room));
            });
        }
        Ok(())
    }
}
