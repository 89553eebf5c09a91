//! The client of programs that are not handlers.

use std::fmt;
use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use abide_model::id::{AwakeableId, InvocationId, Millis};
use abide_model::protocol::{Failure, SignalResult, Value};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Callable, Caller, Request, UNENCODABLE};
use crate::entity::{Object, Service, Workflow};
use crate::error::{AnyError, CallError, HandlerError, NoError};
use crate::transport::{Accepted, BoxFuture, OutgoingRequest, Start, Stop, Transport, TransportError};
use crate::wire;

/// Calls handlers through a [`Transport`]. Cloning is cheap.
///
/// `Running::client` and `World::client` return one. Other processes pass an `HttpTransport` to [`Client::new`].
///
/// The client inside a node's process is trusted, so its typed requests also reach `private` handlers. Those of
/// [`Client::call_raw`], of [`Client::acting_as`] and of a client over HTTP fail there with code 400.
///
/// ```no_run,standalone_crate
/// # extern crate abide_sdk as abide;
/// # use abide::prelude::*;
/// # #[object]
/// # struct Account { balance: u64 }
/// # #[handlers]
/// # impl Account { fn deposit(&mut self, _cx: &mut Turn, n: u64) -> u64 { self.balance += n; self.balance } }
/// # async fn pay(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let account = client.object::<Account>("alice");
/// // A call waits for the result. The key makes it safe to repeat.
/// let balance = account.deposit(30).idempotency_key("payment-17").await?;
/// // A send waits only until the request is stored.
/// account.deposit(5).send().await?;
/// # Ok(()) }
/// # fn main() {}
/// ```
#[derive(Clone)]
pub struct Client {
    pub(super) transport: Arc<dyn Transport>,
}

/// The caller of a [`Client`].
#[derive(Clone)]
pub struct OutsideCaller {
    pub(super) transport: Arc<dyn Transport>,
}

impl Caller for OutsideCaller {}

