//! Deployments that are AWS Lambda functions. A function receives a whole request and returns a whole response.
//!
//! The client for AWS is an optional crate, which implements [`FunctionInvoker`].

use std::sync::Arc;
use std::time::Duration;

use abide_model::command::Next;
use abide_model::error::TOO_LARGE;
use abide_model::protocol::Failure;
use abide_sdk::host::RemoteFailure;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, Response};
use http_body_util::BodyExt as _;
use prost::Message as _;

use crate::exchange::{Exchange, failed};
use crate::frame;
use crate::message::{START, StartMessage};
use crate::throttle::Throttle;

/// Maximum size of a request or a response before compression, in bytes.
pub const BODY_BYTES_MAX: usize = 64 << 20;
/// AWS allows a function 10 s to initialise, and downloads its code before that.
pub(crate) const COLD_START_TIME: Duration = Duration::from_secs(12);

/// Returns whether the address of a deployment is an ARN instead of a URL.
#[must_use]
pub fn is_arn(address: &str) -> bool {
    address.starts_with("arn:")
}

/// A function, and the options for invoking it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FunctionTarget {
    pub arn: String,
    /// The ARN of the role to assume. Without it, the node uses its own credentials.
    pub role: Option<String>,
    /// Whether the function supports zstd.
    pub compresses: bool,
}

/// A request of the service protocol. It has no `Debug`, because its headers may be secret.
pub struct FunctionRequest {
    pub method: Method,
    pub path: String,
    pub headers: HeaderMap,
    /// The pieces of the body.
    pub body: Vec<Bytes>,
}

/// An invocation that returned no response of the service protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvokeError {
    #[error("this node was built without the feature `lambda`, which deployments on AWS Lambda need")]
    Unsupported,
    /// The node does not accept the ARN or the role.
    #[error("{0}")]
    Invalid(String),
    /// The function did not run.
    #[error("Lambda throttles the function")]
    Throttled { retry_after: Option<Duration> },
    #[error("the request exceeds the size limit of Lambda")]
    RequestTooLarge,
    #[error("the response exceeds the size limit of Lambda: store large values elsewhere")]
    ResponseTooLarge,
    #[error("{0}")]
    Failed(String),
}

/// The client for AWS Lambda.
pub trait FunctionInvoker: Send + Sync {
    /// Checks `target` without a request.
    ///
    /// # Errors
    /// Returns [`InvokeError::Invalid`] for a malformed ARN or a role that is not allowed.
    fn check(&self, target: &FunctionTarget) -> Result<(), InvokeError>;

    /// Invokes the function once, and returns its decompressed response.
    fn invoke<'a>(
        &'a self,
        target: &'a FunctionTarget,
        request: FunctionRequest,
    ) -> BoxFuture<'a, Result<Response<Bytes>, InvokeError>>;
}

/// The function of one endpoint.
pub(crate) struct FunctionLink {
    target: FunctionTarget,
    /// Without it, each attempt fails and names the missing feature.
    invoker: Option<Arc<dyn FunctionInvoker>>,
    throttle: Throttle,
}

impl FunctionLink {
    pub(crate) fn new(target: FunctionTarget, invoker: Option<Arc<dyn FunctionInvoker>>) -> Self {
        Self { target, invoker, throttle: Throttle::default() }
    }

    pub(crate) async fn invoke(&self, request: FunctionRequest) -> Result<Response<Bytes>, InvokeError> {
        self.invoker.as_ref().ok_or(InvokeError::Unsupported)?.invoke(&self.target, request).await
    }

    /// Sends the request of `exchange`, whose outbox is closed. A throttled request is repeated within the attempt.
    pub(crate) async fn exchange(&self, exchange: &Exchange) -> Result<Response<Bytes>, RemoteFailure> {
        let mut body = read_request(exchange).await?;
        loop {
            let slot = self.throttle.admit().await;
            // The request identity expires, so each repetition is signed again.
            let mut headers = exchange.endpoint.signed_headers(&exchange.route.path, exchange.key.as_deref());
            exchange.add_headers(&mut headers);
            let path = exchange.route.path.clone();
            match self.invoke(FunctionRequest { method: Method::POST, path, headers, body: body.clone() }).await {
                Ok(response) => {
                    slot.succeeded();
                    return Ok(response);
                }
                Err(InvokeError::Throttled { retry_after }) => slot.throttled(&self.target.arn, retry_after),
                Err(InvokeError::RequestTooLarge) => omit_state(&mut body)?,
                Err(error @ InvokeError::ResponseTooLarge) => return Err(paused(error.to_string())),
                Err(error) => return Err(failed(error.to_string())),
            }
        }
    }
}

/// Takes the pieces from the outbox. They keep the attempt's memory charged while they are alive.
async fn read_request(exchange: &Exchange) -> Result<Vec<Bytes>, RemoteFailure> {
    let mut stream = exchange.outbox.body();
    let mut pieces = Vec::new();
    let mut bytes = 0;
    while let Some(Ok(frame)) = stream.frame().await {
        let piece = frame.into_data().unwrap_or_default();
        bytes += piece.len();
        pieces.push(piece);
        while bytes > BODY_BYTES_MAX {
            omit_state(&mut pieces)?;
            bytes = pieces.iter().map(Bytes::len).sum();
        }
    }
    Ok(pieces)
}

/// Removes the state from an oversized request, so that the SDK reads it lazily. Fails if the request has no state.
fn omit_state(pieces: &mut [Bytes]) -> Result<(), RemoteFailure> {
    let without_state = |first: &Bytes| {
        let (start, journal) = frame::split_first(first)?;
        let start = StartMessage::decode(start).ok().filter(|start| !start.state_map.is_empty())?;
        let lazy = StartMessage { state_map: Vec::new(), partial_state: true, ..start };
        Some([frame::encode_message(START, &lazy), journal].concat())
    };
    pieces[0] = pieces.first().and_then(without_state).ok_or_else(|| oversized_request(pieces))?.into();
    Ok(())
}

fn oversized_request(pieces: &[Bytes]) -> RemoteFailure {
    let entries: Vec<usize> = pieces.iter().flat_map(|piece| frame::sizes(piece)).skip(1).collect();
    let journal: usize = entries.iter().sum();
    let (index, largest) = entries.into_iter().enumerate().max_by_key(|(_, bytes)| *bytes).unwrap_or_default();
    paused(format!(
        "{}: the journal has at least {journal} bytes, of which entry {index} has {largest}",
        InvokeError::RequestTooLarge
    ))
}

/// Pauses the invocation, because each retry would cost money and fail again.
fn paused(text: String) -> RemoteFailure {
    RemoteFailure { failure: Failure::coded(413, TOO_LARGE, text), next: Some(Next::Pause(true)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::discover;
    use crate::reach::Reach;
    use crate::{CallerSettings, Endpoint};

    #[tokio::test]
    async fn function_without_an_invoker_names_the_feature() {
        let target = FunctionTarget { arn: "arn:f".to_owned(), role: None, compresses: false };
        let reach = Reach { loopback: false, private: false };
        let endpoint = Endpoint::function(
            target,
            &[],
            CallerSettings { reach, identity: None, functions: None, rules: Default::default() },
        );
        let error = discover(&endpoint.unwrap()).await.unwrap_err();
        assert!(error.to_string().contains("the feature `lambda`"), "{error}");
    }
}
