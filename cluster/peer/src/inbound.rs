//! One connection that another node opened: its handshake, and the calls on it.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming, body::Body, server::Grpc};
use tower::service_fn;

use crate::{
    codec::Exact,
    context::PeerContext,
    identity::{NodeId, PeerIdentity},
    message::{
        ASK, ASKS, AnswerBatch, DeclinedReply, FrameBatch, HELLO, HelloReply, HelloRequest, RequestBatch, SEND, STREAM,
        SendReply, StreamPiece, WireIdentity, WireReply, WireRequest,
    },
    metrics,
    multiplex::ResponseBatches,
    parts::PartStream,
    pool::REQUESTS_MAX,
    refusal::{Refusal, validate, validate_receiver},
    registry::{InboundPeer, Origin},
    service::{Declined, PeerCaller, PeerHandler},
    subject::Subject,
    wire::{HELLO_BYTES_MAX, MESSAGE_BYTES_MAX},
};

/// How the peer authenticated.
pub(crate) enum Security {
    Plain,
    LocalKey,
    Tls(Subject),
}

pub(crate) struct InboundConnection<S> {
    context: Arc<PeerContext>,
    service: Arc<S>,
    remote: SocketAddr,
    security: Security,
    greeted: OnceLock<Handshake>,
    /// Cancelled to end the connection.
    pub(crate) over: CancellationToken,
}

/// The result of the handshake.
struct Handshake {
    caller: PeerCaller,
    /// Set if both nodes belong to the same cluster.
    member: Option<FrameSource>,
    boot: u64,
}

/// A cluster member that may send frames.
struct FrameSource {
    node: NodeId,
    member: Arc<InboundPeer>,
    link: u64,
}

impl<S: PeerHandler> InboundConnection<S> {
    pub(crate) fn new(context: Arc<PeerContext>, service: Arc<S>, remote: SocketAddr, security: Security) -> Self {
        Self { context, service, remote, security, greeted: OnceLock::new(), over: CancellationToken::new() }
    }

    pub(crate) fn is_greeted(&self) -> bool {
        self.greeted.get().is_some()
    }

    pub(crate) async fn call(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        let inbound = self.clone();
        let response = match request.uri().path() {
            // Read no messages before the handshake.
            path if path != HELLO && !self.is_greeted() => {
                Status::unauthenticated(Refusal::NoHandshake.to_string()).into_http()
            }
            ASK => {
                let ask = service_fn(move |request: tonic::Request<WireRequest>| {
                    let inbound = inbound.clone();
                    async move { answer(inbound.request(request.into_inner().body).await) }
                });
                let codec = Exact::<WireReply, WireRequest>::default();
                Grpc::new(codec).max_decoding_message_size(MESSAGE_BYTES_MAX).unary(ask, request).await
            }
            // Joining nodes send a single request and are not authenticated.
            ASKS if self.greeted.get().is_some_and(|greeted| greeted.caller.member) => {
                let most = self.context.settings.limits.asks_in_flight.max(REQUESTS_MAX);
                let asks = service_fn(move |batches: tonic::Request<Streaming<RequestBatch>>| {
                    let inbound = inbound.clone();
                    let handle = move |request| {
                        let inbound = inbound.clone();
                        async move { inbound.request(request).await }
                    };
                    async move { answer(ResponseBatches::new(batches.into_inner(), most, handle)) }
                });
                let codec = Exact::<AnswerBatch, RequestBatch>::default();
                Grpc::new(codec).max_decoding_message_size(MESSAGE_BYTES_MAX).streaming(asks, request).await
            }
            SEND => {
                let send = service_fn(move |request: tonic::Request<Streaming<FrameBatch>>| {
                    let inbound = inbound.clone();
                    async move {
                        let refusal = inbound.receive(request.into_inner()).await.err();
                        answer(SendReply { refusal: refusal.map_or(0, Refusal::number) })
                    }
                });
                let codec = Exact::<SendReply, FrameBatch>::default();
                Grpc::new(codec).max_decoding_message_size(MESSAGE_BYTES_MAX).client_streaming(send, request).await
            }
            STREAM => {
                let stream = service_fn(move |request: tonic::Request<Streaming<StreamPiece>>| {
                    let inbound = inbound.clone();
                    async move { inbound.stream(request.into_inner()).await.map(tonic::Response::new) }
                });
                let codec = Exact::<WireReply, StreamPiece>::default();
                Grpc::new(codec).max_decoding_message_size(MESSAGE_BYTES_MAX).client_streaming(stream, request).await
            }
            HELLO => {
                let hello = service_fn(move |request: tonic::Request<HelloRequest>| {
                    let inbound = inbound.clone();
                    async move { answer(inbound.hello(request.into_inner())) }
                });
                let codec = Exact::<HelloReply, HelloRequest>::default();
                Grpc::new(codec).max_decoding_message_size(HELLO_BYTES_MAX).unary(hello, request).await
            }
            path => Status::unimplemented(format!("this build has no `{path}`")).into_http(),
        };
        Ok(response)
    }

    fn hello(&self, request: HelloRequest) -> HelloReply {
        let own = self.context.identity();
        let HelloRequest { who, to, link } = request;
        let other = PeerIdentity::from(who);
        match self.greet(&own, &other, to, link) {
            Ok(()) => HelloReply { who: Some(WireIdentity::from(&*own)), refusal: 0 },
            Err(refusal) => {
                metrics::refused(refusal);
                self.log(&own, &other, refusal);
                self.service.refused(&other, self.remote, to, refusal);
                HelloReply { who: None, refusal: refusal.number() }
            }
        }
    }

