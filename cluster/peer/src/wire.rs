//! The gRPC calls on one open HTTP/2 connection.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, LazyLock, OnceLock},
    task::{Context, Poll},
};

use abide_model::causes::with_causes;
use bytes::Bytes;
use futures_core::Stream;
use http::{Request, Response, Uri, uri::PathAndQuery};
use hyper::{body::Incoming, client::conn::http2::SendRequest};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Status, body::Body, client::Grpc};
use tower::Service;

use crate::{
    codec::Exact,
    error::{NotSent, RequestError},
    message::{
        ASK, ASKS, AnswerBatch, FrameBatch, HELLO, HelloReply, HelloRequest, SEND, STREAM, SendReply, StreamPiece,
        WireReply, WireRequest,
    },
    multiplex::{REQUEST_BYTES_MAX, RequestMux, read},
    queue::BATCH_BYTES,
    settings::FRAME_BYTES_MAX,
};

/// Fits the largest frame, the rest of its batch and all protobuf tags.
pub(crate) const MESSAGE_BYTES_MAX: usize = FRAME_BYTES_MAX + BATCH_BYTES + (128 << 10);
/// Most bytes of a handshake.
pub(crate) const HELLO_BYTES_MAX: usize = 16 << 10;

/// A connection that calls can be made on. Clones share it.
#[derive(Clone)]
pub(crate) struct Wire {
    calls: SendRequest<Body>,
    /// Once the other side has opened a stream for small requests.
    asks: Arc<OnceLock<RequestMux>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    /// Nothing of it was written.
    #[error("the connection was lost before the request was written")]
    Unsent,
    /// The request may have been written.
    #[error("{0}")]
    Lost(String),
}

static ORIGIN: LazyLock<Uri> = LazyLock::new(|| Uri::from_static("http://abide"));

impl Wire {
    pub(crate) fn new(sender: SendRequest<Body>) -> Self {
        Self { calls: sender, asks: Arc::default() }
    }

    fn grpc(&self, bytes_max: usize) -> Grpc<Self> {
        Grpc::with_origin(self.clone(), ORIGIN.clone()).max_decoding_message_size(bytes_max)
    }

    pub(crate) async fn hello(&self, hello: HelloRequest) -> Result<HelloReply, Status> {
        let path = PathAndQuery::from_static(HELLO);
        let codec = Exact::default();
        let reply = self.grpc(HELLO_BYTES_MAX).unary(tonic::Request::new(hello), path, codec).await?;
        Ok(reply.into_inner())
    }

    /// Sends frames until the stream ends or the peer closes it.
    pub(crate) async fn send(
        &self,
        batches: impl Stream<Item = FrameBatch> + Send + 'static,
    ) -> Result<SendReply, Status> {
        let path = PathAndQuery::from_static(SEND);
        let codec = Exact::default();
        let reply = self.grpc(HELLO_BYTES_MAX).client_streaming(tonic::Request::new(batches), path, codec).await?;
        Ok(reply.into_inner())
    }

    /// Opens the shared stream for small requests on a long-lived connection.
    pub(crate) fn share(&self, tasks: &TaskTracker, over: CancellationToken) {
        let wire = self.clone();
        tasks.spawn(async move {
            let (asks, requests, answered) = RequestMux::new();
            let carried = async {
                let path = PathAndQuery::from_static(ASKS);
                let codec = Exact::<_, AnswerBatch>::default();
                let request = tonic::Request::new(requests);
                // Without the stream, each request is a call of its own, which reports the error.
                let Ok(answers) = wire.grpc(MESSAGE_BYTES_MAX).streaming(request, path, codec).await else { return };
                let mut answers = answers.into_inner();
                // It is set once: a connection has one such task.
                let _ = wire.asks.set(asks);
                while let Ok(Some(batch)) = answers.message().await {
                    answered.dispatch(batch);
                }
            };
            tokio::select! {
                biased;
                () = over.cancelled() => {}
                () = carried => {}
            }
        });
    }

    pub(crate) async fn request(&self, body: Bytes) -> Result<Bytes, RequestError> {
        if let Some(asks) = self.asks.get().filter(|_| body.len() <= REQUEST_BYTES_MAX)
            && let Some(answer) = asks.request(body.clone()).await
        {
            return answer;
        }
        let path = PathAndQuery::from_static(ASK);
        let codec = Exact::default();
        let request = tonic::Request::new(WireRequest { body });
        result(self.grpc(MESSAGE_BYTES_MAX).unary(request, path, codec).await)
    }

    pub(crate) async fn stream(
        &self,
        pieces: impl Stream<Item = StreamPiece> + Send + 'static,
    ) -> Result<Bytes, RequestError> {
        let path = PathAndQuery::from_static(STREAM);
        let codec = Exact::default();
        let request = tonic::Request::new(pieces);
        result(self.grpc(MESSAGE_BYTES_MAX).client_streaming(request, path, codec).await)
    }
}

fn result(reply: Result<tonic::Response<WireReply>, Status>) -> Result<Bytes, RequestError> {
    match reply {
        Ok(reply) => read(reply.into_inner()),
        Err(status) => Err(match wire_error(&status) {
            Some(WireError::Unsent) => RequestError::NotSent(NotSent::Lost),
            Some(WireError::Lost(reason)) => RequestError::Unknown(reason.clone()),
            None => RequestError::Unknown(status.message().to_owned()),
        }),
    }
}

fn wire_error(status: &Status) -> Option<&WireError> {
    std::error::Error::source(status)?.downcast_ref()
}

impl Service<Request<Body>> for Wire {
    type Response = Response<Incoming>;
    type Error = WireError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Incoming>, WireError>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), WireError>> {
        // `call` reports a closed connection.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let answer = self.calls.try_send_request(request);
        Box::pin(async move {
            // hyper returns the request only if none of it was written.
            answer.await.map_err(|mut error| match error.take_message() {
                Some(_) => WireError::Unsent,
                None => WireError::Lost(with_causes(error.error())),
            })
        })
    }
}
