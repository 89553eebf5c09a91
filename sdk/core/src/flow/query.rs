//! The queries of a flow. Each is a step, so a replay gets the journaled answer.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use abide_model::protocol::scope::{self, Scope};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Flow;
use crate::entity::Keyed;
use crate::error::{StepError, Terminal};
use crate::index::answer::{HitCount, HitPage, KeyPage, qualify_keys};
use crate::index::query::{QueryDraft, TypedQuery};
use crate::index::source::{QuerySlot, QuerySource};
use crate::retry::RetryPolicy;
use crate::transport::TransportError;

/// The longest delay between two tries of a query.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(10);

impl Flow {
    /// Returns one page of the objects that match `query`, and journals it like a step.
    ///
    /// The query sees this flow's earlier changes of its state. It holds no keys, so the handler that acts on a hit
    /// must check the condition again. The step is retried without a limit while its index is being built or a
    /// partition has no leader. Use [`Flow::timeout`] to bound that wait.
    ///
    /// # Errors
    /// [`Terminal`] with code 400 for an invalid value, limit or cursor, and 404 for an index that no node has added.
    pub fn find<V: Serialize + DeserializeOwned + 'static, Open>(
        &self,
        query: TypedQuery<V, Open>,
    ) -> impl Future<Output = Result<HitPage<V>, Terminal>> + Unpin + use<V, Open> {
        self.query_step::<HitPage<V>>("find", query.draft)
    }

    /// Like [`Flow::find`], but returns the number of all matching objects.
    ///
    /// # Errors
    /// Fails like [`Flow::find`].
    pub fn count<V, Open>(
        &self,
        query: TypedQuery<V, Open>,
    ) -> impl Future<Output = Result<HitCount, Terminal>> + Unpin + use<V, Open> {
        self.query_step::<HitCount>("count", query.draft.counting())
    }

    /// Returns up to 1,000 keys of `T` that have state, in this flow's scope. It needs no index.
    ///
    /// Pass `None` for the first page, and then each page's [`KeyPage::next`]. The page is journaled and retried like
    /// that of [`Flow::find`].
    ///
    /// # Errors
    /// [`Terminal`] if the flow is cancelled.
    pub fn keys<T: Keyed>(
        &self,
        after: Option<String>,
    ) -> impl Future<Output = Result<KeyPage, Terminal>> + Unpin + use<T> {
        let slot = self.replay.borrow().facts.queries.clone();
        let scope = self.own_scope();
        let list = move || async move {
            let page = source(slot)?.keys(T::NAME, scope, after);
            page.await.map_err(step_error)
        };
        self.run(&format!("keys {}", T::NAME), list).retry(retry_policy()).interruptible()
    }

    fn query_step<T: Serialize + DeserializeOwned + 'static>(
        &self,
        verb: &str,
        mut draft: QueryDraft,
    ) -> impl Future<Output = Result<T, Terminal>> + Unpin + use<T> {
        let name = format!("{verb} {}.{}", draft.query.service, draft.query.index);
        let slot = self.replay.borrow().facts.queries.clone();
        draft.query.scope = draft.query.scope.take().or_else(|| self.own_scope());
        self.run(&name, move || run_query::<T>(slot, draft)).retry(retry_policy()).interruptible()
    }

    fn own_scope(&self) -> Option<String> {
        let replay = self.replay.borrow();
        match &replay.facts.key {
            // A call with a qualified key has no header.
            Some(key) => Scope::split(key).map(|(scope, _)| scope.name().to_owned()),
            None => replay.facts.headers.iter().find(|it| it.key == scope::HEADER).map(|it| it.value.clone()),
        }
    }
}

/// A backfill can outlast the handler's policy, and it ends without an operator.
fn retry_policy() -> RetryPolicy {
    RetryPolicy::forever().max_interval(RETRY_INTERVAL_MAX)
}

async fn run_query<T: DeserializeOwned>(slot: Option<Rc<QuerySlot>>, draft: QueryDraft) -> Result<T, StepError> {
    let query = draft.finish().map_err(step_error)?;
    let answer = source(slot)?.query(query.clone());
    let answer = answer.await.and_then(|answer| qualify_keys(&query, answer)).map_err(step_error)?;
    // Another build may have stored a variant that this one lacks, so a deploy can resolve the failure.
    serde_json::from_slice(&answer)
        .map_err(|error| crate::redact::without_value(&error.to_string()))
        .map_err(|error| StepError::retryable(format!("a stored value does not fit this build's type: {error}")))
}

pub(super) fn source(slot: Option<Rc<QuerySlot>>) -> Result<Arc<dyn QuerySource>, StepError> {
    slot.and_then(|slot| slot.source()).ok_or_else(|| StepError::retryable("the node is starting or stopping"))
}

fn step_error(error: TransportError) -> StepError {
    match error {
        // The index has other fields in this node's build, so a deploy can resolve the failure.
        TransportError::Rejected { code: 409, message } => StepError::retryable(message),
        TransportError::Rejected { code, message } if code < 500 => StepError::terminal(code, message),
        TransportError::NotFound { message } => StepError::terminal(404, message),
        TransportError::Overloaded { message, .. } => StepError::retryable(message),
        other => StepError::retryable(other),
    }
}
