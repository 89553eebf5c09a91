//! Sends many independent requests at once.

use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use abide_model::command::Priority;
use abide_model::id::Millis;
use abide_model::limits::BATCH_ITEMS_MAX;
use abide_model::protocol::Header;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::outside::decoded;
use super::tuples::for_each_tuple;
use super::{Client, OutsideCaller, Request};
use crate::error::{AnyError, CallError, HandlerError};
use crate::transport::{Accepted, BoxFuture, OutgoingRequest, Start, Transport, TransportError, TypedHandlers};

type RawResult = Result<Bytes, TransportError>;
type UntypedItem = Request<OutsideCaller, (), AnyError>;

/// The items of a batch: a `Vec` of requests with the same types, or a tuple of 2 to 16 requests.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the items of a batch",
    label = "pass a `Vec` of requests, or a tuple of 2 to 16",
    note = "create each request from the same client, and do not send or await it"
)]
pub trait BatchItems {
    /// One `Result` for each item, in their order.
    type Output;

    #[doc(hidden)]
    fn __untyped_items(self) -> UntypedItems<Self::Output>;
}

/// Other crates cannot name this type, so they cannot implement [`BatchItems`].
pub struct UntypedItems<T> {
    requests: Vec<UntypedItem>,
    decode: fn(&[RawResult]) -> T,
}

#[diagnostic::do_not_recommend]
impl<T: DeserializeOwned + 'static, E: HandlerError> BatchItems for Vec<Request<OutsideCaller, T, E>> {
    type Output = Vec<Result<T, CallError<E>>>;

    fn __untyped_items(self) -> UntypedItems<Self::Output> {
        UntypedItems {
            requests: self.into_iter().map(Request::untyped).collect(),
            decode: |results| results.iter().map(decode).collect(),
        }
    }
}

macro_rules! items_of_tuple {
    ($(($position:tt $value:ident $error:ident))*) => {
        #[diagnostic::do_not_recommend]
        impl<$($value: DeserializeOwned + 'static, $error: HandlerError),*> BatchItems
            for ($(Request<OutsideCaller, $value, $error>),*)
        {
            type Output = ($(Result<$value, CallError<$error>>),*);

            fn __untyped_items(self) -> UntypedItems<Self::Output> {
                UntypedItems {
                    requests: vec![$(self.$position.untyped()),*],
                    decode: |results| ($(decode(&results[$position])),*),
                }
            }
        }
    };
}

for_each_tuple!(items_of_tuple);

fn decode<T: DeserializeOwned + 'static, E: HandlerError>(result: &RawResult) -> Result<T, CallError<E>> {
    decoded(result.as_ref().map_err(|error| error.clone().into_call_error())?)
}

/// A batch whose items return `T`. See [`Client::batch`].
#[must_use = "a batch does nothing until it is sent or awaited"]
pub struct BatchCall<T> {
    transport: Arc<dyn Transport>,
    items: UntypedItems<T>,
    headers: Vec<Header>,
}

impl Client {
    /// Builds a batch of up to 1,000 requests, which share one round trip. It is not atomic.
    ///
    /// `items` is a `Vec` or a tuple. The results have the same shape, with one `Result` for each item, so check them
    /// all. Items for one object start in their order.
    ///
    /// Set idempotency keys on the items, and other options on the batch. An item fails with code 400 if it has its own
    /// header or priority, or comes from a client with another identity.
    pub fn batch<I: BatchItems>(&self, items: I) -> BatchCall<I::Output> {
        BatchCall { transport: Arc::clone(&self.transport), items: items.__untyped_items(), headers: Vec::new() }
    }
}

impl<T: 'static> BatchCall<T> {
    /// Adds a request header, which every item receives.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push(Header { key: name.into().to_ascii_lowercase(), value: value.into() });
        self
    }

    /// Like [`Request::priority`], for every item.
    pub fn priority(mut self, priority: Priority) -> Self {
        self.headers.retain(|header| header.key != Priority::HEADER);
        self.header(Priority::HEADER, priority.word())
    }

    /// Waits for all results; the same as awaiting the batch.
    #[must_use = "each item may have failed"]
    pub async fn call(self) -> T {
        let decode = self.items.decode;
        decode(&self.submit(Start::Now, |transport, requests| transport.call_batch(requests)).await)
    }

    /// Sends the items; returns as soon as each one is durable or refused.
    #[must_use = "each item may have been refused"]
    pub async fn send(self) -> Vec<Result<Accepted, CallError<AnyError>>> {
        self.send_starting(Start::Now).await
    }

    /// Like [`BatchCall::send`], to start after `delay`. Delayed items start in any order.
    #[must_use = "each item may have been refused"]
    pub async fn send_after(self, delay: Duration) -> Vec<Result<Accepted, CallError<AnyError>>> {
        self.send_starting(Start::After(delay)).await
    }

    /// Like [`BatchCall::send_after`], to start at `time`, or at once if that is past.
    #[must_use = "each item may have been refused"]
    pub async fn send_at(self, time: Millis) -> Vec<Result<Accepted, CallError<AnyError>>> {
        self.send_starting(Start::At(time)).await
    }

    async fn send_starting(self, start: Start) -> Vec<Result<Accepted, CallError<AnyError>>> {
        let results = self.submit(start, |transport, requests| transport.send_batch(requests)).await;
        results.into_iter().map(|result| result.map_err(TransportError::into_call_error)).collect()
    }

    /// Passes the valid items to `exchange`, and returns a result for every item.
    async fn submit<R>(
        self,
        start: Start,
        exchange: impl FnOnce(&dyn Transport, Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<R, TransportError>>>,
    ) -> Vec<Result<R, TransportError>> {
        let Self { transport, items, headers } = self;
        let count = items.requests.len();
        let typed = TypedHandlers::of_all(&items.requests);
        let mut valid = Vec::new();
        let check = |item: UntypedItem| {
            if count > BATCH_ITEMS_MAX {
                return Err(format!("a batch has up to {BATCH_ITEMS_MAX} items, not {count}"));
            }
            let request = outgoing(item, &transport, start)?;
            valid.push(OutgoingRequest { headers: headers.clone(), ..request });
            Ok(())
        };
        let checks: Vec<_> = items.requests.into_iter().map(check).collect();

        let transport = transport.for_typed_requests(typed).unwrap_or(transport);
        let mut results = exchange(&*transport, valid).await.into_iter();
        let missing = || TransportError::OutcomeUnknown { id: None, message: "the result is missing".to_owned() };
        let result = |check| match check {
            Ok(()) => results.next().ok_or_else(missing)?,
            Err(message) => Err(TransportError::Rejected { code: 400, message }),
        };
        checks.into_iter().map(result).collect()
    }
}

fn outgoing(item: UntypedItem, transport: &Arc<dyn Transport>, start: Start) -> Result<OutgoingRequest, String> {
    let (caller, request) = item.outgoing(start)?;
    if !request.headers.is_empty() {
        return Err("an item takes no header or priority: set it on the batch".to_owned());
    }
    if !Arc::ptr_eq(&caller.transport, transport) && caller.transport.identity_hash() != transport.identity_hash() {
        return Err("the item has another caller: create it from the client of the batch".to_owned());
    }
    Ok(request)
}

impl<T: 'static> IntoFuture for BatchCall<T> {
    type Output = T;
    type IntoFuture = BoxFuture<'static, T>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.call())
    }
}
