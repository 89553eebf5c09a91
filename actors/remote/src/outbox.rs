//! The request body of an attempt: the start message, the journal, and later messages.
//!
//! A request that fails before any response is resent from the start, so all frames are kept until a response arrives.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use http_body::Frame;
use tokio::time::Instant;

/// A larger request is not kept for a resend once it is fully sent.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// Small pieces are joined into frames of up to this many bytes. HTTP/2 servers treat a flood of tiny frames as an
/// attack.
const JOINED_BYTES_MAX: usize = 16 << 10;

/// Clones share the queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestQueue(Arc<Mutex<QueueState>>);

#[derive(Debug, Default)]
struct QueueState {
    /// Each piece, with the number of journal entries that the deployment has once it receives that piece.
    frames: VecDeque<(Piece, u32)>,
    /// The number of pieces dropped because they will not be resent.
    dropped: usize,
    /// The number of pieces passed to the connection.
    sent: usize,
    sent_at: Option<Instant>,
    /// The number of the current body. Older ones receive nothing, because a failed connection may
    /// still poll its body.
    bodies: usize,
    seen: u32,
    /// The total size of all pieces so far.
    bytes: usize,
    closed: bool,
    answered: bool,
    waker: Option<Waker>,
}

#[derive(Clone)]
enum Piece {
    Loaded(Bytes),
    /// Read from the store each time it is sent.
    Stored(Arc<dyn Fn() -> Option<Bytes> + Send + Sync>),
}

impl fmt::Debug for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loaded(bytes) => bytes.fmt(f),
            Self::Stored(_) => f.write_str("Stored"),
        }
    }
}

impl RequestQueue {
    fn inner(&self) -> MutexGuard<'_, QueueState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues bytes that complete the journal up to index `seen`. Does nothing after
    /// [`RequestQueue::close`].
    pub(crate) fn push(&self, bytes: Bytes, seen: u32) {
        self.push_piece(bytes.len(), Piece::Loaded(bytes), seen);
    }

    /// As [`RequestQueue::push`], for about `len` bytes that `read` loads when the connection is ready for them. If
    /// `read` fails, the body ends early, which fails the attempt.
    pub(crate) fn push_stored(&self, len: usize, read: impl Fn() -> Option<Bytes> + Send + Sync + 'static, seen: u32) {
        self.push_piece(len, Piece::Stored(Arc::new(read)), seen);
    }

    fn push_piece(&self, len: usize, piece: Piece, seen: u32) {
        let mut inner = self.inner();
        if !inner.closed {
            inner.bytes += len;
            inner.frames.push_back((piece, seen));
            inner.wake();
        }
    }

    /// Ends the body after the queued frames.
    pub(crate) fn close(&self) {
        let mut inner = self.inner();
        inner.closed = true;
        inner.forget();
        inner.wake();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.inner().closed
    }

    /// Records that the response has begun, so nothing will be resent.
    pub(crate) fn answered(&self) {
        let mut inner = self.inner();
        inner.answered = true;
        inner.forget();
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.inner().answered
    }

    /// Detaches the request from a failed connection. Returns whether it can be resent from the
    /// start.
    pub(crate) fn rewind(&self) -> bool {
        let mut inner = self.inner();
        inner.bodies += 1;
        let is_whole = inner.dropped == 0;
        if is_whole {
            inner.sent = 0;
            inner.seen = 0;
        }
        is_whole
    }

    /// Returns when a connection last took a piece.
    pub(crate) fn sent_at(&self) -> Option<Instant> {
        self.inner().sent_at
    }

    /// Journal entries below this index were sent.
    pub(crate) fn seen(&self) -> u32 {
        self.inner().seen
    }

    /// Returns a body that continues where the previous one stopped, or at the start after
    /// [`RequestQueue::rewind`].
    pub(crate) fn body(&self) -> OutboxStream {
        let mut inner = self.inner();
        inner.bodies += 1;
        OutboxStream { outbox: self.clone(), number: inner.bodies }
    }
}

impl QueueState {
    /// Appends the next pieces to `first` while they fit into one frame, and counts them as given.
    fn join_following(&mut self, first: Bytes) -> Bytes {
        let mut rest = BytesMut::new();
        while let Some((Piece::Loaded(bytes), seen)) = self.frames.get(self.sent - self.dropped)
            && first.len() + rest.len() + bytes.len() <= JOINED_BYTES_MAX
        {
            rest.extend_from_slice(bytes);
            self.sent += 1;
            self.seen = *seen;
        }
        if rest.is_empty() { first } else { [&first[..], &rest[..]].concat().into() }
    }

