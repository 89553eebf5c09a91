//! Relays a WebSocket between the client and the program, and closes it at a stop.
//!
//! The relay copies bytes, and only tracks where the program's frames end. It can thus add a Close frame without the
//! program's help. An idle relay holds no buffer of its own.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use abide_engine::metrics::InFlight;
use abide_engine::shutdown::Stop;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf};
use tokio::time::{sleep, timeout};

use super::frames::FrameCursor;
use super::stream::ClientStream;
use crate::shares::Reservation;

/// Maximum bytes of one read, and the capacity of the pipe in each direction.
pub(super) const CHUNK_BYTES_MAX: usize = 16 << 10;
/// Time that a socket has to finish after a stop, or after one side has closed. Idle connections linger as long.
const CLOSE_TIME: Duration = Duration::from_millis(250);
/// Silence after which TCP probes the client. A device that has lost power would otherwise keep its slot forever.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// A Close frame with the status 1001, "going away".
const GOING_AWAY: [u8; 4] = [0x88, 2, 0x03, 0xe9];

/// An extension of a response 101 that makes its connection a WebSocket. The socket holds the slots until it ends.
#[derive(Clone)]
pub(crate) struct SocketSlots {
    _held: Arc<[Reservation]>,
    _counted: Option<Arc<InFlight>>,
}

impl SocketSlots {
    pub(crate) fn new(slots: impl Into<Arc<[Reservation]>>) -> Self {
        Self { _held: slots.into(), _counted: None }
    }

    /// Also keeps the socket in the metrics of its route.
    pub(crate) fn with_count(self, counted: Option<Arc<InFlight>>) -> Self {
        Self { _counted: counted, ..self }
    }
}

pub(super) struct SocketRelay {
    pub(super) client: ClientStream,
    /// The program has the other end.
    pub(super) pipe: DuplexStream,
    /// The response 101, which is still unsent.
    pub(super) handshake: Vec<u8>,
}

impl SocketRelay {
    /// Relays until one side closes, the node stops, or the client has read nothing of pending output for `patience`.
    pub(super) async fn run(self, stop: &Stop, patience: Duration) {
        let Self { client, pipe, handshake } = self;
        // Some sandboxes lack the options.
        let _ = abide_peer::probe_when_silent(client.tcp(), PROBE_AFTER);
        let (from_client, to_client) = tokio::io::split(client);
        let (from_program, to_program) = tokio::io::split(pipe);
        let mut receiving = pin!(receive(from_client, to_program));
        let mut sending = pin!(send(handshake, from_program, ClientWriter { stream: to_client, patience }, stop));
        let expiry = async {
            stop.requested().await;
            sleep(CLOSE_TIME).await;
        };
        // Closing with unread input would reset the connection, and the client could lose the last frames.
        let relayed = async {
            tokio::select! {
                _ = &mut sending => drop(timeout(CLOSE_TIME, &mut receiving).await),
                _ = &mut receiving => drop(timeout(CLOSE_TIME, &mut sending).await),
            }
        };
        tokio::select! {
            biased;
            () = relayed => {}
            () = expiry => {}
        }
    }
}

async fn receive(mut client: impl AsyncRead + Unpin, mut program: impl AsyncWrite + Unpin) -> io::Result<()> {
    while let Ok(Some(chunk)) = read_chunk(&mut client).await {
        // The input for a program that has dropped its socket is discarded.
        let _ = program.write_all(&chunk).await;
    }
    program.shutdown().await
}

async fn send(
    handshake: Vec<u8>,
    mut program: impl AsyncRead + Unpin,
    mut client: ClientWriter<impl AsyncWrite + Unpin>,
    stop: &Stop,
) -> io::Result<()> {
    client.write(handshake).await?;
    let mut frames = FrameCursor::default();
    let mut stopped = pin!(stop.requested());
    loop {
        let chunk = tokio::select! {
            biased;
            () = &mut stopped, if frames.is_at_boundary() => break,
            chunk = read_chunk(&mut program) => chunk?,
        };
        let Some(mut chunk) = chunk else { break };
        if stop.is_requested() {
            let rest_of_frame = frames.advance_to_boundary(&chunk);
            chunk.truncate(rest_of_frame);
        } else {
            frames.advance(&chunk);
        }
        client.write(chunk).await?;
    }
    if stop.is_requested() && frames.is_at_boundary() && !frames.has_close() {
        client.write(GOING_AWAY.to_vec()).await?;
    }
    timeout(client.patience, client.stream.shutdown()).await?
}

struct ClientWriter<W> {
    stream: W,
    patience: Duration,
}

impl<W: AsyncWrite + Unpin> ClientWriter<W> {
    async fn write(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        let written = async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        };
        timeout(self.patience, written).await?
    }
}

/// Returns the next bytes, or `None` at the end. The buffer is on the stack, so waiting costs no memory.
async fn read_chunk(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    poll_fn(|cx| {
        let mut bytes = [MaybeUninit::uninit(); CHUNK_BYTES_MAX];
        let mut buffer = ReadBuf::uninit(&mut bytes);
        ready!(Pin::new(&mut *reader).poll_read(cx, &mut buffer))?;
        let chunk = buffer.filled();
        Poll::Ready(Ok((!chunk.is_empty()).then(|| chunk.to_vec())))
    })
    .await
}
