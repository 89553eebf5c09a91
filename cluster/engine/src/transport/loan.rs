//! Transports lent attempts, their commands and their notifications. [`crate::driver`] decides where an attempt runs.
//!
//! A loan has two tasks, and closing the connection ends both. The leader's task sends the request to run the attempt, which
//! stays open until the attempt ends. Meanwhile it forwards events from the log. The borrower's task forwards the attempt's
//! commands. Each task sends one batch at a time to preserve order.

use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_model::command::{Body, Command};
use abide_model::id::{InvocationId, NodeId, PartitionId};
use bytes::Bytes;
use prost::Message as _;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::Transport;
use crate::cluster::wire::{AttemptCommands, AttemptNews, PeerRequest, PeerResponse, Request, WireAttempt, WireNews};
use crate::cluster::{AskFailed, Asker};
use crate::driver::{AttemptEvent, Lender, Loan};
use crate::tasks::Tasks;

/// An attempt may take as long as its flow.
const RUN_PATIENCE: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How long the other end may take to note what it is told.
const NOTE_PATIENCE: Duration = Duration::from_secs(10);
/// News may arrive before the attempt does: how often they are told again, and how long after.
const EARLY_TIMES: u32 = 50;
const PAUSE: Duration = Duration::from_millis(20);
/// Bytes after which a batch is closed.
const BATCH_BYTES_SOFT_MAX: usize = 1 << 20;

/// Creates the lender that sends attempts of `node` to other nodes over `transport`.
pub fn over(transport: Transport, runtime: Handle, node: NodeId) -> Lender {
    lender(runtime.into(), Arc::new(transport), node)
}

/// Lends attempts in tasks of `runtime`, for the leader `node`.
pub(crate) fn lender(runtime: Tasks, asker: Arc<dyn Asker>, node: NodeId) -> Lender {
    Arc::new(move |to, Loan { start, mut news }| {
        let asker = Arc::clone(&asker);
        let (id, attempt) = (start.work.id, start.attempt);
        let run = Request { ask: Some(PeerRequest::Run(WireAttempt::new(node, start))) };
        runtime.spawn(async move {
            tokio::select! {
                biased;
                ended = asker.ask(to, run, RUN_PATIENCE) => {
                    if let Err(error) = ended {
                        tracing::warn!(invocation = %id, node = %to, %error, "an attempt that was lent is lost");
                    }
                }
                () = pass_on(&*asker, to, id, attempt, &mut news) => {}
            }
        });
    })
}

/// Passes news on until the attempt is over, or its borrower does not take them.
async fn pass_on(
    asker: &dyn Asker,
    to: NodeId,
    id: InvocationId,
    attempt: u32,
    news: &mut mpsc::Receiver<AttemptEvent>,
) {
    let mut early = EARLY_TIMES;
    while let Some(batch) = gather(news, wire_news).await {
        let told = AttemptNews { id: Bytes::copy_from_slice(&id.to_bytes()), attempt, news: batch };
        loop {
            match asker.ask(to, Request { ask: Some(PeerRequest::AttemptEvent(told.clone())) }, NOTE_PATIENCE).await {
                Ok(PeerResponse::Noted(_)) => break,
                Ok(PeerResponse::Refused(refusal)) if refusal.clone().read() == Refusal::NotFound && early > 0 => {
                    early -= 1;
                    tokio::time::sleep(PAUSE).await;
                }
                // It never got there.
                Ok(PeerResponse::Refused(refusal)) if refusal.clone().read() == Refusal::Overloaded => {
                    tokio::time::sleep(PAUSE).await;
                }
                _ => return,
            }
        }
        early = 0;
    }
}

fn wire_news(news: AttemptEvent) -> (WireNews, usize) {
    match news {
        AttemptEvent::Entry { index, entry } => {
            let bytes = entry.payload.len();
            (WireNews { index, entry: Some(entry) }, bytes)
        }
        AttemptEvent::Durable => (WireNews { index: 0, entry: None }, 0),
    }
}

