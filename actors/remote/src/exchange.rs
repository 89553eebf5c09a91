//! The request and the response of one attempt (service protocol §3.3).
//!
//! The request stays open, so the deployment receives results as they arrive. After a period of inactivity the node
//! ends the request, which asks the deployment to suspend. A deployment that does not suspend is disconnected. After a
//! suspension, the next attempt starts when an awaited result arrives.

use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use abide_model::causes::with_causes;
use abide_model::command::Next;
use abide_model::error::TOO_LARGE;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_sdk::host::RemoteFailure;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, header};

use crate::body::{ExchangeError, ResponseBody};
use crate::endpoint::{Address, Endpoint, HttpAddress};
use crate::frame::{Decoder, OversizedMessage, ProtocolFrame};
use crate::function::FunctionLink;
use crate::gate::PermitNeeds;
use crate::manifest::AttemptSettings;
use crate::outbox::RequestQueue;
use crate::timeouts::RequestTimeouts;

const RUNNING_HINT: &str = "the handler may still be running";
/// The TypeScript SDK 1.17 registers on Node.js 20. It then sends the headers of each response, but no message.
const NO_MESSAGE_HINT: &str = "the handler may still be running, or the TypeScript SDK needs Node.js 22";
const FUNCTION_HINT: &str = "the function may still be running, or Lambda throttles it";

/// The data that all requests to one handler share.
pub(crate) struct HandlerRoute {
    pub(crate) service: String,
    pub(crate) handler: String,
    /// `/invoke/SERVICE/HANDLER`.
    pub(crate) path: String,
    /// The path at the deployment's address. The first request over HTTP builds it.
    pub(crate) uri: OnceLock<Result<Uri, String>>,
}

pub(crate) struct Exchange {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) route: Arc<HandlerRoute>,
    pub(crate) id: InvocationId,
    pub(crate) key: Option<String>,
    /// The type of both bodies, which names the protocol version.
    pub(crate) content_type: HeaderValue,
    /// The headers that describe this invocation.
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) outbox: RequestQueue,
    pub(crate) settings: AttemptSettings,
    /// The permits that a flow needs before its request is sent.
    pub(crate) permits: Option<Box<PermitNeeds>>,
}

/// The body of a successful response.
pub(crate) struct MessageStream {
    body: ResponseBody,
    decoder: Decoder,
    timeouts: RequestTimeouts,
    /// Explains a silence at this point of the response.
    hint: &'static str,
}

impl MessageStream {
    /// See [`ResponseBody::flush_request`].
    pub(crate) fn flush_request(&mut self, cx: &mut Context<'_>) {
        self.body.flush_request(cx);
    }

    /// See [`ResponseBody::drain`].
    pub(crate) fn drain(self) {
        self.body.drain();
    }
}

impl Exchange {
    /// Sends the request, and checks the head of the response.
    pub(crate) async fn open(&self) -> Result<MessageStream, RemoteFailure> {
        let mut timeouts = RequestTimeouts::default();
        let response = match &self.endpoint.address {
            Address::Http(address) => self.send(address, &mut timeouts).await?,
            // Boxed, so that attempts over HTTP do not carry its state.
            Address::Function(function) => Box::pin(self.invoke(function, &mut timeouts)).await?,
        };
        timeouts.restart();
        if self.endpoint.seems_frozen.load(Ordering::Relaxed) {
            self.endpoint.seems_frozen.store(false, Ordering::Relaxed);
        }

        let (head, body) = response.into_parts();
        if let Err(failure) = self.check_head(head.status, &head.headers) {
            // Some SDKs end a refusal only after the request.
            self.outbox.discard_unsent();
            self.outbox.close();
            body.drain();
            return Err(failure);
        }
        self.outbox.answered();
        Ok(MessageStream { body, decoder: Decoder::default(), timeouts, hint: NO_MESSAGE_HINT })
    }

    fn check_head(&self, status: StatusCode, headers: &HeaderMap) -> Result<(), RemoteFailure> {
        if status != StatusCode::OK {
            return Err(refused(status, headers));
        }
        let found = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
        let expected = self.content_type.as_bytes();
        if found != expected {
            let [found, expected] = [found, expected].map(String::from_utf8_lossy);
            return Err(failed(format!("the deployment answered with content type `{found}`, not `{expected}`")));
        }
        Ok(())
    }

    /// Adds the headers of the protocol. They replace additional headers of the same name.
    pub(crate) fn add_headers(&self, request: &mut HeaderMap) {
        request.insert(header::CONTENT_TYPE, self.content_type.clone());
        request.insert(header::ACCEPT, self.content_type.clone());
        for (name, value) in &self.headers {
            request.insert(name, value.clone());
        }
    }

    /// Invokes a function and waits for its whole response.
    async fn invoke(
        &self,
        function: &FunctionLink,
        timeouts: &mut RequestTimeouts,
    ) -> Result<Response<ResponseBody>, RemoteFailure> {
        tokio::select! {
            biased;
            response = function.exchange(self) => Ok(response?.map(|body| ResponseBody::Whole(Some(body)))),
            () = poll_fn(|cx| timeouts.poll(self, FUNCTION_HINT, cx)) => {
                let abort = self.settings.abort;
                Err(failed(format!("the function did not answer within the abort timeout of {abort:?}: {FUNCTION_HINT}")))
            }
        }
    }

