//! Holds the request of an attempt back until it has a permit for each rule of its scope.
//!
//! The attempt claims the permits like a native step. They therefore return when the attempt ends, and a waiting
//! attempt can suspend without losing its place.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError, RwLock};

use abide_model::error::CANCELLED;
use abide_model::permit::PermitRequest;
use abide_model::protocol::{
    Code, End, Failure, Notification, NotificationId, Output, OutputResult, RawMessage, SIGNAL_CANCEL,
};
use abide_model::scope_rule::{self, ScopeRulesRow};
use abide_model::table::Awaiting;

/// The completion id of the claims. SDKs count theirs from 1.
const COMPLETION: u32 = u32::MAX;

/// The rules as this node knows them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct KnownRules(Arc<RwLock<ScopeRulesRow>>);

impl KnownRules {
    pub fn set(&self, rules: &ScopeRulesRow) {
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if *known != *rules {
            known.clone_from(rules);
        }
    }

    /// Returns the narrowest path first, so that a user over the limit occupies no permit of the whole scope.
    pub(crate) fn requests(&self, scope: &str, limit_key: Option<&str>) -> VecDeque<PermitRequest> {
        let rules = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let mut requests = VecDeque::new();
        let mut path = String::new();
        let segments = [scope].into_iter().chain(limit_key.into_iter().flat_map(|key| key.split('/')));
        for (index, segment) in (0..3).rev().zip(segments) {
            path = if path.is_empty() { segment.to_owned() } else { format!("{path}/{segment}") };
            if let Some(concurrency) = rules.concurrency(&path) {
                let limit = scope_rule::limit(&path, Some(concurrency));
                requests.push_front(PermitRequest { completion: COMPLETION, index, limit, ..PermitRequest::default() });
            }
        }
        requests
    }
}

pub(crate) struct PermitGate {
    /// The missing permits, in order.
    requests: VecDeque<PermitRequest>,
    is_requested: bool,
    /// Sends the request to the deployment.
    launch: Box<dyn FnOnce()>,
}

impl PermitGate {
    pub(crate) fn new(requests: VecDeque<PermitRequest>, launch: impl FnOnce() + 'static) -> Self {
        Self { requests, is_requested: false, launch: Box::new(launch) }
    }

    /// Returns the request for the next permit, once.
    pub(crate) fn take_request(&mut self) -> Option<RawMessage> {
        let is_new = !std::mem::replace(&mut self.is_requested, true);
        self.requests.front().filter(|_| is_new).map(|request| RawMessage::new(Code::STEP_PERMIT, request))
    }

    /// Counts a grant. Returns `None` after the last one, which sends the request.
    pub(crate) fn on_grant(mut self: Box<Self>, grant: &RawMessage) -> Option<Box<Self>> {
        let index = grant.decode::<PermitRequest>().ok().map(|granted| granted.index);
        if self.requests.front().map(|request| request.index) == index {
            self.requests.pop_front();
            self.is_requested = false;
        }
        if !self.requests.is_empty() {
            return Some(self);
        }
        (self.launch)();
        None
    }
}

/// Returns the events that end the wait. A flow that has begun needs its permits to handle a cancellation.
pub(crate) fn awaited(has_begun: bool) -> Awaiting {
    let signals = if has_begun { Vec::new() } else { vec![SIGNAL_CANCEL] };
    Awaiting { completions: vec![COMPLETION], signals, names: Vec::new() }
}

pub(crate) fn is_cancellation(entry: &RawMessage) -> bool {
    let cancel = Some(NotificationId::SignalIndex(SIGNAL_CANCEL));
    entry.code == Code::SIGNAL && entry.decode::<Notification>().is_ok_and(|signal| signal.id == cancel)
}

/// Returns the messages that end a flow which was cancelled before its first command.
pub(crate) fn cancelled() -> Vec<RawMessage> {
    let failure = Failure::new(CANCELLED.0.into(), "canceled");
    let output = Output { name: String::new(), result: Some(OutputResult::Failure(failure)) };
    vec![RawMessage::new(Code::OUTPUT, &output), RawMessage::new(Code::END, &End {})]
}
