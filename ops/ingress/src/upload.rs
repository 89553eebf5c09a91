//! Reads request bodies, with a maximum size, a minimum rate and a shared memory budget. A body counts against the
//! budget until it is in the log.

use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use abide_model::error::{self, ErrorCode};
use bytes::{Bytes, BytesMut};
use futures_util::future::poll_immediate;
use http::{HeaderMap, StatusCode, header};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout, timeout_at};

use crate::shares::{Reservation, Shares};
use abide_engine::metrics::Rejection;

/// Minimum bytes of a body that must arrive per [`UploadTimeouts::piece`].
const PIECE_BYTES: usize = 64 << 10;
/// Shorter bodies count against the budget only while they arrive. Afterwards, queues bound them by number.
const COUNTED_BYTES_MIN: usize = 64 << 10;
/// Maximum time that a body waits for memory.
const MEMORY_WAIT_TIME: Duration = Duration::from_secs(30);
/// Maximum time spent draining a refused body.
const DISCARD_TIME: Duration = Duration::from_secs(2);
/// Maximum bytes drained from a refused body.
const DISCARD_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadTimeouts {
    /// Time limit for the whole body.
    pub(crate) whole: Duration,
    /// Time limit for each 64 KiB of the body, or its remainder. It ends a stalled upload long before `whole` does.
    pub(crate) piece: Duration,
}

impl Default for UploadTimeouts {
    fn default() -> Self {
        Self { whole: Duration::from_secs(60), piece: Duration::from_secs(10) }
    }
}

/// The reason why a body was refused. Any received part is discarded.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    #[error("the body is larger than {limit} bytes")]
    TooLarge { limit: usize },
    #[error(
        "the body arrived too slowly: at least {} KiB must arrive every {:?}, and all of it within {:?}; send it again",
        PIECE_BYTES >> 10,
        .0.piece,
        .0.whole
    )]
    Slow(UploadTimeouts),
    #[error(
        "the memory for request bodies, or your address's share of it, is exhausted; \
         nothing was accepted, try again later"
    )]
    Budget,
    #[error("the body could not be read: {0}")]
    Broken(String),
    #[error("content-encoding {0:?} is not supported; send the body uncompressed")]
    Encoding(http::HeaderValue),
}

impl UploadError {
    /// Returns the response's status and error code, and the rejection to count.
    pub fn class(&self) -> (StatusCode, ErrorCode, Option<Rejection>) {
        match self {
            Self::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, error::TOO_LARGE, Some(Rejection::Body)),
            Self::Slow(_) => (StatusCode::REQUEST_TIMEOUT, error::TOO_SLOW, Some(Rejection::BodyTime)),
            Self::Budget => (StatusCode::TOO_MANY_REQUESTS, error::OVERLOADED, Some(Rejection::BodyBudget)),
            Self::Encoding(_) => (StatusCode::UNSUPPORTED_MEDIA_TYPE, error::WRONG_CONTENT_TYPE, None),
            Self::Broken(_) => (StatusCode::BAD_REQUEST, error::INVALID_REQUEST, None),
        }
    }
}

/// Returns `body` unless `headers` declare a content encoding for it.
pub fn unencoded(headers: &HeaderMap, body: Bytes) -> Result<Bytes, UploadError> {
    // Some clients put the character set into this header.
    let is_plain = |coding: &[u8]| {
        ["", "identity", "utf-8", "utf8"].iter().any(|name| coding.trim_ascii().eq_ignore_ascii_case(name.as_bytes()))
    };
    let mut values = headers.get_all(header::CONTENT_ENCODING).iter();
    match values.find(|value| !value.as_bytes().split(|byte| *byte == b',').all(is_plain)) {
        Some(value) if !body.is_empty() => Err(UploadError::Encoding(value.clone())),
        _ => Ok(body),
    }
}

pub struct Uploads {
    bytes_max: usize,
    pace: UploadTimeouts,
    /// Budget for bodies that arrived in several chunks and are not in the log yet.
    memory: Arc<Shares>,
}