    fn greet(&self, own: &PeerIdentity, other: &PeerIdentity, to: Option<NodeId>, link: u64) -> Result<(), Refusal> {
        // Check this first, because the claim of another cluster can stop a node.
        let is_plain = matches!(self.security, Security::Plain);
        if is_plain && !self.context.admission().allows_plain(other.protocol.max) {
            return Err(Refusal::Unauthenticated);
        }
        let agreed = validate(own, other)?;
        // Check the certificate first, because the claims of a refused node are reported to this one.
        if let Security::Tls(subject) = &self.security
            && !subject.allows(agreed.node)
        {
            return Err(Refusal::CertificateMismatch);
        }
        validate_receiver(own, to)?;
        let mut sender = None;
        if let Some(node) = agreed.node.filter(|_| agreed.members) {
            let member = self.context.registry.member(node)?;
            member.admit(agreed.boot, &self.over)?;
            sender = Some(FrameSource { node, member, link });
        }
        let caller = PeerCaller {
            node: agreed.node,
            remote: self.remote,
            member: agreed.members,
            protocol: agreed.protocol,
            build: agreed.build,
        };
        let reachable = sender.as_ref().map(|sender| sender.node);
        let greeted = Handshake { caller, member: sender, boot: agreed.boot };
        self.greeted.set(greeted).map_err(|_| Refusal::Superseded)?;
        if is_plain {
            self.context.watch_plain(other.protocol.max, self.over.clone());
        }
        if let Some(wakeup) = reachable.and_then(|node| self.context.wakeup(node)) {
            wakeup.notify_one();
        }
        Ok(())
    }

    fn log(&self, own: &PeerIdentity, other: &PeerIdentity, refusal: Refusal) {
        let whom = format!("{} node {:?}", self.remote.ip(), other.node);
        // The members learn of a new node shortly before the node itself does.
        if refusal == Refusal::NotJoined || !self.context.refusals.first((whom, refusal)) {
            return;
        }
        if refusal == Refusal::Banned {
            // Every node that still runs at its removal connects once more, and then exits.
            tracing::info!(remote = %self.remote, node = other.node, "refused the handshake of a removed node");
        } else {
            tracing::warn!(
                remote = %self.remote,
                node = other.node,
                cluster = other.cluster_id,
                boot = other.boot_id,
                build = other.build,
                own_cluster = own.cluster_id,
                reason = refusal.label(),
                "handshake of a peer refused: {refusal}",
            );
        }
    }

    /// Returns the caller if the handshake has completed and is still valid.
    fn caller(&self) -> Result<&Handshake, Refusal> {
        let greeted = self.greeted.get().ok_or(Refusal::NoHandshake)?;
        if let Some(sender) = &greeted.member {
            sender.member.validate(greeted.boot)?;
        }
        Ok(greeted)
    }

    /// Delivers frames until the stream ends or is superseded.
    async fn receive(&self, mut batches: Streaming<FrameBatch>) -> Result<(), Refusal> {
        let greeted = self.caller()?;
        let FrameSource { node, member, link } = greeted.member.as_ref().ok_or(Refusal::NotJoined)?;
        let origin = Origin { boot: greeted.boot, link: *link };
        member.begin(origin, &self.over)?;
        while let Ok(Some(FrameBatch { frames })) = batches.message().await {
            let count = frames.len() as u64;
            let bytes = frames.iter().map(|frame| frame.len() as u64).sum();
            let delivered = member.deliver(origin, || self.service.received(*node, frames));
            match delivered {
                Ok(()) => {
                    member.metrics.frames.increment(count);
                    member.metrics.bytes.increment(bytes);
                }
                Err(refusal) => {
                    let dropped = match refusal {
                        Refusal::Banned => &member.metrics.dropped_banned,
                        Refusal::OldBoot => &member.metrics.dropped_old_boot,
                        _ => &member.metrics.dropped_superseded,
                    };
                    dropped.increment(count);
                    return Err(refusal);
                }
            }
        }
        Ok(())
    }

    async fn request(&self, request: Bytes) -> WireReply {
        match self.caller() {
            Ok(greeted) => self.reply(self.service.handle_request(greeted.caller.clone(), request).await),
            Err(refusal) => WireReply::refused(refusal),
        }
    }

    async fn stream(&self, mut pieces: Streaming<StreamPiece>) -> Result<WireReply, Status> {
        let greeted = match self.caller() {
            Ok(greeted) if greeted.caller.member => greeted,
            Ok(_) => return Ok(WireReply::refused(Refusal::NotJoined)),
            Err(refusal) => return Ok(WireReply::refused(refusal)),
        };
        let Some(StreamPiece { header: Some(header), .. }) = pieces.message().await? else {
            return Err(Status::invalid_argument("a transfer must begin with a header"));
        };
        let result = self.service.streamed(greeted.caller.clone(), header, PartStream::new(pieces)).await;
        Ok(self.reply(result))
    }

    fn reply(&self, result: Result<Bytes, Declined>) -> WireReply {
        match result {
            Ok(body) if body.len() > self.context.settings.limits.frame_bytes => {
                WireReply { too_large: true, ..WireReply::default() }
            }
            Ok(body) => WireReply { body, ..WireReply::default() },
            Err(Declined { code, message }) => {
                WireReply { declined: Some(DeclinedReply { code, message }), ..WireReply::default() }
            }
        }
    }
}

/// Returns a gRPC success. The message carries any error.
#[allow(clippy::unnecessary_wraps)] // The caller needs the type.
fn answer<T>(message: T) -> Result<tonic::Response<T>, Status> {
    Ok(tonic::Response::new(message))
}
