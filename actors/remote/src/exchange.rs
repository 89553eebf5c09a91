//! The request and the response of one attempt (service protocol §3.3).
//!
//! The request stays open, so the deployment receives results as they arrive. After a period of inactivity the node
//! ends the request, which asks the deployment to suspend. A deployment that does not suspend is disconnected. After a
//! suspension, the next attempt starts when an awaited result arrives.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use abide_model::causes::with_causes;
use abide_model::command::Next;
use abide_model::error::TOO_LARGE;
use abide_model::id::InvocationId;
use abide_model::protocol::{Code, Failure};
use abide_sdk::host::RemoteFailure;
use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::Incoming;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::endpoint::{Address, Endpoint, HttpAddress, RequestChannel};
use crate::frame::{Decoder, OversizedMessage, ProtocolFrame};
use crate::function::FunctionLink;
use crate::gate::PermitNeeds;
use crate::inbox::{ExchangeEvent, InboxSender};
use crate::manifest::{AttemptSettings, Defaults};
use crate::outbox::RequestQueue;
use crate::silent::SilentRequest;

/// Time limit for the end of a response after its last message.
const DRAIN_TIME: Duration = Duration::from_secs(5);
/// Maximum time that a handler gets to suspend before its silence is reported.
const SUSPEND_TIME_MAX: Duration = Duration::from_secs(5);
const RUNNING_HINT: &str = "the handler may still be running";
const FROZEN_HINT: &str = "an earlier connection ended in silence, so the process may be frozen";
/// The TypeScript SDK 1.17 registers on Node.js 20. It then sends the headers of each response, but no message.
const NO_MESSAGE_HINT: &str = "the handler may still be running, or the TypeScript SDK needs Node.js 22";
const FUNCTION_HINT: &str = "the function may still be running, or Lambda throttles it";

/// The data that all requests to one handler share.
pub(crate) struct HandlerRoute {
    pub(crate) service: String,
    pub(crate) handler: String,
    /// `/invoke/SERVICE/HANDLER`.
    pub(crate) path: String,
}

pub(crate) struct Exchange {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) route: Arc<HandlerRoute>,
    pub(crate) id: InvocationId,
    pub(crate) key: Option<String>,
    pub(crate) headers: HeaderMap,
    pub(crate) outbox: RequestQueue,
    pub(crate) settings: AttemptSettings,
    /// The permits that a flow needs before its request is sent.
    pub(crate) permits: Option<Box<PermitNeeds>>,
}

/// The body of a successful response.
pub(crate) struct MessageStream {
    /// A function returns its whole body at once.
    body: Either<Incoming, Full<Bytes>>,
    decoder: Decoder,
    /// Explains a silence at this point of the response.
    hint: &'static str,
    _channel: Option<RequestChannel>,
}

impl MessageStream {
    /// Reads the rest in the background, because servers close a connection with many resets. Some SDKs end the
    /// response only after the request.
    pub(crate) fn drain(mut self) {
        while let Some(frame) = self.body.frame().now_or_never() {
            if !matches!(frame, Some(Ok(_))) {
                return;
            }
        }
        tokio::spawn(timeout(DRAIN_TIME, self.read_to_end()));
    }

    async fn read_to_end(mut self) {
        while let Some(Ok(_)) = self.body.frame().await {}
    }
}

impl Exchange {
    /// Forwards the deployment's messages until the final one, or until the receiver is dropped.
    pub(crate) async fn run(self, events: InboxSender) {
        let mut response = None;
        let forward = async {
            let response = response.insert(self.open().await?);
            loop {
                let frame = self.next(response).await?;
                let is_last = matches!(frame.message.code, Code::END | Code::SUSPENSION | Code::ERROR);
                if !events.send(ExchangeEvent::Message(frame)).await || is_last {
                    return Ok(());
                }
            }
        };
        let ended: Result<(), RemoteFailure> = tokio::select! {
            biased;
            () = events.closed() => Ok(()),
            ended = forward => ended,
        };
        self.outbox.close();
        if let Err(failed) = ended {
            events.send(ExchangeEvent::Failed(failed)).await;
        } else if let Some(response) = response {
            response.drain();
        }
    }

    /// Sends the request, and checks the head of the response.
    pub(crate) async fn open(&self) -> Result<MessageStream, RemoteFailure> {
        let (response, channel) = match &self.endpoint.address {
            Address::Http(address) => {
                let (response, channel) = self.send(address).await?;
                (response.map(Either::Left), Some(channel))
            }
            // Boxed, so that attempts over HTTP do not carry its state.
            Address::Function(function) => (Box::pin(self.invoke(function)).await?.map(Either::Right), None),
        };
        if self.endpoint.seems_frozen.load(Ordering::Relaxed) {
            self.endpoint.seems_frozen.store(false, Ordering::Relaxed);
        }
        let status = response.status();
        if status != StatusCode::OK {
            return Err(refused(status, response.headers()));
        }
        let found = response.headers().get(header::CONTENT_TYPE);
        let expected = self.headers.get(header::ACCEPT);
        if found != expected {
            let [found, expected] = [found, expected]
                .map(|value| String::from_utf8_lossy(value.map(HeaderValue::as_bytes).unwrap_or_default()));
            return Err(failed(format!("the deployment answered with content type `{found}`, not `{expected}`")));
        }
        self.outbox.answered();
        Ok(MessageStream {
            body: response.into_body(),
            decoder: Decoder::default(),
            hint: NO_MESSAGE_HINT,
            _channel: channel,
        })
    }

