//! The body of a response, over any transport.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame};
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::http1::Http1Lease;
use crate::http2::Http2Stream;
use crate::pool::StreamPermit;

/// Time limit for the end of a response after its last message.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// The failure of a request or a response on an open connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    #[error(transparent)]
    Http1(#[from] hyper::Error),
    #[error(transparent)]
    Http2(h2::Error),
    #[error("a ping got no answer")]
    Frozen,
}

/// A body keeps its place on the connection until it is dropped.
pub(crate) enum ResponseBody {
    Http1 {
        body: Incoming,
        _lease: Http1Lease,
    },
    Http2 {
        stream: Http2Stream,
        _permit: Option<StreamPermit>,
    },
    /// A function returns its whole body at once.
    Whole(Option<Bytes>),
}

impl ResponseBody {
    pub(crate) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ExchangeError>>> {
        match self {
            Self::Http1 { body, .. } => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                Poll::Ready(frame.map(|frame| Ok(frame?.into_data().unwrap_or_default())))
            }
            Self::Http2 { stream, .. } => stream.poll_data(cx),
            Self::Whole(bytes) => Poll::Ready(bytes.take().map(Ok)),
        }
    }

    /// Sends the new pieces of the request. Call it after each change of the outbox, and whenever `cx` wakes.
    pub(crate) fn flush_request(&mut self, cx: &mut Context<'_>) {
        // An HTTP/1.1 connection takes the pieces itself, and a function has received them all.
        if let Self::Http2 { stream, .. } = self {
            stream.flush(cx);
        }
    }

    /// Reads the rest in the background, because servers close a connection with many resets. Close the outbox first:
    /// some SDKs end the response only after the request.
    pub(crate) fn drain(mut self) {
        if self.poll_end(&mut Context::from_waker(Waker::noop())).is_ready() {
            return;
        }
        // An attempt can outlive its runtime when the node stops.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { timeout(DRAIN_TIME, poll_fn(|cx| self.poll_end(cx))).await });
        }
    }

    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.flush_request(cx);
        while let Some(Ok(_)) = ready!(self.poll_data(cx)) {}
        Poll::Ready(())
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.poll_data(cx).map_ok(Frame::data)
    }
}
