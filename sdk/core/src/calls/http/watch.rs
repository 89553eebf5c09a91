//! Reads a watch as server-sent events, and reconnects when its connection ends.

use std::time::Duration;

use abide_model::limits::WATCHED_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use futures_util::stream;
use hyper::body::Incoming;
use hyper::http::request::Builder;
use tokio::time::{Instant, sleep};

use super::events::{self, RECONNECT_PAUSE};
use super::{HttpTransport, failure_of};
use crate::transport::{BoxStream, TransportError};

/// Time for which a broken watch tries to reconnect.
const RECONNECT_TIME: Duration = Duration::from_secs(30);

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
            match events::receive(body).await {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None => (self.body, self.buffer) = (Some(self.reconnect().await?), BytesMut::new()),
            }
        }
    }

    async fn reconnect(&mut self) -> Result<Incoming, TransportError> {
        let until = Instant::now() + RECONNECT_TIME;
        loop {
            sleep(RECONNECT_PAUSE).await;
            match self.connect().await {
                Err(error) if events::is_transient(&error) && Instant::now() < until => {}
                connected => return connected,
            }
        }
    }

    /// Uses GET, which a node refuses for handlers that change anything.
    async fn connect(&mut self) -> Result<Incoming, TransportError> {
        events::open(&self.transport, (self.request)(), Bytes::new(), "a watch").await
    }
}

/// Removes the first complete event that has data.
fn take_event(buffer: &mut BytesMut) -> Option<Result<Bytes, TransportError>> {
    let event = events::split_event(buffer)?;
    if event.name == b"failure" {
        let error = serde_json::from_slice(&event.data).unwrap_or_default();
        return Some(Err(TransportError::Failure(failure_of(error))));
    }
    Some(Ok(event.data.into()))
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