impl Uploads {
    /// Limits each body to `bytes_max` bytes, and all together to `memory`.
    pub fn new(bytes_max: usize, memory: usize, pace: UploadTimeouts) -> Self {
        Self { bytes_max, pace, memory: Shares::new(memory) }
    }

    /// Reads a whole request body from `client`. If `waits` is set, a body with a declared length waits for memory. A
    /// body that arrives in one chunk is not copied.
    pub async fn read<B>(&self, client: IpAddr, body: B, waits: bool) -> Result<Bytes, UploadError>
    where
        B: Body<Data = Bytes>,
        B::Error: std::fmt::Display,
    {
        if body.is_end_stream() {
            return Ok(Bytes::new());
        }
        // The size hint comes from `content-length`.
        let mut body = pin!(body);
        if body.size_hint().lower() > self.bytes_max as u64 {
            Box::pin(discard(body)).await;
            return Err(UploadError::TooLarge { limit: self.bytes_max });
        }
        let announced =
            body.size_hint().exact().filter(|_| waits).and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(0);
        // Most bodies arrive with their head and need no timer. The others are boxed, so that this future stays small.
        let arrived = match poll_immediate(body.frame()).await {
            Some(Some(frame)) => data_of(frame)?,
            Some(None) => return Ok(Bytes::new()),
            None => Bytes::new(),
        };
        let collected = if arrived.len() > self.bytes_max {
            Err(UploadError::TooLarge { limit: self.bytes_max })
        } else if body.is_end_stream() {
            Ok(arrived)
        } else {
            Box::pin(self.collect(client, arrived, body.as_mut(), announced)).await
        };
        if matches!(collected, Err(UploadError::TooLarge { .. } | UploadError::Budget)) {
            Box::pin(discard(body)).await;
        }
        collected
    }

    /// Reads the rest of a body after its `first` chunk, which may be empty. It waits for `announced` bytes of memory,
    /// unless that is 0.
    async fn collect<B>(
        &self,
        client: IpAddr,
        mut first: Bytes,
        mut body: Pin<&mut B>,
        announced: usize,
    ) -> Result<Bytes, UploadError>
    where
        B: Body<Data = Bytes>,
        B::Error: std::fmt::Display,
    {
        // A body that reserves its full length must arrive at a rate in proportion to that length.
        let pieces = (self.pace.whole.as_millis() / self.pace.piece.as_millis().max(1)).max(1);
        let piece_bytes = PIECE_BYTES.max(announced / usize::try_from(pieces).unwrap_or(1) / 2);
        let mut begun = Instant::now();
        let mut due = begun + self.pace.piece;
        let mut arrived = if first.len() < piece_bytes { first.len() } else { 0 };
        let mut joined = BytesMut::new();
        let mut held: Option<Reservation> = None;
        while !body.is_end_stream() {
            let frame = timeout_at(due.min(begun + self.pace.whole), body.frame()).await;
            let Some(frame) = frame.map_err(|_| UploadError::Slow(self.pace))? else { break };
            let data = data_of(frame)?;
            if data.is_empty() {
                continue;
            }
            if data.len() > self.bytes_max - first.len().max(joined.len()) {
                return Err(UploadError::TooLarge { limit: self.bytes_max });
            }
            arrived += data.len();
            if arrived >= piece_bytes {
                due = Instant::now() + self.pace.piece;
                arrived = 0;
            }
            if first.is_empty() && joined.is_empty() {
                first = data;
                continue;
            }
            // The body counts against the budget once its second chunk arrives. A body with a declared length waits
            // until all of it fits, which applies backpressure to the client. Other bodies reserve memory per chunk and
            // are refused when none is left.
            let part = held.get_or_insert_with(|| self.memory.reservation(client));
            if announced > 0 {
                if joined.is_empty() {
                    let waiting_since = Instant::now();
                    if !part.grow_or_wait(announced, waiting_since + MEMORY_WAIT_TIME).await {
                        return Err(UploadError::Budget);
                    }
                    joined.reserve(announced);
                    begun += waiting_since.elapsed();
                    due += waiting_since.elapsed();
                }
            } else if !part.grow(data.len() + first.len()) {
                return Err(UploadError::Budget);
            }
            joined.extend_from_slice(&std::mem::take(&mut first));
            joined.extend_from_slice(&data);
        }
        Ok(match held {
            Some(part) if joined.len() >= COUNTED_BYTES_MIN => {
                Bytes::from_owner(Received { bytes: joined.freeze(), _part: part })
            }
            Some(_) => joined.freeze(),
            None => first,
        })
    }
}

