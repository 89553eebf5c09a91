//! Joins the writes of an HTTP/2 connection.
//!
//! h2 flushes after each DATA frame that it does not copy, so most requests would take a system call and a packet of
//! their own. This socket ignores those flushes. The connection's task flushes it once after each poll.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};
use tokio::time::Instant;

use crate::endpoint::Io;

/// Maximum bytes that wait for the flush.
const CORKED_BYTES_MAX: usize = 64 << 10;

/// Clones share the socket, because h2 gives no access to the one that it owns.
#[derive(Clone)]
pub(crate) struct CorkedSocket(Arc<Mutex<CorkedState>>);

struct CorkedState {
    io: BufWriter<Box<dyn Io>>,
    read_at: Instant,
}

impl CorkedSocket {
    pub(crate) fn new(io: Box<dyn Io>) -> Self {
        let state = CorkedState { io: BufWriter::with_capacity(CORKED_BYTES_MAX, io), read_at: Instant::now() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Sends the bytes that were written so far.
    pub(crate) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state().io).poll_flush(cx)
    }

    /// Returns when the peer last sent anything.
    pub(crate) fn read_at(&self) -> Instant {
        self.state().read_at
    }

    fn state(&self) -> MutexGuard<'_, CorkedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for CorkedSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state();
        let read = Pin::new(&mut state.io).poll_read(cx, buf);
        if read.is_ready() {
            state.read_at = Instant::now();
        }
        read
    }
}

impl AsyncWrite for CorkedSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.state().io).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state().io).poll_shutdown(cx)
    }
}
