//! The request and the response of one attempt (service protocol §3.3).
//!
//! The request stays open, so the deployment receives results as they arrive. After a period of inactivity the node
//! ends the request, which asks the deployment to suspend. A deployment that does not suspend is disconnected. After a
//! suspension, the next attempt starts when an awaited result arrives.

use std::sync::Arc;
use std::time::Duration;

use abide_model::command::Next;
use abide_model::error::TOO_LARGE;
use abide_model::protocol::{Code, Failure};
use abide_sdk::__private::RemoteFailure;
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{sleep, sleep_until, timeout};

use crate::endpoint::{Endpoint, with_causes};
use crate::frame::{Decoder, OversizedMessage, ProtocolFrame};
use crate::inbox::{ExchangeEvent, InboxSender};
use crate::manifest::AttemptSettings;
use crate::outbox::RequestQueue;
use crate::pool::StreamPermit;

/// Time limit for the end of a response after its last message.
const DRAIN_TIME: Duration = Duration::from_secs(5);

pub(crate) struct Exchange {
    pub(crate) endpoint: Arc<Endpoint>,
    /// `/invoke/SERVICE/HANDLER`.
    pub(crate) path: Arc<str>,
    pub(crate) key: Option<String>,
    pub(crate) headers: HeaderMap,
    pub(crate) outbox: RequestQueue,
    pub(crate) settings: AttemptSettings,
}

/// The body of a successful response.
pub(crate) struct MessageStream {
    body: Incoming,
    decoder: Decoder,
    _stream: Option<StreamPermit>,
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
        let (response, stream) = self.send().await?;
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
        Ok(MessageStream { body: response.into_body(), decoder: Decoder::default(), _stream: stream })
    }

    /// Sends the request and waits for the response headers.
    async fn send(&self) -> Result<(Response<Incoming>, Option<StreamPermit>), RemoteFailure> {
        let mut fresh = false;
        loop {
            let mut channel = self.endpoint.channel(fresh).await.map_err(|error| failed(error.to_string()))?;
            let request = self.endpoint.request(&channel, &self.path, self.key.as_deref()).method(http::Method::POST);
            let mut request = request
                .body(self.outbox.body())
                .map_err(|error| failed(format!("cannot build the request: {error}")))?;
            request.headers_mut().extend(self.headers.clone());
            // The Go and Java SDKs send their headers only when the handler first awaits.
            let sent = tokio::select! {
                biased;
                sent = channel.send(request) => sent,
                () = self.silence() => {
                    // The TypeScript SDK 1.17 registers on Node.js 20, and then never responds.
                    return Err(failed(format!(
                        "the deployment sent no response headers within the abort timeout of {:?}: the handler may \
                         still be running, or the TypeScript SDK needs Node.js 22",
                        self.settings.abort
                    )));
                }
            };
            match sent {
                Ok(response) => return Ok((response, channel.stream)),
                // The server may have closed the pooled connection unnoticed.
                Err(_) if channel.is_reused && self.outbox.rewind() => fresh = true,
                Err(error) => return Err(failed(format!("the connection failed: {}", with_causes(&error)))),
            }
        }
    }

    /// Waits for the deployment's next message.
    pub(crate) async fn next(&self, response: &mut MessageStream) -> Result<ProtocolFrame, RemoteFailure> {
        let MessageStream { body, decoder, .. } = response;
        loop {
            if let Some(frame) = decoder.next().map_err(too_large)? {
                return Ok(frame);
            }
            // The order spares a timer for data that has arrived.
            let frame = tokio::select! {
                biased;
                frame = body.frame() => frame,
                () = self.silence() => {
                    let abort = self.settings.abort;
                    return Err(failed(format!("the handler did not suspend within {abort:?}: it may still be running")));
                }
            };
            match frame {
                None if decoder.is_partial() => return Err(failed("the response ended within a message")),
                None => return Err(failed("the response ended before the handler did")),
                Some(Err(error)) => return Err(failed(format!("the response broke off: {}", with_causes(&error)))),
                Some(Ok(frame)) => decoder.push(&frame.into_data().unwrap_or_default()),
            }
        }
    }

    /// Ends the request after the inactivity timeout, and completes after the abort timeout that follows.
    ///
    /// Sending to the deployment counts as activity. Callers drop the future when they receive anything.
    async fn silence(&self) {
        let AttemptSettings { inactivity, abort, .. } = self.settings;
        if !self.outbox.is_closed() {
            sleep(inactivity).await;
            while let Some(sent_at) = self.outbox.sent_at().filter(|at| at.elapsed() < inactivity) {
                sleep_until(sent_at + inactivity).await;
            }
            self.outbox.close();
        }
        sleep(abort).await;
    }
}

fn failed(text: impl Into<String>) -> RemoteFailure {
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