impl Client {
    /// Creates a client that uses `transport`.
    #[must_use]
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        Self { transport }
    }

    /// Returns a client that reaches what the ingress serves to the verified caller `name`. That caller has the role
    /// `invoke` and these `claims`. The program vouches for it, so authenticate the user first.
    ///
    /// The options `private`, `require` and `authorize` apply to all its requests, including those that name an
    /// invocation by its id.
    ///
    /// # Errors
    /// [`TransportError::Unsupported`] for a client over HTTP, and [`TransportError::Rejected`] for an empty name.
    pub fn acting_as(&self, name: &str, claims: &[&str]) -> Result<Self, TransportError> {
        if name.is_empty() {
            return Err(TransportError::Rejected { code: 400, message: "a caller's name may not be empty".to_owned() });
        }
        self.transport.acting_as(name, claims).map(Self::new)
    }

    /// Returns a client whose requests all reach `private` handlers. Never let a user choose its names or ids.
    ///
    /// A client that [acts as a caller](Client::acting_as) stays subject to `require` and `authorize`. A client over
    /// HTTP gains nothing, because the ingress serves no private handler.
    ///
    /// ```no_run,standalone_crate
    /// # extern crate abide_sdk as abide;
    /// # async fn close(client: abide::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// client.allow_private().call_raw("Ledger", Some("2027"), "close", &()).await?;
    /// # Ok(()) }
    /// # fn main() {}
    /// ```
    #[must_use]
    pub fn allow_private(&self) -> Self {
        self.transport.allow_private().map_or_else(|| self.clone(), Self::new)
    }

    /// Returns a client for the object `T` with this key.
    #[must_use]
    pub fn object<T: Object + Callable>(&self, key: impl Into<String>) -> T::Client<OutsideCaller> {
        T::client(self.caller(), Some(key.into()))
    }

    /// Returns a client for the service `T`.
    #[must_use]
    pub fn service<T: Service + Callable>(&self) -> T::Client<OutsideCaller> {
        T::client(self.caller(), None)
    }

    /// Returns a client for the workflow `T` with this key. A second send of `run` changes nothing,
    /// and a second call fails with 409. Use [`Client::workflow_handle`] to get the result.
    #[must_use]
    pub fn workflow<T: Workflow + Callable>(&self, key: impl Into<String>) -> T::Client<OutsideCaller> {
        T::client(self.caller(), Some(key.into()))
    }

    /// Returns a handle to the `run` of workflow `T` with this key, even if it has not started.
    #[must_use]
    pub fn workflow_handle<T: Workflow>(&self, key: impl AsRef<str>) -> InvocationClient {
        self.invocation(InvocationId::workflow(T::NAME, key.as_ref()))
    }

    /// Returns a client for an awakeable; see [`crate::Flow::awakeable`].
    #[must_use]
    pub fn awakeable(&self, id: AwakeableId) -> AwakeableClient {
        AwakeableClient { id, transport: Arc::clone(&self.transport) }
    }

    /// Builds an untyped request, for a service that is not known at compile time.
    ///
    /// The names may come from a user, so the request fails with code 400 for a private handler. To call one, use a
    /// typed request or [`Client::allow_private`].
    pub fn call_raw(
        &self,
        service: &str,
        key: Option<&str>,
        handler: &str,
        argument: &impl Serialize,
    ) -> Request<OutsideCaller, serde_json::Value, AnyError> {
        Request::new(self.caller(), service, key.map(str::to_owned), handler, Some(argument))
    }

    /// Returns a client for an invocation.
    #[must_use]
    pub fn invocation(&self, id: InvocationId) -> InvocationClient {
        InvocationClient { id, transport: Arc::clone(&self.transport) }
    }

    pub(super) fn caller(&self) -> OutsideCaller {
        OutsideCaller { transport: Arc::clone(&self.transport) }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl<T, E> Request<OutsideCaller, T, E>
where
    T: DeserializeOwned + 'static,
    E: HandlerError + 'static,
{
    /// Waits for the result; the same as awaiting the request.
    ///
    /// # Errors
    /// Returns the handler's error, or the reason why the call failed.
    pub async fn call(self) -> Result<T, CallError<E>> {
        self.await
    }

    /// Sends the request; returns as soon as it is durable.
    ///
    /// # Errors
    /// Fails if the request was refused or its outcome is unknown.
    pub async fn send(self) -> Result<Accepted, CallError<E>> {
        self.send_starting(Start::Now).await
    }

    /// Like [`Request::send`], to start after `delay`.
    ///
    /// # Errors
    /// Fails if the request was refused or its outcome is unknown.
    pub async fn send_after(self, delay: Duration) -> Result<Accepted, CallError<E>> {
        self.send_starting(Start::After(delay)).await
    }

    /// Like [`Request::send`], to start at `time`, or at once if that is past.
    ///
    /// # Errors
    /// Fails if the request was refused or its outcome is unknown.
    pub async fn send_at(self, time: Millis) -> Result<Accepted, CallError<E>> {
        self.send_starting(Start::At(time)).await
    }

    async fn send_starting(self, start: Start) -> Result<Accepted, CallError<E>> {
        let (caller, request) = self.outgoing(start).map_err(rejected)?;
        caller.transport.send(request).await.map_err(TransportError::into_call_error)
    }

    pub(super) fn outgoing(self, start: Start) -> Result<(OutsideCaller, OutgoingRequest), String> {
        let input = self.input.and_then(wire::Encoded::lossless);
        let input = input.map_err(|reason| format!("{UNENCODABLE}{reason}"))?;
        let target = self.target;
        let request = OutgoingRequest {
            service: target.service,
            key: target.key,
            handler: target.handler,
            input,
            idempotency_key: self.idempotency_key,
            headers: self.headers,
            start,
        };
        let typed = if self.typed.is_empty() { None } else { self.caller.transport.for_typed_requests(self.typed) };
        Ok((typed.map_or(self.caller, |transport| OutsideCaller { transport }), request))
    }
}

impl<T, E> IntoFuture for Request<OutsideCaller, T, E>
where
    T: DeserializeOwned + 'static,
    E: HandlerError + 'static,
{
    type Output = Result<T, CallError<E>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let outgoing = self.outgoing(Start::Now);
        Box::pin(async move {
            let (caller, request) = outgoing.map_err(rejected)?;
            let bytes = caller.transport.call(request).await.map_err(TransportError::into_call_error)?;
            decoded(&bytes)
        })
    }
}

/// Reads the result of an invocation, signals it or stops it.
#[derive(Clone)]
pub struct InvocationClient {
    id: InvocationId,
    transport: Arc<dyn Transport>,
}

