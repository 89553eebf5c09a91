//! The request body of an attempt: the start message, the journal, and later messages.
//!
//! A request that fails before any response is resent from the start, so all frames are kept until a response arrives.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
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

enum Piece {
    Loaded(Bytes),
    /// About `len` bytes, which are read from the store each time they are sent.
    Stored {
        len: usize,
        read: Box<dyn Fn() -> Option<Bytes> + Send + Sync>,
    },
}

impl Piece {
    fn len(&self) -> usize {
        match self {
            Self::Loaded(bytes) => bytes.len(),
            Self::Stored { len, .. } => *len,
        }
    }

    fn load(&self) -> Option<Bytes> {
        match self {
            Self::Loaded(bytes) => Some(bytes.clone()),
            Self::Stored { read, .. } => read(),
        }
    }
}

/// The next bytes of a request.
pub(crate) struct RequestChunk {
    /// Empty if only the end is left.
    pub(crate) bytes: Bytes,
    pub(crate) is_last: bool,
}

impl fmt::Debug for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loaded(bytes) => bytes.fmt(f),
            Self::Stored { .. } => f.write_str("Stored"),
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
        self.push_piece(Piece::Loaded(bytes), seen);
    }

    /// As [`RequestQueue::push`], for about `len` bytes that `read` loads when the connection is ready for them. If
    /// `read` fails, the body ends early, which fails the attempt.
    pub(crate) fn push_stored(&self, len: usize, read: impl Fn() -> Option<Bytes> + Send + Sync + 'static, seen: u32) {
        self.push_piece(Piece::Stored { len, read: Box::new(read) }, seen);
    }

    fn push_piece(&self, piece: Piece, seen: u32) {
        let mut inner = self.inner();
        if !inner.closed {
            inner.bytes += piece.len();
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

    /// Drops the pieces that no connection has taken.
    pub(crate) fn discard_unsent(&self) {
        self.inner().discard_unsent();
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.inner().next().is_some()
    }

    pub(crate) fn is_fully_sent(&self) -> bool {
        self.inner().is_fully_sent()
    }

    /// Takes the next bytes or the end, and counts them as sent. Unlike a [`RequestQueue::body`], it wakes no task.
    pub(crate) fn take(&self) -> Option<RequestChunk> {
        let mut inner = self.inner();
        let bytes = inner.take();
        let is_last = inner.is_fully_sent();
        (bytes.is_some() || is_last).then(|| RequestChunk { bytes: bytes.unwrap_or_default(), is_last })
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
    /// Takes the next piece, and the following ones that fit into the same frame.
    fn take(&mut self) -> Option<Bytes> {
        let mut bytes = self.take_piece()?;
        if let Some(second) = self.take_piece_after(bytes.len()) {
            let mut joined = [&bytes[..], &second[..]].concat();
            while let Some(piece) = self.take_piece_after(joined.len()) {
                joined.extend_from_slice(&piece);
            }
            bytes = joined.into();
        }

        self.sent_at = Some(Instant::now());
        self.forget();
        Some(bytes)
    }

    /// Takes the next piece if it fits into a frame that already has `joined` bytes.
    fn take_piece_after(&mut self, joined: usize) -> Option<Bytes> {
        let (piece, _) = self.next()?;
        if joined + piece.len() <= JOINED_BYTES_MAX { self.take_piece() } else { None }
    }

    /// Ends the body instead if the piece cannot be read.
    fn take_piece(&mut self) -> Option<Bytes> {
        let (piece, seen) = self.next()?;
        let seen = *seen;
        let Some(bytes) = piece.load() else {
            self.discard_unsent();
            self.closed = true;
            return None;
        };
        self.sent += 1;
        self.seen = seen;
        Some(bytes)
    }

    fn next(&self) -> Option<&(Piece, u32)> {
        self.frames.get(self.sent - self.dropped)
    }

    fn discard_unsent(&mut self) {
        self.frames.truncate(self.sent - self.dropped);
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

/// The outbox as the body of a request over HTTP/1.1 or to a function.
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
        if let Some(bytes) = inner.take() {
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
        self.outbox.is_fully_sent()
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
    fn stored_pieces_of_a_long_journal_share_frames() {
        let outbox = RequestQueue::default();
        for seen in 1..=1_024 {
            outbox.push_stored(512, || Some(Bytes::from(vec![0; 512])), seen);
        }

        let sizes: Vec<_> = std::iter::from_fn(|| outbox.take()).map(|chunk| chunk.bytes.len()).collect();

        assert_eq!(sizes, [JOINED_BYTES_MAX; 32]);
        assert_eq!(outbox.seen(), 1_024);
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