/// Passes on what a borrowed attempt does until it ends on either side.
pub(crate) async fn give_back(
    asker: &dyn Asker,
    lender: NodeId,
    partition: PartitionId,
    id: InvocationId,
    attempt: u32,
    mut deeds: mpsc::Receiver<Body>,
) {
    let sized = |body: Body| {
        let command = Command::new(body);
        let bytes = command.encoded_len();
        (command, bytes)
    };
    while let Some(commands) = gather(&mut deeds, sized).await {
        let id = Bytes::copy_from_slice(&id.to_bytes());
        let deeds = AttemptCommands { partition: partition.0, id, attempt, commands };
        loop {
            match asker.ask(lender, Request { ask: Some(PeerRequest::Deeds(deeds.clone())) }, NOTE_PATIENCE).await {
                Ok(PeerResponse::Noted(_)) => break,
                // It never got there.
                Ok(PeerResponse::Refused(refusal)) if refusal.clone().read() == Refusal::Overloaded => {
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(_) | Err(AskFailed::NotSent(_) | AskFailed::Unknown(_)) => return,
            }
        }
    }
}

/// Receives queued items in order until the batch reaches its soft size limit. Returns `None` if the channel is closed and empty.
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

    /// A node that answers as it is told to, and notes everything else.
    #[derive(Default)]
    struct Other {
        answers: Mutex<VecDeque<Result<PeerResponse, AskFailed>>>,
        asked: Mutex<Vec<PeerRequest>>,
    }

    impl Asker for Other {
        fn ask(
            &self,
            _: NodeId,
            request: Request,
            _: Duration,
        ) -> Pin<Box<dyn Future<Output = Result<PeerResponse, AskFailed>> + Send + '_>> {
            self.asked.lock().unwrap().extend(request.ask);
            let answer = self.answers.lock().unwrap().pop_front().unwrap_or(Ok(PeerResponse::Noted(true)));
            Box::pin(std::future::ready(answer))
        }
    }

    impl Other {
        fn answering(answers: impl Into<VecDeque<Result<PeerResponse, AskFailed>>>) -> Self {
            Self { answers: Mutex::new(answers.into()), ..Self::default() }
        }

        /// Indexes of the entries in each batch that it was told.
        fn told(&self) -> Vec<Vec<u32>> {
            let asked = self.asked.lock().unwrap();
            let batches = asked.iter().map(|ask| match ask {
                PeerRequest::AttemptEvent(news) => news.news.iter().map(|news| news.index).collect(),
                other => panic!("{other:?}"),
            });
            batches.collect()
        }
    }

    fn refused(refusal: Refusal) -> Result<PeerResponse, AskFailed> {
        Ok(PeerResponse::Refused(refusal.into()))
    }

    fn entry(index: u32, bytes: usize) -> AttemptEvent {
        AttemptEvent::Entry {
            index,
            entry: JournalRow { code: 1, payload: vec![0; bytes].into(), ..JournalRow::default() },
        }
    }

    #[tokio::test(start_paused = true)]
    async fn news_that_come_too_early_are_told_again_and_the_order_stays() {
        let (sender, mut news) = mpsc::channel(8);
        for (index, bytes) in [(1, 1), (2, BATCH_BYTES_SOFT_MAX), (3, 1)] {
            sender.try_send(entry(index, bytes)).unwrap();
        }
        drop(sender);
        let other = Other::answering([refused(Refusal::NotFound), refused(Refusal::Overloaded)]);
        pass_on(&other, OTHER, ID, 1, &mut news).await;
        assert_eq!(other.told(), [vec![1, 2], vec![1, 2], vec![1, 2], vec![3]], "batches end by their bytes");
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_that_is_not_known_any_more_ends_the_loan() {
        let (sender, mut news) = mpsc::channel(8);
        sender.try_send(entry(1, 1)).unwrap();
        let other = Other::answering([Ok(PeerResponse::Noted(true)), refused(Refusal::NotFound)]);
        let later = async {
            tokio::time::sleep(PAUSE).await;
            sender.try_send(entry(2, 1)).unwrap();
            sender.closed().await;
        };
        tokio::join!(
            async {
                pass_on(&other, OTHER, ID, 1, &mut news).await;
                news.close();
            },
            later
        );
        assert_eq!(other.told(), [vec![1], vec![2]]);
    }

    #[tokio::test(start_paused = true)]
    async fn deeds_wait_for_room_and_end_with_the_connection() {
        let append =
            |attempt| Body::Append(Append { id: Bytes::copy_from_slice(&ID.to_bytes()), attempt, ..Append::default() });
        let (sender, deeds) = mpsc::channel(8);
        sender.try_send(append(1)).unwrap();
        let lost = Err(AskFailed::Unknown("the connection is gone".into()));
        let other = Other::answering([refused(Refusal::Overloaded), Ok(PeerResponse::Noted(true)), lost]);
        let giving = give_back(&other, NodeId(1), PartitionId(0), ID, 1, deeds);
        let doing = async {
            tokio::time::sleep(2 * PAUSE).await;
            sender.try_send(append(1)).unwrap();
            sender.closed().await;
        };
        tokio::join!(giving, doing);
        assert_eq!(other.asked.lock().unwrap().len(), 3);
    }
}
