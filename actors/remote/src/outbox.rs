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

/// A request with more bytes is not kept for another connection once one has all of it.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// Small pieces are joined into frames of up to this many bytes. HTTP/2 servers treat a flood of tiny frames as an attack.
const JOINED_BYTES_MAX: usize = 16 << 10;

/// Clones are the same one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// Each piece, with the number of journal entries that the deployment has once it receives that piece.
    frames: VecDeque<(Piece, u32)>,
    /// The number of pieces dropped because they will not be resent.
    dropped: usize,
    /// The number of pieces passed to the connection.
    given: usize,
    /// Bodies that were begun. Only the last one is given anything: a connection that failed may ask for more a little longer.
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
    /// Read from the store each time a connection asks for it.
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

impl Outbox {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends bytes, with which journal entries below `seen` are known. Nothing happens when the body has ended.
    pub(crate) fn push(&self, bytes: Bytes, seen: u32) {
        self.push_piece(bytes.len(), Piece::Loaded(bytes), seen);
    }

    /// As [`Outbox::push`], for about `len` bytes that `read` loads when the connection is ready for them. If `read` fails, the
    /// body ends early, which fails the attempt.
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

    /// There is an answer: nothing is sent a second time.
    pub(crate) fn answered(&self) {
        let mut inner = self.inner();
        inner.answered = true;
        inner.forget();
    }

    /// Whether there is an answer.
    pub(crate) fn is_answered(&self) -> bool {
        self.inner().answered
    }

    /// Takes the request back from a connection that failed, which may ask for more a little longer and is given nothing. Whether all of
    /// it is there still, so that it can be sent from its beginning.
    pub(crate) fn take_back(&self) -> bool {
        let mut inner = self.inner();
        inner.bodies += 1;
        let is_whole = inner.dropped == 0;
        if is_whole {
            (inner.given, inner.seen) = (0, 0);
        }
        is_whole
    }

    /// Returns the number of pieces passed to a connection.
    pub(crate) fn given(&self) -> usize {
        self.inner().given
    }

    /// Journal entries below this index were sent.
    pub(crate) fn seen(&self) -> u32 {
        self.inner().seen
    }

    /// The body of a request. A second one goes on where the first one was, or at the beginning if it was taken back.
    pub(crate) fn body(&self) -> Body {
        let mut inner = self.inner();
        inner.bodies += 1;
        Body { outbox: self.clone(), number: inner.bodies }
    }
}

impl Inner {
    /// Appends the next pieces to `first` while they fit into one frame, and counts them as given.
    fn join_following(&mut self, first: Bytes) -> Bytes {
        let mut rest = BytesMut::new();
        while let Some((Piece::Loaded(bytes), seen)) = self.frames.get(self.given - self.dropped)
            && first.len() + rest.len() + bytes.len() <= JOINED_BYTES_MAX
        {
            rest.extend_from_slice(bytes);
            (self.given, self.seen) = (self.given + 1, *seen);
        }
        if rest.is_empty() { first } else { [&first[..], &rest[..]].concat().into() }
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Drops sent frames that are no longer needed for a resend. They are normally kept until the response arrives. A large request drops
    /// them once it is fully sent, because the response may take hours.
    fn forget(&mut self) {
        let is_over = self.closed && self.given == self.dropped + self.frames.len() && self.bytes >= KEPT_BYTES_MAX;
        if self.answered || is_over {
            self.frames.drain(..self.given - self.dropped);
            self.dropped = self.given;
        }
    }
}

/// The body of a request.
#[derive(Debug)]
pub(crate) struct Body {
    outbox: Outbox,
    /// The how-manieth it is.
    number: usize,
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut inner = self.outbox.inner();
        if self.number != inner.bodies {
            return Poll::Ready(None);
        }
        let next = inner.given - inner.dropped;
        if let Some((piece, seen)) = inner.frames.get(next).cloned() {
            let bytes = match piece {
                Piece::Loaded(bytes) => Some(bytes),
                Piece::Stored(read) => read(),
            };
            let Some(bytes) = bytes else {
                inner.closed = true;
                return Poll::Ready(None);
            };
            inner.given += 1;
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
}

#[cfg(test)]
mod tests {
    use http_body::Body as _;

    use super::*;

    fn read(body: &mut Body) -> String {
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
        let outbox = Outbox::default();
        outbox.push_stored(5, || Some(Bytes::from_static(b"input")), 1);
        outbox.push_stored(5, || None, 2);
        outbox.push(Bytes::from_static(b"later"), 3);
        assert_eq!((read(&mut outbox.body()).as_str(), outbox.seen()), ("input.", 1));
    }

    #[test]
    fn all_is_sent_again_until_there_is_an_answer() {
        let outbox = Outbox::default();
        outbox.push(Bytes::from_static(b"start "), 0);
        outbox.push(Bytes::from_static(b"input "), 1);
        let mut first = outbox.body();
        assert_eq!(read(&mut first), "start input ");
        assert!(outbox.take_back());
        let mut second = outbox.body();
        assert_eq!(read(&mut first), ".", "it takes nothing from the second one");
        assert_eq!(outbox.seen(), 0, "the first one may not have arrived");
        assert_eq!(read(&mut second), "start input ");
        assert_eq!((outbox.seen(), outbox.given()), (1, 2));
        outbox.answered();
        outbox.push(Bytes::from_static(b"slept"), 4);
        outbox.close();
        outbox.push(Bytes::from_static(b"too late"), 5);
        assert_eq!(outbox.seen(), 1);
        assert_eq!(read(&mut second), "slept.");
        assert_eq!((outbox.seen(), outbox.given()), (4, 3));
    }

    #[test]
    fn a_large_request_is_taken_back_whole_or_not_at_all() {
        let large = || {
            let outbox = Outbox::default();
            outbox.push(Bytes::from(vec![b'a'; KEPT_BYTES_MAX]), 0);
            outbox.push(Bytes::from_static(b"end"), 1);
            outbox.close();
            outbox
        };
        let outbox = large();
        let mut failed = outbox.body();
        assert!(outbox.take_back());
        assert_eq!(read(&mut failed), ".", "what it took now would be missing from the next one");
        assert_eq!(read(&mut outbox.body()).len(), KEPT_BYTES_MAX + 4);

        let outbox = large();
        read(&mut outbox.body());
        assert!(!outbox.take_back(), "it was given whole, and not kept");
    }
}
