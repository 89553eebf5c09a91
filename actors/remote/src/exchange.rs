//! The request and the response of one attempt (service protocol §3.3).
//!
//! The request stays open, so the deployment receives results as they arrive. After a period of inactivity the node ends the request, which
//! asks the deployment to suspend. A deployment that does not suspend is disconnected. After a suspension, the next attempt starts when an
//! awaited result arrives.

use std::sync::Arc;
use std::time::Duration;

use abide_model::command::Next;
use abide_model::error::TOO_LARGE;
use abide_model::protocol::{Code, Failure};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use crate::endpoint::{Endpoint, Stream, with_causes};
use crate::frame::{Decoder, Frame, TooLarge};
use crate::manifest::Carriage;
use crate::outbox::Outbox;

/// How long the head of a response may take while the request is open. Handlers of the TypeScript SDK 1.17 register on Node.js 20 and
/// then never answer.
const HEAD_TIME: Duration = Duration::from_secs(10);
/// How long the end of a response may take once its last message is there.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// An event from the deployment during an attempt.
#[derive(Debug)]
pub(crate) enum Heard {
    Message(Frame),
    /// The attempt ended without a word of its own.
    Failed(Failure, Option<Next>),
}

/// An attempt to be carried.
pub(crate) struct Exchange {
    pub(crate) endpoint: Arc<Endpoint>,
    /// `/invoke/SERVICE/HANDLER`.
    pub(crate) path: String,
    pub(crate) key: Option<String>,
    /// Headers of this request.
    pub(crate) headers: HeaderMap,
    pub(crate) content_type: String,
    pub(crate) outbox: Outbox,
    pub(crate) heard: mpsc::Sender<Heard>,
    pub(crate) carriage: Carriage,
}

impl Exchange {
    /// Carries the attempt to its end.
    pub(crate) async fn run(self) {
        let ended = self.carry().await;
        self.outbox.close();
        if let Err((failure, next)) = ended {
            // The receiver is gone if the attempt was dropped.
            let _ = self.heard.send(Heard::Failed(failure, next)).await;
        }
    }

    async fn carry(&self) -> Result<(), Ended> {
        let (response, _stream) = tokio::select! {
            sent = self.send() => sent?,
            () = self.heard.closed() => return Ok(()),
        };
        let status = response.status();
        if status != StatusCode::OK {
            return Err(refused(status, response.headers()));
        }
        let found = response.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
        if found != Some(self.content_type.as_bytes()) {
            let found = String::from_utf8_lossy(found.unwrap_or_default()).into_owned();
            let text = format!("the deployment answered with content type `{found}`, not `{}`", self.content_type);
            return Err(failed(text));
        }
        self.outbox.answered();
        let mut body = response.into_body();
        self.listen(&mut body).await?;
        // Some SDKs end their response only when the request has ended; and servers that see many resets close the connection of all.
        self.outbox.close();
        let rest = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = timeout(DRAIN_TIME, rest).await;
        Ok(())
    }

    /// Sends the request; the head of the response, and the place on the connection.
    async fn send(&self) -> Result<(Response<Incoming>, Stream), Ended> {
        let mut anew = false;
        loop {
            let mut line = self.endpoint.line(anew).await.map_err(|error| failed(error.to_string()))?;
            let request = self.endpoint.request(&line, &self.path, self.key.as_deref()).method(http::Method::POST);
            let mut request = request
                .body(self.outbox.body())
                .map_err(|error| failed(format!("the request cannot be made: {error}")))?;
            request.headers_mut().extend(self.headers.clone());
            // A deployment that answers only at the end of the request has all the time that an attempt has.
            let patience = if self.outbox.is_closed() { self.carriage.abort } else { HEAD_TIME };
            match timeout(patience, line.send(request)).await {
                Ok(Ok(response)) => return Ok((response, line.stream)),
                // It may have been closed long ago, without a word.
                Ok(Err(_)) if line.is_reused && self.outbox.take_back() => anew = true,
                Ok(Err(error)) => return Err(failed(format!("the connection failed: {}", with_causes(&error)))),
                Err(_) => {
                    return Err(failed(format!(
                        "the deployment did not begin to answer within {patience:?}; the TypeScript SDK needs Node.js 22"
                    )));
                }
            }
        }
    }

