//! Creates clients of librdkafka, and keeps the facts that they report on the side.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use abide_engine::engine::BrokerError;
use parking_lot::Mutex;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{ClientConfig, ClientContext};

/// The id of all topics of brokers before Kafka 2.8.
const NO_TOPIC_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

pub(crate) type KafkaClient = BaseConsumer<ClientObserver>;

/// Receives the log and the errors of a client that uses one topic.
///
/// The safe API of rdkafka returns neither a topic's id nor the epochs of its leaders, so this takes them from the log.
/// A line enters the client's queue before the records that it describes. The tests of a recreated and of a compacted
/// topic fail if a new librdkafka changes the lines.
#[derive(Default)]
pub(crate) struct ClientObserver {
    topic_id: Mutex<String>,
    /// By the partition of the topic.
    leader_epochs: Mutex<BTreeMap<u32, u32>>,
    last_error: Mutex<Option<String>>,
    log_lines: AtomicU64,
}

impl ClientObserver {
    /// Returns an empty text while the id is unknown.
    pub(crate) fn topic_id(&self) -> String {
        self.topic_id.lock().clone()
    }

    /// Returns the number that Kafka raises with each election in `partition`, if it is known.
    pub(crate) fn leader_epoch(&self, partition: u32) -> Option<u32> {
        self.leader_epochs.lock().get(&partition).copied()
    }

    /// Reads a line such as `topic [0]: leader 1 epoch 4 -> leader 2 epoch 5`.
    fn note_leader(&self, line: &str) -> Option<()> {
        let (place, change) = line.split_once("]: leader ")?;
        let partition = place.rsplit_once('[')?.1.parse().ok()?;
        let epoch = change.split_once(" -> leader ")?.1.split_once(" epoch ")?.1.parse().ok()?;
        self.leader_epochs.lock().insert(partition, epoch);
        Some(())
    }

    /// Adds the last reported cause to `error`, which often says only that the time is up.
    pub(crate) fn explain(&self, error: &KafkaError) -> BrokerError {
        let summary = error.rdkafka_error_code().map_or_else(|| error.to_string(), |code| code.to_string());
        BrokerError::Failed(match self.last_error.lock().take() {
            Some(cause) => format!("{summary}: {cause}"),
            None => summary,
        })
    }
}

impl ClientContext for ClientObserver {
    fn log(&self, _: RDKafkaLogLevel, _: &str, line: &str) {
        self.log_lines.fetch_add(1, Ordering::Relaxed);
        self.note_leader(line);
        let change = line.split_once(" changed id from ").and_then(|(_, ids)| ids.split_once(" to "));
        if let Some((_, id)) = change.filter(|(_, id)| *id != NO_TOPIC_ID) {
            id.clone_into(&mut self.topic_id.lock());
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        // This error follows the one that has the cause.
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown) {
            *self.last_error.lock() = Some(reason.to_owned());
        }
    }
}

impl ConsumerContext for ClientObserver {}

pub(crate) fn create<C: FromClientConfigAndContext<ClientObserver>>(config: &ClientConfig) -> Result<C, BrokerError> {
    config.create_with_context(ClientObserver::default()).map_err(|error| match error {
        KafkaError::ClientCreation(reason) => BrokerError::Invalid(reason),
        // The other errors contain the value of a property.
        _ => BrokerError::Invalid("a property has an invalid value".to_owned()),
    })
}

/// Passes all queued events of a client without records to its observer.
pub(crate) fn drain(client: &KafkaClient) {
    let lines = || client.context().log_lines.load(Ordering::Relaxed);
    loop {
        let before = lines();
        if client.poll(Duration::ZERO).is_none() && lines() == before {
            return;
        }
    }
}
