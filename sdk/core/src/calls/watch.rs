//! Follows the result of a read handler.

use std::fmt;
use std::future::{poll_fn, ready};
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{Stream, stream};
use serde::de::DeserializeOwned;

use super::outside::decoded;
use super::{OutsideCaller, Request};
use crate::error::{CallError, HandlerError};
use crate::transport::{BoxStream, Start, TransportError};

impl<T, E> Request<OutsideCaller, T, E>
where
    T: DeserializeOwned + 'static,
    E: HandlerError + 'static,
{
    /// Follows a read handler (`&self` with `&Read`). The stream yields the current result, and a new one whenever a
    /// commit changes it.
    ///
    /// Results are committed and never older than earlier ones. A slow reader skips to the newest. The stream continues
    /// through a failover and after errors of the handler. Any other error is its last item.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// # use abide::prelude::*;
    /// # #[object]
    /// # struct Account { balance: i64 }
    /// # #[handlers]
    /// # impl Account { fn balance(&self, _cx: &Read) -> i64 { self.balance } }
    /// async fn follow(client: &Client) {
    ///     let mut balances = client.object::<Account>("alice").balance().watch();
    ///     while let Some(Ok(balance)) = balances.next().await {
    ///         println!("{balance}");
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    pub fn watch(self) -> Watch<T, E> {
        let results = match self.outgoing(Start::Now) {
            Ok((caller, request)) => caller.transport.watch(request),
            Err(message) => Box::pin(stream::once(ready(Err(TransportError::Rejected { code: 400, message })))),
        };
        Watch::new(results)
    }
}

/// The results of a watched handler or query, see [`Request::watch`]. Dropping it ends the watch.
#[must_use = "a watch does nothing until it is polled"]
pub struct Watch<T, E> {
    results: BoxStream<Result<Bytes, TransportError>>,
    /// A transport repeats the current result when it reconnects.
    last: Option<Result<Bytes, TransportError>>,
    types: PhantomData<fn() -> (T, E)>,
}

impl<T, E> Watch<T, E> {
    pub(super) fn new(results: BoxStream<Result<Bytes, TransportError>>) -> Self {
        Self { results, last: None, types: PhantomData }
    }
}

impl<T: DeserializeOwned + 'static, E: HandlerError> Watch<T, E> {
    /// Waits for the next result. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<T, CallError<E>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<T: DeserializeOwned + 'static, E: HandlerError> Stream for Watch<T, E> {
    type Item = Result<T, CallError<E>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(result) = std::task::ready!(self.results.as_mut().poll_next(cx)) {
            if self.last.as_ref() != Some(&result) {
                self.last = Some(result.clone());
                return Poll::Ready(Some(
                    result.map_err(TransportError::into_call_error).and_then(|value| decoded(&value)),
                ));
            }
        }
        self.results = Box::pin(stream::empty());
        Poll::Ready(None)
    }
}

impl<T, E> fmt::Debug for Watch<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
