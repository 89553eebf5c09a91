//! The byte streams under HTTP/2.

use std::io;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A plain or an encrypted connection.
pub(crate) trait PeerIo: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> PeerIo for T {}

/// Boxed, so that HTTP/2 is compiled once for both.
pub(crate) type BoxIo = Box<dyn PeerIo>;

/// Sets the options that both ends of a connection need.
pub(crate) fn configure(tcp: &TcpStream) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        /// Bytes that the kernel may hold before it sends them. A ping waits behind them, and megabytes would make it
        /// time out on a slow link. Bytes in flight do not count, so a fast link keeps its rate.
        const UNSENT_BYTES_MAX: u32 = 32 << 10;
        // Some sandboxes lack the option.
        let _ = socket2::SockRef::from(tcp).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    }
    tcp.set_nodelay(true)
}

/// Makes TCP probe the other end after `silence`. The connection fails if that end stays silent for as long again.
///
/// # Errors
/// Fails if the operating system lacks the options.
pub fn probe_when_silent(tcp: &TcpStream, silence: std::time::Duration) -> io::Result<()> {
    const PROBES: u32 = 4;
    let probes = socket2::TcpKeepalive::new().with_time(silence).with_interval(silence / PROBES).with_retries(PROBES);
    socket2::SockRef::from(tcp).set_tcp_keepalive(&probes)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn socket_with_a_slow_reader_queues_little() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(16 << 10).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        configure(&tcp).unwrap();

        tcp.writable().await.unwrap();
        let queued: usize = std::iter::from_fn(|| tcp.try_write(&[0; 8_192]).ok()).sum();
        assert!((1..256 << 10).contains(&queued), "{queued}");
    }
}
