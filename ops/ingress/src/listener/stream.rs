//! A client's connection, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Time that a client has to finish the TLS handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Size up to which a response is copied into one buffer, because `send` costs the kernel less than `writev`.
const JOINED_BYTES_MAX: usize = 512;

pub(super) enum ClientStream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl ClientStream {
    /// Performs the TLS handshake. A client that sends plain HTTP gets a 400 with the cause.
    pub(super) async fn handshake(stream: TcpStream, acceptor: TlsAcceptor) -> io::Result<Self> {
        let handshake = async {
            let mut first = [0];
            stream.peek(&mut first).await?;
            if first[0].is_ascii_uppercase() {
                let body = r#"{"code":400,"message":"this port serves HTTPS; use https:// in the address"}"#;
                Self::Plain(stream).refuse("400 Bad Request", "", body).await?;
                return Err(io::Error::other("the client sent plain HTTP"));
            }
            Ok(Self::Tls(Box::new(acceptor.accept(stream).await?)))
        };
        // The box keeps the handshake's state out of the tasks of established connections.
        Box::pin(timeout(HANDSHAKE_TIMEOUT, handshake)).await?
    }

    /// Sends one JSON response and closes. The request is read too, or the peer might see a reset before the response.
    pub(super) async fn refuse(mut self, status: &str, headers: &str, body: &str) -> io::Result<()> {
        let response = format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/json\r\n{headers}\
             content-length: {}\r\nconnection: close\r\n\r\n{body}",
            body.len()
        );
        self.write_all(response.as_bytes()).await?;
        self.shutdown().await?;
        tokio::io::copy(&mut self, &mut tokio::io::sink()).await.map(drop)
    }

    pub(super) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self {
            Self::Plain(stream) => Pin::new(stream),
            Self::Tls(stream) => Pin::new(stream.as_mut()),
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buf).map(|read| match read {
                // Many clients close without `close_notify`. HTTP's own framing detects a truncated request.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                read => read,
            }),
        }
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = bufs.iter().map(|buf| buf.len()).sum();
        if bytes > JOINED_BYTES_MAX || matches!(*self, Self::Tls(_)) {
            return self.writer().poll_write_vectored(cx, bufs);
        }
        let mut joined = [0; JOINED_BYTES_MAX];
        let mut end = 0;
        for buf in bufs {
            joined[end..end + buf.len()].copy_from_slice(buf);
            end += buf.len();
        }
        self.writer().poll_write(cx, &joined[..end])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(cx)
    }
}
