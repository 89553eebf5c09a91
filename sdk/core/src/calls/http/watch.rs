//! Reads a watch as server-sent events, and reconnects when its connection ends.

use std::time::Duration;

use abide_model::limits::WATCHED_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use futures_util::stream;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use hyper::http::request::Builder;
use tokio::time::{Instant, sleep, timeout};

use super::{HttpTransport, IngressResponse, failure_of, rejected};
use crate::transport::{BoxStream, TransportError};

const EVENT_STREAM: &str = "text/event-stream";
/// Time for which a broken watch tries to reconnect.
const RECONNECT_TIME: Duration = Duration::from_secs(30);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);
/// Time without any bytes after which a connection counts as broken. A node sends a comment every 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(45);

struct HttpWatch {
    transport: HttpTransport,
    /// Builds the request of each connection.
    request: Box<dyn Fn() -> Builder + Send + Sync>,
    /// `None` before the first connection.
    body: Option<Incoming>,
    buffer: BytesMut,
}

pub(super) fn watch(
    transport: HttpTransport,
    request: impl Fn() -> Builder + Send + Sync + 'static,
) -> BoxStream<Result<Bytes, TransportError>> {
    let watch = HttpWatch { transport, request: Box::new(request), body: None, buffer: BytesMut::new() };
    Box::pin(stream::unfold(Some(watch), |watch| async {
        let mut watch = watch?;
        let result = watch.next().await;
        let continues = matches!(result, Ok(_) | Err(TransportError::Failure(_)));
        Some((result, continues.then_some(watch)))
    }))
}

impl HttpWatch {
    async fn next(&mut self) -> Result<Bytes, TransportError> {
        loop {
            if let Some(result) = take_event(&mut self.buffer) {
                return result;
            }
            if self.buffer.len() > 2 * WATCHED_BYTES_MAX {
                let message = format!("an event has more than {} bytes", 2 * WATCHED_BYTES_MAX);
                return Err(TransportError::Rejected { code: 413, message });
            }
            let Some(body) = &mut self.body else {
                self.body = Some(self.connect().await?);
                continue;
            };
            match timeout(SILENCE_MAX, body.frame()).await {
                Ok(Some(Ok(frame))) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                _ => (self.body, self.buffer) = (Some(self.reconnect().await?), BytesMut::new()),
            }
        }
    }

    async fn reconnect(&mut self) -> Result<Incoming, TransportError> {
        let until = Instant::now() + RECONNECT_TIME;
        loop {
            sleep(RECONNECT_PAUSE).await;
            match self.connect().await {
                Err(TransportError::Overloaded { .. } | TransportError::OutcomeUnknown { .. })
                    if Instant::now() < until => {}
                connected => return connected,
            }
        }
    }

    /// Uses GET, which a node refuses for handlers that change anything.
    async fn connect(&mut self) -> Result<Incoming, TransportError> {
        let builder = (self.request)().header(ACCEPT, EVENT_STREAM);
        let response =
            timeout(SILENCE_MAX, self.transport.begin(builder.body(Full::default()).map_err(rejected), None));
        let silent = |_| TransportError::OutcomeUnknown { id: None, message: "the node does not respond".to_owned() };
        let response = response.await.map_err(silent)??;
        if response.headers().get(CONTENT_TYPE).is_some_and(|value| value == EVENT_STREAM) {
            return Ok(response.into_body());
        }
        match IngressResponse::read(response, None).await?.into_body(None) {
            // The node has answered a plain call.
            Ok(_) | Err(TransportError::Failure(_)) => {
                Err(TransportError::Unsupported { what: "a watch", instead: "mount `Ingress::live`" })
            }
            Err(refusal) => Err(refusal),
        }
    }
}

/// Removes the first complete event that has data.
fn take_event(buffer: &mut BytesMut) -> Option<Result<Bytes, TransportError>> {
    loop {
        let event = buffer.split_to(buffer.windows(2).position(|pair| pair == b"\n\n")? + 2);
        let lines = || event[..].split(|byte| *byte == b'\n');
        let data: Vec<_> = lines().filter_map(|line| line.strip_prefix(b"data: ")).collect();
        if data.is_empty() {
            continue;
        }
        let data = data.join(&b'\n');
        return Some(match lines().any(|line| line == b"event: failure") {
            true => Err(TransportError::Failure(failure_of(serde_json::from_slice(&data).unwrap_or_default()))),
            false => Ok(data.into()),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_event_skips_comments_and_keeps_an_incomplete_event() {
        let events = ":\n\ndata: [1,\ndata: 2]\n\nevent: failure\ndata: {\"code\":404,\"message\":\"gone\"}\n\ndata: 3";
        let mut buffer = BytesMut::from(events);
        assert_eq!(take_event(&mut buffer), Some(Ok("[1,\n2]".into())));
        assert!(matches!(take_event(&mut buffer), Some(Err(TransportError::Failure(failure))) if failure.code == 404));
        assert_eq!((take_event(&mut buffer), &buffer[..]), (None, &b"data: 3"[..]));
    }
}
