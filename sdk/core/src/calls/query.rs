//! Queries of indexes from outside of handlers.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;

use super::outside::decoded;
use super::{Client, Watch};
use crate::error::{CallError, NoError};
use crate::index::answer::{HitCount, HitPage, qualify_keys};
use crate::index::query::{QueryDraft, TypedQuery};
use crate::transport::{BoxFuture, Transport, TransportError};

impl Client {
    /// Requests one page of the objects that match `query`. It reflects every write that was acknowledged before.
    ///
    /// The request fails with [`CallError::Overloaded`] while the index is being built or a partition is unavailable.
    /// It fails with [`CallError::Rejected`] and code 409 if the index has other fields in the build of the node.
    /// Clients over HTTP and those of [`Client::acting_as`] reach only `public` indexes.
    pub fn find<V, Open>(&self, query: TypedQuery<V, Open>) -> QueryCall<HitPage<V>> {
        QueryCall { transport: Arc::clone(&self.transport), draft: query.draft, answer: PhantomData }
    }

    /// Like [`Client::find`], but requests the number of all matching objects.
    pub fn count<V, Open>(&self, query: TypedQuery<V, Open>) -> QueryCall<HitCount> {
        QueryCall { transport: Arc::clone(&self.transport), draft: query.draft.counting(), answer: PhantomData }
    }
}

/// The request of [`Client::find`] or [`Client::count`].
#[must_use = "a query does nothing until it is awaited or watched"]
pub struct QueryCall<T> {
    transport: Arc<dyn Transport>,
    draft: QueryDraft,
    answer: PhantomData<fn() -> T>,
}

impl<T> QueryCall<T> {
    /// Yields the current answer, and a new one whenever a commit changes it. See [`super::Request::watch`].
    pub fn watch(self) -> Watch<T, NoError> {
        let query = match self.draft.finish() {
            Ok(query) => query,
            Err(error) => return Watch::new(Box::pin(stream::iter([Err(error)]))),
        };
        let answers = self.transport.watch_index(query.clone());
        Watch::new(Box::pin(answers.map(move |answer| qualify_keys(&query, answer?))))
    }
}

impl<T: DeserializeOwned + 'static> IntoFuture for QueryCall<T> {
    type Output = Result<T, CallError<NoError>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let query = self.draft.finish().map_err(TransportError::into_call_error::<NoError>)?;
            let answer = self.transport.query_index(query.clone()).await;
            let answer = answer.and_then(|answer| qualify_keys(&query, answer));
            decoded(&answer.map_err(TransportError::into_call_error::<NoError>)?)
        })
    }
}

impl<T> fmt::Debug for QueryCall<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("QueryCall").field(&self.draft.query).finish()
    }
}
