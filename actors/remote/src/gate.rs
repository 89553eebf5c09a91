//! Holds the request of an attempt back until it has a permit for each rule of its scope.
//!
//! The attempt claims the permits like a native step. They therefore return when the attempt ends, and a waiting
//! attempt can suspend without losing its place. If its rules or the deployments have changed during the wait, it
//! suspends at a grant, and the next attempt takes its claims over.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use abide_model::error::CANCELLED;
use abide_model::permit::PermitRequest;
use abide_model::protocol::{
    Code, End, Failure, Notification, NotificationId, Output, OutputResult, RawMessage, SIGNAL_CANCEL, Suspension,
};
use abide_model::scope_rule::{self, ScopeRulesRow};
use abide_model::table::Awaiting;

use crate::endpoint::Endpoint;

/// The completion id of the claims. SDKs count theirs from 1.
const COMPLETION: u32 = u32::MAX;

/// The rules as this node knows them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct KnownRules {
    row: Arc<RwLock<ScopeRulesRow>>,
    deploys: Arc<AtomicU64>,
}

impl KnownRules {
    pub fn set(&self, rules: &ScopeRulesRow) {
        let mut known = self.row.write().unwrap_or_else(PoisonError::into_inner);
        if *known != *rules {
            known.clone_from(rules);
        }
    }

    /// Call it after the node's deployments have changed.
    pub fn count_deploy(&self) {
        self.deploys.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns `None` if no rule applies.
    pub(crate) fn needs(&self, scope: &str, limit_key: Option<&str>) -> Option<Box<PermitNeeds>> {
        let requests = Some(self.requests(scope, limit_key)).filter(|requests| !requests.is_empty())?;
        Some(Box::new(PermitNeeds {
            requests,
            rules: self.clone(),
            scope: scope.to_owned(),
            limit_key: limit_key.map(str::to_owned),
            deploys: self.deploys.load(Ordering::Acquire),
        }))
    }

    /// Returns the narrowest path first, so that a user over the limit occupies no permit of the whole scope.
    fn requests(&self, scope: &str, limit_key: Option<&str>) -> Vec<PermitRequest> {
        let rules = self.row.read().unwrap_or_else(PoisonError::into_inner);
        let mut requests = Vec::new();
        let mut path = String::new();
        let segments = [scope].into_iter().chain(limit_key.into_iter().flat_map(|key| key.split('/')));
        for (index, segment) in (0..3).rev().zip(segments) {
            path = if path.is_empty() { segment.to_owned() } else { format!("{path}/{segment}") };
            if let Some(concurrency) = rules.concurrency(&path) {
                let limit = scope_rule::limit(&path, Some(concurrency));
                requests.insert(0, PermitRequest { completion: COMPLETION, index, limit, ..PermitRequest::default() });
            }
        }
        requests
    }
}

/// The permits that an attempt needed at its start.
pub(crate) struct PermitNeeds {
    requests: Vec<PermitRequest>,
    rules: KnownRules,
    scope: String,
    limit_key: Option<String>,
    deploys: u64,
}

impl PermitNeeds {
    fn is_outdated(&self) -> bool {
        self.rules.deploys.load(Ordering::Acquire) != self.deploys
            || self.rules.requests(&self.scope, self.limit_key.as_deref()) != self.requests
    }
}

pub(crate) struct PermitGate {
    needs: PermitNeeds,
    /// The number of granted requests.
    granted: usize,
    is_requested: bool,
    pub(crate) is_outdated: bool,
    /// The receiver of the request.
    pub(crate) endpoint: Arc<Endpoint>,
}

impl PermitGate {
    pub(crate) fn new(needs: PermitNeeds, endpoint: Arc<Endpoint>) -> Self {
        Self { needs, granted: 0, is_requested: false, is_outdated: false, endpoint }
    }

    fn missing(&self) -> Option<&PermitRequest> {
        self.needs.requests.get(self.granted)
    }

    /// Returns the request for the next permit, once.
    pub(crate) fn take_request(&mut self) -> Option<RawMessage> {
        let is_new = !std::mem::replace(&mut self.is_requested, true);
        self.missing().filter(|_| is_new).map(|request| RawMessage::new(Code::STEP_PERMIT, request))
    }

    /// Counts a grant. Returns whether the request may be sent.
    pub(crate) fn on_grant(&mut self, grant: &RawMessage) -> bool {
        let index = grant.decode::<PermitRequest>().ok().map(|granted| granted.index);
        if self.missing().map(|request| request.index) == index {
            self.granted += 1;
            self.is_requested = false;
            self.is_outdated |= self.needs.is_outdated();
        }
        !self.is_outdated && self.missing().is_none()
    }
}

/// Returns the events that end the wait. A flow that has begun needs its permits to handle a cancellation.
pub(crate) fn awaited(has_begun: bool) -> Awaiting {
    let signals = if has_begun { Vec::new() } else { vec![SIGNAL_CANCEL] };
    Awaiting { completions: vec![COMPLETION], signals, names: Vec::new() }
}

pub(crate) fn suspension(has_begun: bool) -> RawMessage {
    let Awaiting { completions: waiting_completions, signals: waiting_signals, .. } = awaited(has_begun);
    RawMessage::new(Code::SUSPENSION, &Suspension { waiting_completions, waiting_signals, ..Suspension::default() })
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