    /// Forwards the deployment's messages until the final one, or until the receiver is dropped.
    async fn listen(&self, body: &mut Incoming) -> Result<(), Ended> {
        let mut decoder = Decoder::default();
        let (mut deadline, mut given) = (Instant::now() + self.patience(), self.outbox.given());
        loop {
            tokio::select! {
                frame = body.frame() => {
                    let broken = |error| failed(format!("the response broke off: {}", with_causes(&error)));
                    match frame {
                        None if decoder.is_within() => return Err(failed("the response ended within a message")),
                        None => return Err(failed("the response ended before the handler did")),
                        Some(frame) => decoder.push(&frame.map_err(broken)?.into_data().unwrap_or_default()),
                    }
                    while let Some(frame) = decoder.next().map_err(too_large)? {
                        let is_last = matches!(frame.message.code, Code::END | Code::SUSPENSION | Code::ERROR);
                        if self.heard.send(Heard::Message(frame)).await.is_err() || is_last {
                            return Ok(());
                        }
                    }
                    deadline = Instant::now() + self.patience();
                }
                () = sleep_until(deadline) => {
                    if self.outbox.is_closed() {
                        let abort = self.carriage.abort;
                        let text = "the handler was asked to put itself away, and did not";
                        return Err(failed(format!("{text} for {abort:?}: it may still be running")));
                    }
                    let now = self.outbox.given();
                    if std::mem::replace(&mut given, now) == now {
                        self.outbox.close();
                    }
                    deadline = Instant::now() + self.patience();
                }
                () = self.heard.closed() => return Ok(()),
            }
        }
    }

    /// Returns how long the deployment may stay silent.
    fn patience(&self) -> Duration {
        if self.outbox.is_closed() { self.carriage.abort } else { self.carriage.inactivity }
    }
}

/// The failure of an attempt that sent no final message, and an optional override of the handler's retry policy.
type Ended = (Failure, Option<Next>);

fn failed(text: impl Into<String>) -> Ended {
    (Failure::new(500, text), None)
}

/// Fails the invocation for an oversized entry, because a retry would send it again. A garbled response fails only the attempt.
fn too_large(error: TooLarge) -> Ended {
    (Failure::coded(413, TOO_LARGE, error.to_string()), error.is_journal_entry().then_some(Next::Fail(true)))
}

/// Converts a status other than 200 into the attempt's failure (service protocol §2.1).
fn refused(status: StatusCode, headers: &HeaderMap) -> Ended {
    let text = match status {
        StatusCode::NOT_FOUND => "the deployment does not have the handler any more: register it again".to_owned(),
        StatusCode::UNSUPPORTED_MEDIA_TYPE => {
            "the deployment does not speak this version of the service protocol: register it again".to_owned()
        }
        StatusCode::PAYLOAD_TOO_LARGE => "the journal and state are more than the deployment takes".to_owned(),
        StatusCode::UNAUTHORIZED => "the deployment wants a request identity or other credentials".to_owned(),
        status => format!("the deployment answered {status}"),
    };
    let text_of = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let wait = text_of(header::RETRY_AFTER).and_then(|wait| retry_after(wait, text_of(header::DATE)));
    let busy = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
    (Failure::new(500, text), wait.filter(|_| busy).map(Next::RetryAfter))
}

/// Converts `Retry-After` to milliseconds. It holds either seconds or a date, which is compared with the response's `Date`.
fn retry_after(value: &str, date: Option<&str>) -> Option<u64> {
    /// Longer ones are not believed.
    const MAX: u64 = 24 * 60 * 60;
    let seconds = value.trim().parse::<u64>().ok().or_else(|| {
        let (until, now) = (httpdate::parse_http_date(value).ok()?, httpdate::parse_http_date(date?).ok()?);
        Some(until.duration_since(now).unwrap_or_default().as_secs())
    });
    seconds.map(|seconds| seconds.min(MAX) * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_deployment_says_when() {
        let date = Some("Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(retry_after(" 7 ", None), Some(7_000));
        assert_eq!(retry_after("99999999", date), Some(86_400_000));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:50:00 GMT", date), Some(23_000));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:00:00 GMT", date), Some(0));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:50:00 GMT", None), None);
        assert_eq!(retry_after("soon", date), None);
    }
}
