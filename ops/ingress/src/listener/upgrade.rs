//! Keeps a connection in the listener's hands after its upgrade to a WebSocket.
//!
//! hyper gives its stream to the program, which would take the connection out of the limits and the stop. With the
//! response 101, the stream therefore turns into a pipe, and `socket` relays between that pipe and the client.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use super::activity::ConnectionActivity;
use super::cleanup::CleanupGuard;
use super::progress::TrackedStream;
use super::socket::{CHUNK_BYTES_MAX, SocketRelay};

pub(super) struct UpgradableStream {
    state: StreamState,
    activity: Arc<ConnectionActivity>,
    /// The output between the upgrade and the next flush. It ends with the response 101, so frames start in the pipe.
    handshake: Vec<u8>,
    _cleanup: CleanupGuard,
}

enum StreamState {
    Http(TrackedStream),
    Piped(DuplexStream),
}

impl UpgradableStream {
    pub(super) fn new(stream: TrackedStream, activity: Arc<ConnectionActivity>, cleanup: CleanupGuard) -> Self {
        Self { state: StreamState::Http(stream), activity, handshake: Vec::new(), _cleanup: cleanup }
    }

    /// Returns whether hyper is writing the response 101. Those writes never wait, so the flush follows at once.
    fn is_upgrading(&self) -> bool {
        matches!(self.state, StreamState::Http(_)) && self.activity.is_socket()
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        let is_upgrading = self.is_upgrading();
        match &mut self.state {
            StreamState::Http(_) if is_upgrading => Pin::new(&mut self.handshake),
            StreamState::Http(stream) => Pin::new(stream),
            StreamState::Piped(pipe) => Pin::new(pipe),
        }
    }

    fn hand_over(&mut self) {
        let (program_end, pipe) = tokio::io::duplex(CHUNK_BYTES_MAX);
        if let StreamState::Http(stream) = std::mem::replace(&mut self.state, StreamState::Piped(program_end)) {
            let handshake = std::mem::take(&mut self.handshake);
            let relay = SocketRelay { client: stream.into_inner(), pipe, handshake };
            self.activity.upgrade().relay = Some(Box::new(relay));
        }
    }
}

impl AsyncRead for UpgradableStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            StreamState::Http(stream) => Pin::new(stream).poll_read(cx, buf),
            StreamState::Piped(pipe) => Pin::new(pipe).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for UpgradableStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_upgrading() {
            self.hand_over();
            return Poll::Ready(Ok(()));
        }
        self.writer().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(cx)
    }
}
