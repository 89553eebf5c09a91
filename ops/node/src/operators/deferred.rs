//! A request body that is received only when a handler reads it, so that a refused request takes no memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};

pub(super) struct DeferredBody<F>(Option<Pin<Box<F>>>);

impl<F> DeferredBody<F> {
    pub(super) fn new(receive: F) -> Self {
        Self(Some(Box::pin(receive)))
    }
}

impl<F: Future<Output = Result<Bytes, String>>> Body for DeferredBody<F> {
    type Data = Bytes;
    type Error = String;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, String>>> {
        let Some(receive) = &mut self.0 else { return Poll::Ready(None) };
        let received = ready!(receive.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(Some(received.map(Frame::data)))
    }
}