    /// Invokes a function and waits for its whole response.
    async fn invoke(&self, function: &FunctionLink) -> Result<Response<Full<Bytes>>, RemoteFailure> {
        tokio::select! {
            biased;
            response = function.exchange(self) => Ok(response?.map(Full::new)),
            () = self.silence(FUNCTION_HINT) => {
                let abort = self.settings.abort;
                Err(failed(format!("the function did not answer within the abort timeout of {abort:?}: {FUNCTION_HINT}")))
            }
        }
    }

    /// Sends the request and waits for the response headers.
    async fn send(&self, address: &HttpAddress) -> Result<(Response<Incoming>, RequestChannel), RemoteFailure> {
        let mut fresh = false;
        loop {
            let mut channel = self.endpoint.channel(address, fresh).await.map_err(|error| failed(error.to_string()))?;
            let request = self
                .endpoint
                .request(address, &channel, &self.route.path, self.key.as_deref())
                .method(http::Method::POST);
            let mut request = request
                .body(self.outbox.body())
                .map_err(|error| failed(format!("cannot build the request: {error}")))?;
            request.headers_mut().extend(self.headers.clone());
            // The Go and Java SDKs send their headers only when the handler first awaits.
            let sent = tokio::select! {
                biased;
                sent = channel.send(request) => sent,
                () = self.silence(NO_MESSAGE_HINT) => {
                    return Err(failed(format!(
                        "the deployment sent no response headers within the abort timeout of {:?}: {NO_MESSAGE_HINT}",
                        self.settings.abort
                    )));
                }
            };
            match sent {
                Ok(response) => return Ok((response, channel)),
                Err(error) if error.is_timeout() => return Err(self.frozen(&error)),
                // The server may have closed the pooled connection unnoticed.
                Err(_) if channel.is_reused && self.outbox.rewind() => fresh = true,
                Err(error) => return Err(failed(format!("the connection failed: {}", with_causes(&error)))),
            }
        }
    }

    /// Waits for the deployment's next message.
    pub(crate) async fn next(&self, response: &mut MessageStream) -> Result<ProtocolFrame, RemoteFailure> {
        let MessageStream { body, decoder, hint, .. } = response;
        loop {
            if let Some(frame) = decoder.next().map_err(too_large)? {
                *hint = RUNNING_HINT;
                return Ok(frame);
            }
            let since = Instant::now();
            // The order spares a timer for data that has arrived.
            let frame = tokio::select! {
                biased;
                frame = body.frame() => frame,
                () = self.silence(hint) => {
                    let abort = self.settings.abort;
                    return Err(failed(format!("the handler did not suspend within {abort:?}: {hint}")));
                }
            };
            match frame {
                None if decoder.is_partial() => return Err(failed("the response ended within a message")),
                None => return Err(failed("the response ended before the handler did")),
                Some(Err(error)) if since.elapsed() >= self.endpoint.ping_timeout() => return Err(self.frozen(&*error)),
                Some(Err(error)) => return Err(failed(format!("the response broke off: {}", with_causes(&*error)))),
                Some(Ok(frame)) => decoder.push(&frame.into_data().unwrap_or_default()),
            }
        }
    }

    /// Ends the request after the inactivity timeout, and completes after the abort timeout that follows.
    ///
    /// Sending to the deployment counts as activity. Callers drop the future when they receive anything.
    async fn silence(&self, hint: &'static str) {
        let AttemptSettings { inactivity, abort, .. } = self.settings;
        let mut since = Instant::now();
        let list = |since, hint| {
            self.endpoint.silent.add(SilentRequest { route: Arc::clone(&self.route), id: self.id, since, hint })
        };
        // A ping ends each retry before its own silence would be reported.
        let is_frozen = self.endpoint.seems_frozen.load(Ordering::Relaxed);
        let listed = is_frozen.then(|| list(since, FROZEN_HINT));
        let patience = if inactivity.is_zero() {
            // This value only asks for immediate suspensions, so it is no measure for the length of a step.
            Defaults::default().inactivity
        } else if self.outbox.is_closed() {
            inactivity
        } else {
            sleep(inactivity).await;
            while let Some(sent_at) = self.outbox.sent_at().filter(|at| at.elapsed() < inactivity) {
                since = sent_at;
                sleep_until(sent_at + inactivity).await;
            }
            self.outbox.close();
            inactivity.min(SUSPEND_TIME_MAX)
        };
        sleep(patience.min(abort)).await;
        let _listed = listed.unwrap_or_else(|| list(since, hint));
        sleep(abort.saturating_sub(patience)).await;
    }

    /// Explains a connection that failed after a long silence. hyper does not name an unanswered ping in a body's error.
    fn frozen(&self, error: &dyn Error) -> RemoteFailure {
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
