//! Keeps an HTTP/1 connection usable when a response is ready before the request's body was read.
//!
//! hyper closes such a connection without notice. The client would then lose the response if it is still sending, or
//! else its next request. The listener therefore drains the body first, and announces the close if it cannot.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response, Version, header};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::service::Service;
use tokio::sync::oneshot;

use crate::upload::discard;

/// The body of a request. If it is dropped before its end, it returns to the listener.
pub(crate) struct RequestBody {
    /// `None` after the end.
    inner: Option<Incoming>,
    /// `false` once the service has begun to read, and thus applies its own limits, or if the client waits for
    /// `100 Continue`.
    may_drain: bool,
    unread: Option<oneshot::Sender<Option<Incoming>>>,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.may_drain = false;
        let Some(inner) = &mut self.inner else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(inner).poll_frame(cx));
        if frame.is_none() {
            self.inner = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(unread) = self.unread.take().filter(|_| !self.is_end_stream()) {
            let _ = unread.send(self.inner.take().filter(|_| self.may_drain));
        }
    }
}

pub(super) struct DrainingService<S>(pub(super) S);

impl<B, S> Service<Request<Incoming>> for DrainingService<S>
where
    S: Service<Request<RequestBody>, Response = Response<B>>,
    B: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = DrainingFuture<S::Future, B>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let has_http1_body = request.version() < Version::HTTP_2 && !request.body().is_end_stream();
        let (sender, unread) = has_http1_body.then(oneshot::channel).unzip();
        let may_drain = has_http1_body && !request.headers().contains_key(header::EXPECT);
        let request = request.map(|body| RequestBody { inner: Some(body), may_drain, unread: sender });
        DrainingFuture { inner: self.0.call(request), unread, draining: None }
    }
}

pin_project_lite::pin_project! {
    pub(super) struct DrainingFuture<F, B> {
        #[pin]
        inner: F,
        unread: Option<oneshot::Receiver<Option<Incoming>>>,
        draining: Option<BoxFuture<'static, Response<B>>>,
    }
}

impl<B: Send + 'static, E, F: Future<Output = Result<Response<B>, E>>> Future for DrainingFuture<F, B> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let draining = match this.draining {
            Some(draining) => draining,
            None => {
                let response = ready!(this.inner.poll(cx))?;
                let Some(rest) = this.unread.take().and_then(|mut unread| unread.try_recv().ok()) else {
                    return Poll::Ready(Ok(response));
                };
                this.draining.insert(Box::pin(drain(rest, response)))
            }
        };
        draining.as_mut().poll(cx).map(Ok)
    }
}

async fn drain<B>(rest: Option<Incoming>, mut response: Response<B>) -> Response<B> {
    let is_drained = match rest {
        Some(rest) => discard(pin!(rest)).await,
        None => false,
    };
    if !is_drained {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
