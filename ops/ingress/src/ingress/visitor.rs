//! Admits visitors, which are callers without a credential on a node that requires tokens.
//!
//! They reach only the handlers and indexes with the option `anonymous`. All other paths get the same refusal, so a
//! visitor cannot tell which of them exist.

use std::sync::Arc;

use abide_access::Denial;
use abide_engine::cluster::AnonymousQuota;
use abide_engine::engine::Engine;
use abide_engine::request::anonymous;
use abide_model::command::{Outcome, OutcomeKind};
use abide_model::error::STATE_MISMATCH;
use abide_model::protocol::CODE_METADATA;
use abide_sdk::host::IndexDeclaration;
use http::request::Parts;

use super::directory::HandlerDirectory;
use super::error::IngressError;
use super::path::{IndexPath, IngressRoute, InvokePath};
use super::{IngressState, query_token};
use crate::shares::Shares;

/// Maximum size of a visitor's body, in bytes. It fits the longest list of subscriptions.
const BODY_BYTES_MAX: u64 = 256 << 10;

/// The limits that all visitors of a node share.
pub(super) struct VisitorLimits {
    quota: AnonymousQuota,
    /// Half of the node's slots, so that callers with a token keep the others.
    pub(super) watcher_slots: Arc<Shares>,
}

impl VisitorLimits {
    /// Returns `None` if the node serves nothing to visitors. Only native code opts in, so that never changes.
    pub(super) fn new(engine: &Engine, rate: u32, watchers_max: usize) -> Option<Self> {
        let has_handler = engine.registry().bound().any(|code| {
            let service = code.descriptor();
            (0..service.handlers.len()).any(|handler| anonymous::opens_handler(service, handler))
        });
        let has_index = engine.indexes().declared().iter().any(|index| is_anonymous(engine, index));
        (rate > 0 && (has_handler || has_index))
            .then(|| Self { quota: AnonymousQuota::new(rate), watcher_slots: Shares::new(watchers_max / 2) })
    }
}

fn is_anonymous(engine: &Engine, index: &IndexDeclaration) -> bool {
    let service = engine.registry().get(&index.definition.service);
    service.is_some_and(|service| anonymous::opens_index(service.descriptor(), index))
}

fn is_anonymous_call(directory: &HandlerDirectory, path: &InvokePath<'_>) -> bool {
    let InvokePath { mut service, mut handler, send, .. } = path.clone();
    directory.use_stored_names(&mut service, Some(&mut handler));
    !send && directory.get(&service).and_then(|found| found.handler(&handler)).is_some_and(|found| found.is_anonymous)
}

/// Removes the text for an unreadable state, because it describes that state.
pub(super) fn conceal(outcome: &mut Outcome) {
    let Some(OutcomeKind::Failure(failure)) = &mut outcome.kind else { return };
    if failure.has_code(STATE_MISMATCH) {
        failure.message = "the handler has failed; callers with a token receive the cause".into();
        failure.metadata.retain(|fact| fact.key == CODE_METADATA);
    }
}

fn needs_token(message: impl Into<String>) -> IngressError {
    IngressError::Denied(Denial::unauthenticated(message))
}

impl IngressState {
    /// A request with an invalid credential is no visitor, because its client must learn that it needs a new one.
    pub(super) fn is_visitor(&self, head: &Parts) -> bool {
        self.visitors.is_some()
            && self.authenticator.is_required()
            && abide_access::bearer(&head.headers).is_none()
            && query_token::credential(head).is_none()
    }

    /// Checks and counts a visitor's request or subscription. `route` is `None` for an invalid path, and `body_bytes`
    /// for a body of unknown length.
    pub(super) fn admit_visitor(
        &self,
        directory: &HandlerDirectory,
        route: Option<&IngressRoute<'_>>,
        body_bytes: Option<u64>,
    ) -> Result<(), IngressError> {
        let is_open = match route {
            Some(IngressRoute::Invoke(path)) => is_anonymous_call(directory, path),
            Some(IngressRoute::Index(path)) => self.is_anonymous_index(path),
            // Each of its subscriptions passes here too.
            Some(IngressRoute::Live) => true,
            _ => false,
        };
        let Some(limits) = self.visitors.as_ref().filter(|_| is_open) else {
            return Err(needs_token("a token is required; send it as `Authorization: Bearer TOKEN`"));
        };
        if body_bytes.is_none_or(|bytes| bytes > BODY_BYTES_MAX) {
            return Err(needs_token(format!(
                "without a token, a body needs a `content-length` of at most {BODY_BYTES_MAX} bytes"
            )));
        }
        Ok(limits.quota.count_request()?)
    }

    pub(super) fn is_anonymous_index(&self, path: &IndexPath<'_>) -> bool {
        let service = self.engine.registry().stored_name(&path.service);
        self.engine.indexes().declared().iter().any(|index| {
            index.definition.service == service
                && index.definition.name == path.index
                && is_anonymous(&self.engine, index)
        })
    }
}
