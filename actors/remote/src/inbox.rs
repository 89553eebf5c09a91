//! The queue from an exchange to its attempt. When it is full, HTTP flow control stops the deployment.

use std::sync::Arc;
use std::task::{Context, Poll};

use abide_sdk::host::RemoteFailure;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::frame::ProtocolFrame;

/// Maximum bytes in the queue. A larger message enters only an empty queue.
const QUEUED_BYTES_MAX: u32 = 1 << 20;
/// Minimum charge per event, because a small message keeps its whole read buffer alive.
const EVENT_BYTES_MIN: u32 = 16 << 10;

#[derive(Debug)]
pub(crate) enum ExchangeEvent {
    Message(ProtocolFrame),
    /// The exchange failed before the deployment's final message.
    Failed(RemoteFailure),
}

pub(crate) struct InboxSender {
    events: mpsc::UnboundedSender<(ExchangeEvent, OwnedSemaphorePermit)>,
    free_bytes: Arc<Semaphore>,
}

pub(crate) struct InboxReceiver(mpsc::UnboundedReceiver<(ExchangeEvent, OwnedSemaphorePermit)>);

pub(crate) fn channel() -> (InboxSender, InboxReceiver) {
    let (events, receiver) = mpsc::unbounded_channel();
    (InboxSender { events, free_bytes: Arc::new(Semaphore::new(QUEUED_BYTES_MAX as usize)) }, InboxReceiver(receiver))
}

impl InboxSender {
    /// Waits for room and queues the event. Returns `false` if the attempt was dropped.
    pub(crate) async fn send(&self, event: ExchangeEvent) -> bool {
        let bytes = match &event {
            ExchangeEvent::Message(frame) => u32::try_from(frame.message.payload.len()).unwrap_or(u32::MAX),
            ExchangeEvent::Failed(..) => 0,
        };
        let room = Arc::clone(&self.free_bytes).acquire_many_owned(bytes.clamp(EVENT_BYTES_MIN, QUEUED_BYTES_MAX));
        tokio::select! {
            biased;
            permit = room => permit.is_ok_and(|permit| self.events.send((event, permit)).is_ok()),
            () = self.closed() => false,
        }
    }

    /// Completes when the attempt is dropped.
    pub(crate) async fn closed(&self) {
        self.events.closed().await;
    }
}

impl InboxReceiver {
    pub(crate) fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<ExchangeEvent>> {
        self.0.poll_recv(cx).map(|queued| queued.map(|(event, _permit)| event))
    }
}
