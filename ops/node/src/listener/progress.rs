//! A connection that counts the bytes written to its peer.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

use super::activity::ConnectionActivity;

/// Time that a half-closed client may wait for its response. A disconnected client looks the same, and its request would otherwise stay in
/// memory.
const LISTENING_TIME: Duration = Duration::from_secs(10);

/// A stream whose writes count as activity, because a client may still be reading a response long after the HTTP layer received it. A
/// client that half-closes after its request still gets a response within [`LISTENING_TIME`].
pub(super) struct Progress {
    stream: TcpStream,
    activity: Arc<ConnectionActivity>,
    /// Places for clients that have closed their side: however many leave, few are waited for.
    places: Arc<Semaphore>,
    /// Set when this one has, and has a place.
    listens: Option<(Pin<Box<Sleep>>, OwnedSemaphorePermit)>,
}

impl Progress {
    pub(super) fn new(stream: TcpStream, activity: Arc<ConnectionActivity>, places: Arc<Semaphore>) -> Self {
        Self { stream, activity, places, listens: None }
    }

    /// Resolves once no request is in flight or the client counts as disconnected.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.activity.in_flight.load(Ordering::Relaxed) == 0 {
            return Poll::Ready(());
        }
        if self.listens.is_none() {
            let place = Arc::clone(&self.places).try_acquire_owned().ok();
            self.listens = place.map(|place| (Box::pin(sleep(LISTENING_TIME)), place));
        }
        self.listens.as_mut().map_or(Poll::Ready(()), |(end, _)| end.as_mut().poll(cx))
    }

    fn note(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.activity.blocked.store(written.is_pending(), Ordering::Relaxed);
        if let Poll::Ready(Ok(bytes)) = &written {
            self.activity.record_write(*bytes);
        }
        written
    }
}

impl AsyncRead for Progress {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.listens.is_some() {
            return self.poll_gone(cx).map(Ok);
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        let closed = matches!(read, Poll::Ready(Ok(()))) && buf.filled().len() == before && buf.remaining() > 0;
        if closed { self.poll_gone(cx).map(Ok) } else { read }
    }
}

impl AsyncWrite for Progress {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.note(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
