//! Large transfers, sent in parts.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::sync::Notify;
use tonic::Streaming;

use crate::message::StreamPiece;

/// A transfer ended before it was complete: the sender gave up, or the connection broke.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the transfer ended before it was complete: {reason}")]
pub struct StreamTruncated {
    pub reason: String,
}

/// The parts of a transfer, in order. The sender runs at most one window ahead of the reader.
pub struct PartStream {
    pieces: PartSource,
    complete: bool,
}

enum PartSource {
    Wire(Box<Streaming<StreamPiece>>),
    Given(Pin<Box<dyn Stream<Item = Result<Bytes, StreamTruncated>> + Send>>),
}

impl PartStream {
    pub(crate) fn new(pieces: Streaming<StreamPiece>) -> Self {
        Self { pieces: PartSource::Wire(Box::new(pieces)), complete: false }
    }

    /// Wraps a local stream, for calling a service without a connection.
    pub fn of(parts: impl Stream<Item = Result<Bytes, StreamTruncated>> + Send + 'static) -> Self {
        Self { pieces: PartSource::Given(Box::pin(parts)), complete: false }
    }

    /// The next part; `None` after the last one of a complete transfer.
    ///
    /// # Errors
    /// Fails if the transfer ends early. The parts received so far are then incomplete.
    pub async fn next(&mut self) -> Result<Option<Bytes>, StreamTruncated> {
        if self.complete {
            return Ok(None);
        }
        let pieces = match &mut self.pieces {
            PartSource::Wire(pieces) => pieces,
            PartSource::Given(parts) => return poll_fn(|cx| parts.as_mut().poll_next(cx)).await.transpose(),
        };
        match pieces.message().await {
            Ok(Some(StreamPiece { end: true, .. })) => {
                self.complete = true;
                Ok(None)
            }
            Ok(Some(piece)) => Ok(Some(piece.part)),
            Ok(None) => Err(StreamTruncated { reason: "the sender gave up".to_owned() }),
            Err(status) => Err(StreamTruncated { reason: status.message().to_owned() }),
        }
    }
}

impl std::fmt::Debug for PartStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartStream").finish_non_exhaustive()
    }
}

/// Signals that a part exceeded the size limit.
#[derive(Clone, Default)]
pub(crate) struct TooLarge(Arc<(AtomicBool, Notify)>);

impl TooLarge {
    fn signal(&self) {
        self.0.0.store(true, Ordering::Release);
        self.0.1.notify_one();
    }

    fn is_signalled(&self) -> bool {
        self.0.0.load(Ordering::Acquire)
    }

    pub(crate) async fn signalled(&self) {
        while !self.is_signalled() {
            self.0.1.notified().await;
        }
    }
}

/// Yields the header, the parts and the end marker. Stalls at an oversized part, so that the transfer never appears
/// complete.
pub(crate) struct Pieces<P> {
    header: Option<Bytes>,
    parts: Pin<Box<P>>,
    bytes_max: usize,
    too_large: TooLarge,
    ended: bool,
}

impl<P> Pieces<P> {
    pub(crate) fn new(header: Bytes, parts: P, bytes_max: usize, too_large: TooLarge) -> Self {
        Self { header: Some(header), parts: Box::pin(parts), bytes_max, too_large, ended: false }
    }
}

impl<P: Stream<Item = Bytes>> Stream for Pieces<P> {
    type Item = StreamPiece;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<StreamPiece>> {
        if let Some(header) = self.header.take() {
            return Poll::Ready(Some(StreamPiece { header: Some(header), ..StreamPiece::default() }));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        if self.too_large.is_signalled() {
            return Poll::Pending;
        }
        match self.parts.as_mut().poll_next(cx) {
            Poll::Ready(Some(part)) if part.len() > self.bytes_max => {
                self.too_large.signal();
                Poll::Pending
            }
            Poll::Ready(Some(part)) => Poll::Ready(Some(StreamPiece { part, ..StreamPiece::default() })),
            Poll::Ready(None) => {
                self.ended = true;
                Poll::Ready(Some(StreamPiece { end: true, ..StreamPiece::default() }))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}