/// Returns the bytes of a frame. Trailers have none.
fn data_of(frame: Result<Frame<Bytes>, impl std::fmt::Display>) -> Result<Bytes, UploadError> {
    let frame = frame.map_err(|error| UploadError::Broken(error.to_string()))?;
    Ok(frame.into_data().unwrap_or_default())
}

/// A body that counts against the budget until it is dropped, after it is logged or refused.
struct Received {
    bytes: Bytes,
    _part: Reservation,
}

impl AsRef<[u8]> for Received {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Drains a refused body within [`DISCARD_TIME`] and [`DISCARD_BYTES`], and returns whether it reached the end. Most
/// clients read the response only after sending the whole body, and would otherwise see a broken connection.
pub(crate) async fn discard<B: Body<Data = Bytes>>(mut body: Pin<&mut B>) -> bool {
    let rest = async {
        let mut left = DISCARD_BYTES;
        while left > 0 {
            match body.frame().await {
                Some(Ok(frame)) => left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len)),
                end => return end.is_none(),
            }
        }
        false
    };
    timeout(DISCARD_TIME, rest).await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;
    use std::net::Ipv4Addr;
    use std::task::{Context, Poll};

    use http_body::Frame;
    use http_body_util::Full;
    use tokio::sync::mpsc;

    use super::*;

    const MEMORY: usize = 64 << 20;
    const ONE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const OTHER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    /// A body of the given pieces, of unknown length.
    struct Pieces(VecDeque<Bytes>);

    impl Body for Pieces {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(piece))))
        }
    }

    fn pieces(sizes: &[usize]) -> Pieces {
        Pieces(sizes.iter().map(|size| Bytes::from(vec![b'x'; *size])).collect())
    }

    /// A body with a declared length.
    struct Announced(Pieces);

    impl Body for Announced {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Pin::new(&mut self.0).poll_frame(cx)
        }

        fn size_hint(&self) -> http_body::SizeHint {
            http_body::SizeHint::with_exact(self.0.0.iter().map(|piece| piece.len() as u64).sum())
        }
    }

    /// A body that streams from a channel.
    struct Fed(mpsc::UnboundedReceiver<Bytes>);

    impl Body for Fed {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            self.0.poll_recv(cx).map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
        }
    }

    #[tokio::test]
    async fn bodies_are_joined_and_bounded() {
        let uploads = Uploads::new(10, MEMORY, UploadTimeouts::default());
        assert_eq!(uploads.read(ONE, Full::<Bytes>::default(), true).await.unwrap(), "");
        assert_eq!(uploads.read(ONE, Full::from("0123456789"), true).await.unwrap(), "0123456789");
        assert_eq!(uploads.read(ONE, pieces(&[]), true).await.unwrap(), "");
        assert_eq!(uploads.read(ONE, pieces(&[0, 3, 0, 3, 4]), true).await.unwrap(), "xxxxxxxxxx");
        for refused in [pieces(&[11]), pieces(&[5, 6]), pieces(&[3, 3, 3, 2])] {
            assert!(matches!(uploads.read(ONE, refused, true).await, Err(UploadError::TooLarge { limit: 10 })));
        }
        assert!(matches!(uploads.read(ONE, Full::from("0123456789a"), true).await, Err(UploadError::TooLarge { .. })));
        assert_eq!(uploads.memory.free(), MEMORY);
    }

    #[tokio::test]
    async fn bodies_beyond_the_budget_are_refused() {
        let uploads = Uploads::new(MEMORY * 2, MEMORY, UploadTimeouts::default());
        let refused = uploads.read(ONE, pieces(&[MEMORY / 2, MEMORY / 2, 1]), true).await;
        assert!(matches!(refused, Err(UploadError::Budget)));
        assert_eq!(uploads.memory.free(), MEMORY);
    }

    /// A body holds its memory until it is dropped, and the next body waits for that memory.
    #[tokio::test(start_paused = true)]
    async fn body_with_declared_length_waits_for_memory() {
        let uploads = Arc::new(Uploads::new(MEMORY, MEMORY, UploadTimeouts::default()));
        let half = || Announced(pieces(&[MEMORY / 4, MEMORY / 4]));
        let first = uploads.read(ONE, Announced(pieces(&[MEMORY / 2, MEMORY / 4])), true).await.unwrap();
        assert!(matches!(uploads.read(ONE, half(), true).await, Err(UploadError::Budget)));
        let waits = {
            let uploads = Arc::clone(&uploads);
            tokio::spawn(async move { uploads.read(ONE, half(), true).await })
        };
        tokio::time::sleep(MEMORY_WAIT_TIME / 2).await;
        drop(first);
        assert_eq!(waits.await.unwrap().unwrap().len(), MEMORY / 2);
        assert_eq!(uploads.memory.free(), MEMORY);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_bodies_time_out_without_blocking_others() {
        const LARGEST: usize = 8 << 20;
        let uploads = Arc::new(Uploads::new(LARGEST, MEMORY, UploadTimeouts::default()));
        let mut feeds = Vec::new();
        let mut standing = Vec::new();
        for _ in 0..32 {
            let (feed, body) = mpsc::unbounded_channel();
            for _ in 0..(LARGEST >> 16) - 1 {
                feed.send(Bytes::from(vec![0; 1 << 16])).unwrap();
            }
            feeds.push(feed);
            let uploads = Arc::clone(&uploads);
            standing.push(tokio::spawn(async move { uploads.read(ONE, Fed(body), true).await }));
        }
        while uploads.memory.free() > MEMORY / 3 {
            tokio::task::yield_now().await;
        }
        let begun = Instant::now();
        let halves = [LARGEST / 2, LARGEST / 2];
        assert_eq!(uploads.read(OTHER, pieces(&halves), true).await.unwrap().len(), LARGEST);
        let mut slow = 0;
        let mut refused = 0;
        for read in standing {
            match read.await.unwrap() {
                Err(UploadError::Slow(_)) => slow += 1,
                Err(UploadError::Budget) => refused += 1,
                other => panic!("{other:?}"),
            }
        }
        assert!(slow >= 5 && refused >= 24, "{slow} timed out, {refused} refused");
        assert!(begun.elapsed() < Duration::from_secs(15), "{:?}", begun.elapsed());
        assert_eq!(uploads.memory.free(), MEMORY);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_body_is_accepted_within_both_time_limits() {
        let uploads = Uploads::new(8 << 20, MEMORY, UploadTimeouts::default());
        for (bytes, fits) in [(64 << 10, true), (1 << 10, false)] {
            let (feed, body) = mpsc::unbounded_channel();
            tokio::spawn(async move {
                for _ in 0..6 {
                    tokio::time::sleep(Duration::from_secs(9)).await;
                    if feed.send(Bytes::from(vec![0; bytes])).is_err() {
                        break;
                    }
                }
            });
            let read = uploads.read(ONE, Fed(body), true).await;
            assert_eq!(read.is_ok(), fits, "{bytes} bytes every 9 s: {read:?}");
        }
        // Steady progress does not extend the limit for the whole body.
        let (feed, body) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while feed.send(Bytes::from(vec![0; 64 << 10])).is_ok() {
                tokio::time::sleep(Duration::from_secs(9)).await;
            }
        });
        let begun = Instant::now();
        let error = uploads.read(ONE, Fed(body), true).await.unwrap_err();
        assert_eq!(begun.elapsed().as_secs(), 60);
        assert!(error.to_string().contains("64 KiB must arrive every 10s, and all of it within 60s"), "{error}");
    }
}