    fn is_fully_sent(&self) -> bool {
        self.closed && self.sent == self.dropped + self.frames.len()
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Drops sent frames that are no longer needed for a resend. They are normally kept until the response arrives. A
    /// large request drops them once it is fully sent, because the response may take hours.
    fn forget(&mut self) {
        let is_over = self.is_fully_sent() && self.bytes >= KEPT_BYTES_MAX;
        if self.answered || is_over {
            self.frames.drain(..self.sent - self.dropped);
            self.dropped = self.sent;
        }
    }
}

#[derive(Debug)]
pub(crate) struct OutboxStream {
    outbox: RequestQueue,
    number: usize,
}

impl http_body::Body for OutboxStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut inner = self.outbox.inner();
        if self.number != inner.bodies {
            return Poll::Ready(None);
        }
        let next = inner.sent - inner.dropped;
        if let Some((piece, seen)) = inner.frames.get(next).cloned() {
            let bytes = match piece {
                Piece::Loaded(bytes) => Some(bytes),
                Piece::Stored(read) => read(),
            };
            let Some(bytes) = bytes else {
                inner.closed = true;
                return Poll::Ready(None);
            };
            inner.sent += 1;
            inner.sent_at = Some(Instant::now());
            inner.seen = seen;
            let bytes = inner.join_following(bytes);
            inner.forget();
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        if inner.closed {
            return Poll::Ready(None);
        }
        inner.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Lets the last piece carry the end of the stream, which saves a frame.
    fn is_end_stream(&self) -> bool {
        self.outbox.inner().is_fully_sent()
    }
}

#[cfg(test)]
mod tests {
    use http_body::Body as _;

    use super::*;

    fn read(body: &mut OutboxStream) -> String {
        let mut text = String::new();
        loop {
            match Pin::new(&mut *body).poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(Ok(frame))) => {
                    text.push_str(std::str::from_utf8(&frame.into_data().unwrap()).unwrap());
                }
                Poll::Ready(_) => return text + ".",
                Poll::Pending => return text,
            }
        }
    }

    #[test]
    fn unreadable_stored_piece_ends_the_body() {
        let outbox = RequestQueue::default();
        outbox.push_stored(5, || Some(Bytes::from_static(b"input")), 1);
        outbox.push_stored(5, || None, 2);
        outbox.push(Bytes::from_static(b"later"), 3);
        assert_eq!((read(&mut outbox.body()).as_str(), outbox.seen()), ("input.", 1));
    }

    #[test]
    fn request_can_be_resent_until_the_response() {
        let outbox = RequestQueue::default();
        outbox.push(Bytes::from_static(b"start "), 0);
        outbox.push(Bytes::from_static(b"input "), 1);
        let mut first = outbox.body();
        assert_eq!(read(&mut first), "start input ");
        assert!(outbox.rewind());
        let mut second = outbox.body();
        assert_eq!(read(&mut first), ".", "it takes nothing from the second one");
        assert_eq!(outbox.seen(), 0, "the first one may not have arrived");
        assert_eq!(read(&mut second), "start input ");
        assert_eq!((outbox.seen(), outbox.inner().sent), (1, 2));
        outbox.answered();
        outbox.push(Bytes::from_static(b"slept"), 4);
        outbox.close();
        outbox.push(Bytes::from_static(b"too late"), 5);
        assert_eq!(outbox.seen(), 1);
        assert_eq!(read(&mut second), "slept.");
        assert_eq!((outbox.seen(), outbox.inner().sent), (4, 3));
    }

    #[test]
    fn large_request_is_dropped_once_sent() {
        let large = || {
            let outbox = RequestQueue::default();
            outbox.push(Bytes::from(vec![b'a'; KEPT_BYTES_MAX]), 0);
            outbox.push(Bytes::from_static(b"end"), 1);
            outbox.close();
            outbox
        };
        let outbox = large();
        let mut failed = outbox.body();
        assert!(outbox.rewind());
        assert_eq!(read(&mut failed), ".", "a detached body receives nothing");
        assert_eq!(read(&mut outbox.body()).len(), KEPT_BYTES_MAX + 4);

        let outbox = large();
        read(&mut outbox.body());
        assert!(!outbox.rewind(), "it was given whole, and not kept");
    }
}
