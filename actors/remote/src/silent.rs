//! Lists the requests to which a deployment has sent nothing for too long, so that operators see them before the abort.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::id::{InvocationId, Millis};
use tokio::time::Instant;

use crate::exchange::HandlerRoute;

/// The silent requests of one handler. Nodes exchange this message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SilentHandler {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub handler: String,
    #[prost(uint64, tag = "3")]
    pub requests: u64,
    /// The invocation that has been silent longest. The remaining fields describe its request.
    #[prost(string, tag = "4")]
    pub invocation: String,
    #[prost(uint64, tag = "5")]
    pub silent_ms: u64,
    /// The likely causes, in words.
    #[prost(string, tag = "6")]
    pub hint: String,
    /// The name of the step, for a native flow.
    #[prost(string, optional, tag = "7")]
    pub step: Option<String>,
}

impl SilentHandler {
    /// Merges the reports of each handler into one.
    pub fn merge_all(reports: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut handlers = BTreeMap::<_, Self>::new();
        for report in reports {
            let known = handlers.entry((report.service.clone(), report.handler.clone())).or_default();
            let requests = known.requests + report.requests;
            if report.silent_ms >= known.silent_ms {
                *known = report;
            }
            known.requests = requests;
        }
        handlers.into_values().collect()
    }
}

pub(crate) struct SilentRequest {
    pub(crate) route: Arc<HandlerRoute>,
    pub(crate) id: InvocationId,
    pub(crate) since: Instant,
    pub(crate) hint: &'static str,
}

/// Each entry belongs to a running request, so the limits of attempts and turns bound the list.
#[derive(Default)]
pub(crate) struct SilentRequests {
    requests: Mutex<BTreeMap<u64, SilentRequest>>,
    next_number: AtomicU64,
}

impl SilentRequests {
    /// Lists `request` until the guard is dropped.
    pub(crate) fn add(self: &Arc<Self>, request: SilentRequest) -> SilenceGuard {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.lock().insert(number, request);
        SilenceGuard { list: Arc::clone(self), number }
    }

    pub(crate) fn handlers(&self) -> Vec<SilentHandler> {
        SilentHandler::merge_all(self.lock().values().map(|request| SilentHandler {
            service: request.route.service.clone(),
            handler: request.route.handler.clone(),
            requests: 1,
            invocation: request.id.to_string(),
            silent_ms: Millis::of(request.since.elapsed()),
            hint: request.hint.to_owned(),
            step: None,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, SilentRequest>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct SilenceGuard {
    list: Arc<SilentRequests>,
    number: u64,
}

impl Drop for SilenceGuard {
    fn drop(&mut self) {
        self.list.lock().remove(&self.number);
    }
}
