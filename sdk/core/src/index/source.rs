//! Connects flows with the engine of their node.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};

use abide_model::id::InvocationId;
use abide_model::index::IndexQuery;
use bytes::Bytes;

use super::answer::KeyPage;
use crate::transport::{BoxFuture, TransportError};

/// One use of an invocation id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowIncarnation {
    /// The invocation.
    pub id: InvocationId,
    /// As [`abide_model::table::InvocationRow::incarnation`].
    pub incarnation: u64,
}

/// Answers the queries of flows. Any executor can poll the futures.
pub trait QuerySource: Send + Sync {
    /// Returns the JSON of a page or a count.
    fn query(&self, query: IndexQuery) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Returns the qualified keys of one scope that sort after `after`.
    fn keys(
        &self,
        service: &'static str,
        scope: Option<String>,
        after: Option<String>,
    ) -> BoxFuture<'static, Result<KeyPage, TransportError>>;

    /// Returns the `flows` that have not ended. The read is linearizable.
    fn unfinished(
        &self,
        flows: Vec<FlowIncarnation>,
    ) -> BoxFuture<'static, Result<BTreeSet<FlowIncarnation>, TransportError>>;

    /// Returns the cluster's id and founding time, once the node knows them. The text changes at every restore.
    fn founding(&self) -> Option<String>;
}

/// The [`QuerySource`] of one host. Clones share it.
///
/// It starts empty, because the host starts before the engine. It is weak, because the engine refers to the host.
#[derive(Clone, Debug, Default)]
pub struct QuerySlot(Arc<OnceLock<Weak<dyn QuerySource>>>);

impl QuerySlot {
    /// Sets the source, unless the slot has one.
    pub fn connect<S: QuerySource + 'static>(&self, source: &Arc<S>) {
        let source: Weak<S> = Arc::downgrade(source);
        self.0.get_or_init(|| source as Weak<dyn QuerySource>);
    }

    pub(crate) fn source(&self) -> Option<Arc<dyn QuerySource>> {
        self.0.get()?.upgrade()
    }
}
