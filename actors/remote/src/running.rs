//! The exchange of a flow's attempt. It has no task or queue: the attempt polls it, and HTTP flow control stops a
//! deployment whose attempt does not read.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use abide_model::protocol::Code;
use abide_sdk::host::RemoteFailure;
use futures_util::future::LocalBoxFuture;

use crate::exchange::{Exchange, MessageStream, failed};
use crate::frame::ProtocolFrame;

/// The deployment, as an attempt sees it.
pub(crate) trait MessageSource {
    /// Returns the deployment's next message. The first call sends the request.
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<ProtocolFrame, RemoteFailure>>;

    /// Sends the new pieces of the outbox, or its end.
    fn flush(&mut self, cx: &mut Context<'_>);
}

/// Dropping it ends the request.
pub(crate) struct RunningExchange {
    exchange: Rc<Exchange>,
    stage: ExchangeStage,
}

enum ExchangeStage {
    Opening(LocalBoxFuture<'static, Result<MessageStream, RemoteFailure>>),
    Open(Box<MessageStream>),
    Ended,
}

impl RunningExchange {
    pub(crate) fn new(exchange: Exchange) -> Self {
        let exchange = Rc::new(exchange);
        let opening = Rc::clone(&exchange);
        Self { exchange, stage: ExchangeStage::Opening(Box::pin(async move { opening.open().await })) }
    }

    fn poll_stage(&mut self, cx: &mut Context<'_>) -> Poll<Result<ProtocolFrame, RemoteFailure>> {
        loop {
            match &mut self.stage {
                ExchangeStage::Opening(opening) => {
                    let response = ready!(opening.as_mut().poll(cx))?;
                    self.stage = ExchangeStage::Open(Box::new(response));
                }
                ExchangeStage::Open(response) => return self.exchange.poll_next(response, cx),
                ExchangeStage::Ended => return Poll::Ready(Err(failed("the attempt's request has ended"))),
            }
        }
    }

    /// Ends the request, and lets a response that has begun end without a reset.
    fn end(&mut self) {
        self.exchange.outbox.close();
        if let ExchangeStage::Open(response) = std::mem::replace(&mut self.stage, ExchangeStage::Ended) {
            response.drain();
        }
    }
}

impl MessageSource for RunningExchange {
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<ProtocolFrame, RemoteFailure>> {
        let received = ready!(self.poll_stage(cx));
        match &received {
            Ok(frame) if matches!(frame.message.code, Code::END | Code::SUSPENSION | Code::ERROR) => {
                // The code has stopped, so later entries must not count as seen.
                self.exchange.outbox.discard_unsent();
                self.end();
            }
            Ok(_) => {}
            Err(_) => {
                // The response is silent or unreadable, so its drop resets the stream.
                self.stage = ExchangeStage::Ended;
                self.exchange.outbox.close();
            }
        }
        Poll::Ready(received)
    }

    fn flush(&mut self, cx: &mut Context<'_>) {
        // Until the response begins, each poll of it flushes.
        if let ExchangeStage::Open(response) = &mut self.stage {
            response.flush_request(cx);
        }
    }
}

impl Drop for RunningExchange {
    fn drop(&mut self) {
        self.end();
    }
}
