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
/// TCP sends no probes while it has undelivered data. On Linux, such data therefore fails the connection after twice
/// `silence`, also if the other end has only stopped reading.
///
/// # Errors
/// Fails if the operating system lacks the options.
pub fn probe_when_silent(tcp: &TcpStream, silence: std::time::Duration) -> io::Result<()> {
    const PROBES: u32 = 4;
    let probes = socket2::TcpKeepalive::new().with_time(silence).with_interval(silence / PROBES).with_retries(PROBES);
    let socket = socket2::SockRef::from(tcp);
    socket.set_tcp_keepalive(&probes)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(2 * silence))?;
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use socket2::{SockFilter, SockRef};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpSocket};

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

    #[tokio::test]
    async fn data_for_a_vanished_end_fails_the_connection() {
        /// The BPF instruction `ret #0`, which drops every packet.
        const DROP_ALL: SockFilter = SockFilter::new(0x06, 0, 0, 0);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        // A shorter silence would leave less than the minimum of one second between probes.
        probe_when_silent(&server, Duration::from_secs(4)).unwrap();
        SockRef::from(&client).attach_filter(&[DROP_ALL]).unwrap();

        server.writable().await.unwrap();
        assert_eq!(server.try_write(b"news").unwrap(), 4);

        // By default, Linux retransmits for about 15 minutes.
        let read = tokio::time::timeout(Duration::from_secs(120), server.read_u8()).await.unwrap();
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