    /// Sends the request and waits for the response headers.
    async fn send(
        &self,
        address: &HttpAddress,
        timeouts: &mut RequestTimeouts,
    ) -> Result<Response<ResponseBody>, RemoteFailure> {
        let HandlerRoute { path, uri, .. } = &*self.route;
        let uri = uri.get_or_init(|| address.uri(path)).as_ref().map_err(failed)?;
        let mut fresh = false;
        loop {
            let channel = self.endpoint.channel(address, fresh).await.map_err(|error| failed(error.to_string()))?;
            let is_reused = channel.is_reused;
            let mut request = channel.head(Method::POST, uri, self.endpoint.signed_headers(path, self.key.as_deref()));
            self.add_headers(request.headers_mut());

            // The Go and Java SDKs send their headers only when the handler first awaits.
            let sent = tokio::select! {
                biased;
                sent = channel.send(request, &self.outbox) => sent,
                () = poll_fn(|cx| timeouts.poll(self, NO_MESSAGE_HINT, cx)) => {
                    return Err(failed(format!(
                        "the deployment sent no response headers within the abort timeout of {:?}: {NO_MESSAGE_HINT}",
                        self.settings.abort
                    )));
                }
            };
            match sent {
                Ok(response) => return Ok(response),
                Err(error @ ExchangeError::Frozen) => return Err(self.frozen(&error)),
                // The server may have closed the pooled connection unnoticed.
                Err(_) if is_reused && self.outbox.rewind() => fresh = true,
                Err(error) => return Err(failed(format!("the connection failed: {}", with_causes(&error)))),
            }
            timeouts.restart();
        }
    }

    /// Returns the deployment's next message.
    pub(crate) fn poll_next(
        &self,
        response: &mut MessageStream,
        cx: &mut Context<'_>,
    ) -> Poll<Result<ProtocolFrame, RemoteFailure>> {
        let MessageStream { body, decoder, timeouts, hint } = response;
        loop {
            if let Some(frame) = decoder.next().map_err(too_large)? {
                *hint = RUNNING_HINT;
                return Poll::Ready(Ok(frame));
            }
            let Poll::Ready(data) = body.poll_data(cx) else {
                ready!(timeouts.poll(self, hint, cx));
                let abort = self.settings.abort;
                return Poll::Ready(Err(failed(format!("the handler did not suspend within {abort:?}: {hint}"))));
            };

            let failure = match data {
                Some(Ok(bytes)) => {
                    timeouts.restart();
                    decoder.push(&bytes);
                    continue;
                }
                None if decoder.is_partial() => failed("the response ended within a message"),
                None => failed("the response ended before the handler did"),
                Some(Err(error @ ExchangeError::Frozen)) => self.frozen(&error),
                // HTTP/1.1 has no pings.
                Some(Err(error)) if timeouts.waited() >= self.endpoint.ping_timeout() => self.frozen(&error),
                Some(Err(error)) => failed(format!("the response broke off: {}", with_causes(&error))),
            };
            return Poll::Ready(Err(failure));
        }
    }

    /// Explains a connection that failed after a long silence.
    fn frozen(&self, error: &ExchangeError) -> RemoteFailure {
        self.endpoint.seems_frozen.store(true, Ordering::Relaxed);
        failed(format!(
            "the connection ended after more than {:?} of silence ({}): the process may be frozen, or a handler blocks it \
             and needs a longer inactivity timeout",
            self.endpoint.ping_timeout(),
            with_causes(error)
        ))
    }
}

pub(crate) fn failed(text: impl Into<String>) -> RemoteFailure {
    Failure::new(500, text).into()
}

/// Fails the invocation for an oversized entry, because a retry would send it again. A garbled response fails only the
/// attempt.
fn too_large(error: OversizedMessage) -> RemoteFailure {
    let next = error.is_journal_entry().then_some(Next::Fail(true));
    RemoteFailure { failure: Failure::coded(413, TOO_LARGE, error.to_string()), next }
}

/// Converts a status other than 200 into the attempt's failure (service protocol §2.1).
fn refused(status: StatusCode, headers: &HeaderMap) -> RemoteFailure {
    let text = match status {
        StatusCode::NOT_FOUND => "the deployment does not have the handler any more: register it again".to_owned(),
        StatusCode::UNSUPPORTED_MEDIA_TYPE => {
            "the deployment does not speak this version of the service protocol: register it again".to_owned()
        }
        StatusCode::PAYLOAD_TOO_LARGE => "the journal and state exceed the deployment's size limit".to_owned(),
        StatusCode::UNAUTHORIZED => "the deployment requires a request identity or other credentials".to_owned(),
        status => format!("the deployment answered {status}"),
    };
    let text_of = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let wait = text_of(header::RETRY_AFTER).and_then(|wait| retry_after(wait, text_of(header::DATE)));
    let busy = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
    RemoteFailure { next: wait.filter(|_| busy).map(Next::RetryAfter), ..failed(text) }
}

/// Converts `Retry-After` to milliseconds. It holds either seconds or a date, which is compared with the response's
/// `Date`.
fn retry_after(value: &str, date: Option<&str>) -> Option<u64> {
    /// Longer delays are capped at this many seconds.
    const MAX: u64 = 24 * 60 * 60;
    let seconds = value.trim().parse::<u64>().ok().or_else(|| {
        let until = httpdate::parse_http_date(value).ok()?;
        let now = httpdate::parse_http_date(date?).ok()?;
        Some(until.duration_since(now).unwrap_or_default().as_secs())
    });
    seconds.map(|seconds| seconds.min(MAX) * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_accepts_seconds_and_dates() {
        let date = Some("Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(retry_after(" 7 ", None), Some(7_000));
        assert_eq!(retry_after("99999999", date), Some(86_400_000));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:50:00 GMT", date), Some(23_000));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:00:00 GMT", date), Some(0));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:50:00 GMT", None), None);
        assert_eq!(retry_after("soon", date), None);
    }
}