impl InvocationClient {
    /// Waits for the result.
    ///
    /// # Errors
    /// Returns the invocation's failure, or the reason why its result is unavailable. See [`CallError::typed`].
    pub async fn attach<T>(&self) -> Result<T, CallError<AnyError>>
    where
        T: DeserializeOwned + 'static,
    {
        let bytes = self.transport.attach(self.id).await.map_err(TransportError::into_call_error)?;
        decoded(&bytes)
    }

    /// Returns the result, or `None` if the invocation has not finished.
    ///
    /// # Errors
    /// Returns the invocation's failure, or the reason why its result is unavailable.
    pub async fn output<T>(&self) -> Result<Option<T>, CallError<AnyError>>
    where
        T: DeserializeOwned + 'static,
    {
        let bytes = self.transport.output(self.id).await.map_err(TransportError::into_call_error)?;
        bytes.map(|bytes| decoded(&bytes)).transpose()
    }
}

impl InvocationClient {
    /// Returns the invocation's id.
    #[must_use]
    pub fn id(&self) -> InvocationId {
        self.id
    }

    /// Sends a signal, see [`crate::Flow::signal`]. An invocation that has ended or not yet started does not receive
    /// it.
    ///
    /// # Errors
    /// Fails if the signal could not be recorded.
    pub async fn signal(&self, name: impl Into<String>, value: &impl Serialize) -> Result<(), CallError<NoError>> {
        let name = name.into();
        let content = encoded(value);
        let result = SignalResult::Value(Value { content: content.map_err(rejected)? });
        let sent = self.transport.signal(self.id, name, result);
        sent.await.map_err(TransportError::into_call_error)
    }

    /// Cancels the invocation, which may then compensate. Has no effect if it has finished.
    ///
    /// # Errors
    /// Fails if the request could not be recorded. The HTTP transport does not support it; use the admin API.
    pub async fn cancel(&self) -> Result<(), CallError<NoError>> {
        self.transport.stop(self.id, Stop::Cancel).await.map_err(TransportError::into_call_error)
    }

    /// Ends the invocation and its callees without compensation. Has no effect if it has finished.
    ///
    /// # Errors
    /// Like [`InvocationClient::cancel`].
    pub async fn kill(&self) -> Result<(), CallError<NoError>> {
        self.transport.stop(self.id, Stop::Kill).await.map_err(TransportError::into_call_error)
    }
}

/// Completes an awakeable. The first completion wins.
#[derive(Clone)]
pub struct AwakeableClient {
    id: AwakeableId,
    transport: Arc<dyn Transport>,
}

impl AwakeableClient {
    /// Completes the awakeable with a value. Succeeds without an effect if the awakeable is unknown or no longer waits.
    ///
    /// # Errors
    /// Fails if the completion could not be recorded.
    pub async fn resolve(&self, value: &impl Serialize) -> Result<(), CallError<NoError>> {
        let content = encoded(value);
        self.complete(SignalResult::Value(Value { content: content.map_err(rejected)? })).await
    }

    /// Completes the awakeable with a failure of code 500.
    ///
    /// # Errors
    /// Fails if the completion could not be recorded.
    pub async fn reject(&self, message: impl Into<String>) -> Result<(), CallError<NoError>> {
        let failure = Failure::new(500, message);
        self.complete(SignalResult::Failure(failure)).await
    }

    async fn complete(&self, result: SignalResult) -> Result<(), CallError<NoError>> {
        let completed = self.transport.complete(self.id, result);
        completed.await.map_err(TransportError::into_call_error)
    }
}

pub(super) fn encoded(value: &impl Serialize) -> Result<Bytes, String> {
    wire::encode(value).map_err(|reason| format!("the value does not encode: {reason}"))
}

pub(super) fn rejected<E>(message: String) -> CallError<E> {
    CallError::Rejected { code: 400, message }
}

pub(super) fn decoded<T: DeserializeOwned + 'static, E>(bytes: &[u8]) -> Result<T, CallError<E>> {
    wire::decode_result(bytes).map_err(|reason| CallError::Terminal {
        code: 500,
        message: format!("the result is not a `{}`: {reason}", std::any::type_name::<T>()),
    })
}
