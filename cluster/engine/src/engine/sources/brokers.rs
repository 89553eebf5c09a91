//! The questions that the admin API has for a Kafka cluster.

use abide_model::id::Millis;
use abide_model::subscription::{ClientProperties, SourceRow};

/// A Kafka client. Its errors contain no secrets.
pub trait Brokers: Send + Sync {
    /// Checks the names and values of client properties, without a connection.
    fn check(&self, properties: &ClientProperties) -> Result<(), BrokerError>;

    /// Returns a row with the offset of `target` for each partition of `topic`. It blocks for some seconds.
    fn locate(
        &self,
        properties: &ClientProperties,
        topic: &str,
        target: &SeekTarget,
    ) -> Result<Vec<SourceRow>, BrokerError>;
}

/// A place in a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeekTarget {
    /// The offsets of the property `group.id`, or else of this group, or else `auto.offset.reset`.
    Initial {
        group: Option<String>,
    },
    Earliest,
    Latest,
    /// The first record from this time on.
    Time(Millis),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokerError {
    /// A property, an address or the topic is wrong.
    #[error("{0}")]
    Invalid(String),
    #[error("the consumer group `{0}` has members; stop them first, or records would run twice")]
    GroupInUse(String),
    #[error("Kafka: {0}")]
    Failed(String),
}
