//! Transports delegated attempts, their commands and their notifications. [`crate::driver`] decides where an attempt runs.
//!
//! A delegation has two tasks, and closing the connection ends both. The leader's task sends the request to run the attempt,
//! which stays open until the attempt ends. Meanwhile it forwards events from the log. The delegate's task forwards the
//! attempt's commands. Each task sends one batch at a time to preserve order.

use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_model::command::{Body, Command};
use abide_model::id::{InvocationId, NodeId, PartitionId};
use bytes::Bytes;
use prost::Message as _;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Transport;
use crate::cluster::wire::{
    AttemptCommands, AttemptEvents, DelegatedVersion, PeerRequest, PeerResponse, Request, WireAttempt, WireAttemptEvent,
};
use crate::cluster::{PeerRequester, RequestFailure};
use crate::driver::{AttemptEvent, Delegation, DelegationSender};
use crate::tasks::Tasks;

/// An attempt may take as long as its flow.
const RUN_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Time the other node has to acknowledge a batch.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum retries for events that arrive before their attempt.
const EARLY_RETRIES_MAX: u32 = 50;
const PAUSE: Duration = Duration::from_millis(20);
/// Bytes after which a batch is closed.
const BATCH_BYTES_SOFT_MAX: usize = 1 << 20;

/// Creates the delegator that sends attempts of `node` to other nodes over `transport`.
pub fn over(transport: Transport, runtime: Handle, node: NodeId) -> DelegationSender {
    delegator(runtime.into(), Arc::new(transport), node)
}

pub(crate) fn delegator(runtime: Tasks, requester: Arc<dyn PeerRequester>, node: NodeId) -> DelegationSender {
    Arc::new(move |to, Delegation { start, collections, mut events }| {
        let requester = Arc::clone(&requester);
        let id = start.work.id;
        let attempt = start.attempt;
        let wire = WireAttempt {
            collections: collections.changes,
            entries_in_replica: collections.in_replica,
            replica_version_min: collections.version_min,
            ..WireAttempt::new(node, start)
        };
        let run = Request { ask: Some(PeerRequest::Run(wire)) };
        runtime.spawn(async move {
            tokio::select! {
                biased;
                ended = requester.request(to, run, RUN_TIMEOUT) => {
                    if let Err(error) = ended {
                        tracing::warn!(invocation = %id, node = %to, %error, "lost a lent attempt");
                    }
                }
                () = forward_events(&*requester, to, id, attempt, &mut events, || collections.unsent.lock().take()) => {}
            }
        });
    })
}

/// Forwards events until the attempt ends or its delegate refuses them.
async fn forward_events(
    requester: &dyn PeerRequester,
    to: NodeId,
    id: InvocationId,
    attempt: u32,
    events: &mut mpsc::Receiver<AttemptEvent>,
    take_version: impl Fn() -> Option<DelegatedVersion>,
) {
    let mut early = EARLY_RETRIES_MAX;
    while let Some(batch) = gather(events, wire_event).await {
        let events = AttemptEvents {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            attempt,
            events: batch,
            version: take_version(),
        };
        let deadline = Instant::now() + ACK_TIMEOUT;
        loop {
            match requester
                .request(to, Request { ask: Some(PeerRequest::AttemptEvent(events.clone())) }, ACK_TIMEOUT)
                .await
            {
                Ok(PeerResponse::Noted(_)) => break,
                Ok(PeerResponse::Refused(refusal)) if refusal.clone().read() == Refusal::NotFound && early > 0 => {
                    early -= 1;
                    tokio::time::sleep(PAUSE).await;
                }
                // The batch was not delivered, so retrying is safe. A stalled replica would refuse it forever.
                Ok(PeerResponse::Refused(refusal))
                    if refusal.clone().read() == Refusal::Overloaded && Instant::now() < deadline =>
                {
                    tokio::time::sleep(PAUSE).await;
                }
                _ => return,
            }
        }
        early = 0;
    }
}

fn wire_event(event: AttemptEvent) -> (WireAttemptEvent, usize) {
    match event {
        AttemptEvent::Entry { index, entry } => {
            let bytes = entry.payload.len();
            (WireAttemptEvent { index, entry: Some(entry), drain_mode: None }, bytes)
        }
        AttemptEvent::Durable => (WireAttemptEvent::default(), 0),
        AttemptEvent::Finish(drain_mode) => {
            (WireAttemptEvent { drain_mode: Some(drain_mode.into()), ..WireAttemptEvent::default() }, 0)
        }
    }
}

