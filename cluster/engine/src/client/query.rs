//! Live queries of indexes, with the answers and errors of the SDK.

use abide_model::index::IndexQuery;
use abide_sdk::client::{BoxStream, TransportError};
use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};

use crate::engine::{Indexes, LiveQuery, QueryCaller};
use crate::request::client_error::refused_query;

pub(super) fn watch(
    indexes: Indexes,
    query: IndexQuery,
    caller: QueryCaller,
) -> BoxStream<Result<Bytes, TransportError>> {
    let subscribed =
        stream::once(async move { indexes.watch(query, caller).await.map(answers).map_err(refused_query) });
    Box::pin(subscribed.try_flatten())
}

fn answers(live: LiveQuery) -> BoxStream<Result<Bytes, TransportError>> {
    Box::pin(stream::try_unfold(live, |mut live| async move {
        let answer = live.next().await.map_err(refused_query);
        answer.map(|answer| Some((answer, live)))
    }))
}