/// Forwards an accepted attempt's commands until either side ends it.
pub(crate) async fn forward_commands(
    requester: &dyn PeerRequester,
    delegator: NodeId,
    partition: PartitionId,
    id: InvocationId,
    attempt: u32,
    mut bodies: mpsc::Receiver<Body>,
) {
    let sized = |body: Body| {
        let command = Command::new(body);
        let bytes = command.encoded_len();
        (command, bytes)
    };
    while let Some(commands) = gather(&mut bodies, sized).await {
        let id = Bytes::copy_from_slice(&id.to_bytes());
        let batch = AttemptCommands { partition: partition.0, id, attempt, commands };
        loop {
            match requester
                .request(delegator, Request { ask: Some(PeerRequest::AttemptCommands(batch.clone())) }, ACK_TIMEOUT)
                .await
            {
                Ok(PeerResponse::Noted(_)) => break,
                // The batch was not delivered, so retrying is safe.
                Ok(PeerResponse::Refused(refusal)) if refusal.clone().read() == Refusal::Overloaded => {
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(_) | Err(RequestFailure::NotSent(_) | RequestFailure::Unknown(_)) => return,
            }
        }
    }
}

/// Receives queued items in order until the batch reaches its soft size limit. Returns `None` if the channel is closed
/// and empty.
async fn gather<T, U>(from: &mut mpsc::Receiver<T>, mut sized: impl FnMut(T) -> (U, usize)) -> Option<Vec<U>> {
    let (first, mut bytes) = sized(from.recv().await?);
    let mut batch = vec![first];
    while bytes < BATCH_BYTES_SOFT_MAX
        && let Ok(next) = from.try_recv()
    {
        let (next, more) = sized(next);
        bytes += more;
        batch.push(next);
    }
    Some(batch)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::pin::Pin;
    use std::sync::Mutex;

    use abide_model::command::Append;
    use abide_model::id::PartitionKey;
    use abide_model::table::JournalRow;

    use super::*;

    const ID: InvocationId = InvocationId { partition_key: PartitionKey(0), unique: 7 };
    const OTHER: NodeId = NodeId(2);

    /// A node that returns scripted responses and then acknowledges everything.
    #[derive(Default)]
    struct ScriptedPeer {
        answers: Mutex<VecDeque<Result<PeerResponse, RequestFailure>>>,
        requests: Mutex<Vec<PeerRequest>>,
    }

    impl PeerRequester for ScriptedPeer {
        fn request(
            &self,
            _: NodeId,
            request: Request,
            _: Duration,
        ) -> Pin<Box<dyn Future<Output = Result<PeerResponse, RequestFailure>> + Send + '_>> {
            self.requests.lock().unwrap().extend(request.ask);
            let answer = self.answers.lock().unwrap().pop_front().unwrap_or(Ok(PeerResponse::Noted(true)));
            Box::pin(std::future::ready(answer))
        }
    }

    impl ScriptedPeer {
        fn answering(answers: impl Into<VecDeque<Result<PeerResponse, RequestFailure>>>) -> Self {
            Self { answers: Mutex::new(answers.into()), ..Self::default() }
        }

        /// Returns the entry indexes of each received batch.
        fn events(&self) -> Vec<Vec<u32>> {
            let requests = self.requests.lock().unwrap();
            let batches = requests.iter().map(|ask| match ask {
                PeerRequest::AttemptEvent(events) => events.events.iter().map(|event| event.index).collect(),
                other => panic!("{other:?}"),
            });
            batches.collect()
        }
    }

    fn refused(refusal: Refusal) -> Result<PeerResponse, RequestFailure> {
        Ok(PeerResponse::Refused(refusal.into()))
    }

    fn entry(index: u32, bytes: usize) -> AttemptEvent {
        AttemptEvent::Entry {
            index,
            entry: JournalRow { code: 1, payload: vec![0; bytes].into(), ..JournalRow::default() },
        }
    }

    #[tokio::test(start_paused = true)]
    async fn early_events_are_resent_in_order() {
        let (sender, mut events) = mpsc::channel(8);
        for (index, bytes) in [(1, 1), (2, BATCH_BYTES_SOFT_MAX), (3, 1)] {
            sender.try_send(entry(index, bytes)).unwrap();
        }
        drop(sender);
        let other = ScriptedPeer::answering([refused(Refusal::NotFound), refused(Refusal::Overloaded)]);
        forward_events(&other, OTHER, ID, 1, &mut events, || None).await;
        assert_eq!(other.events(), [vec![1, 2], vec![1, 2], vec![1, 2], vec![3]], "batches end by their bytes");
    }

    #[tokio::test(start_paused = true)]
    async fn delegation_ends_when_delegate_lost_attempt() {
        let (sender, mut events) = mpsc::channel(8);
        sender.try_send(entry(1, 1)).unwrap();
        let other = ScriptedPeer::answering([Ok(PeerResponse::Noted(true)), refused(Refusal::NotFound)]);
        let later = async {
            tokio::time::sleep(PAUSE).await;
            sender.try_send(entry(2, 1)).unwrap();
            sender.closed().await;
        };
        tokio::join!(
            async {
                forward_events(&other, OTHER, ID, 1, &mut events, || None).await;
                events.close();
            },
            later
        );
        assert_eq!(other.events(), [vec![1], vec![2]]);
    }

    #[tokio::test(start_paused = true)]
    async fn commands_retry_on_overload_and_stop_on_disconnect() {
        let append =
            |attempt| Body::Append(Append { id: Bytes::copy_from_slice(&ID.to_bytes()), attempt, ..Append::default() });
        let (sender, bodies) = mpsc::channel(8);
        sender.try_send(append(1)).unwrap();
        let lost = Err(RequestFailure::Unknown("the connection is gone".into()));
        let other = ScriptedPeer::answering([refused(Refusal::Overloaded), Ok(PeerResponse::Noted(true)), lost]);
        let giving = forward_commands(&other, NodeId(1), PartitionId(0), ID, 1, bodies);
        let doing = async {
            tokio::time::sleep(2 * PAUSE).await;
            sender.try_send(append(1)).unwrap();
            sender.closed().await;
        };
        tokio::join!(giving, doing);
        assert_eq!(other.requests.lock().unwrap().len(), 3);
    }
}
