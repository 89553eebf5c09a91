//! Kafka clusters and subscriptions. The documents extend those of Restate's admin API.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::Time;

/// A new Kafka cluster.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaClusterBody {
    /// Its name in the sources of subscriptions.
    pub name: String,
    /// Properties of librdkafka, with `bootstrap.servers`.
    #[serde(deserialize_with = "properties")]
    pub properties: BTreeMap<String, String>,
}

/// New properties of a Kafka cluster.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaClusterChange {
    /// They replace all stored ones. The value `***` keeps a stored secret.
    #[serde(deserialize_with = "properties")]
    pub properties: BTreeMap<String, String>,
}

/// The Kafka clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaClusters {
    /// The clusters, by name.
    pub clusters: Vec<KafkaCluster>,
}

/// A Kafka cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaCluster {
    /// Its name.
    pub name: String,
    /// Its properties, with `***` for secrets.
    pub properties: BTreeMap<String, String>,
    /// When it was added.
    pub created_at: Time,
    /// Its subscriptions, if `include_subscriptions` is set.
    #[serde(default)]
    pub subscriptions: Vec<KafkaSubscription>,
}

/// A new subscription.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubscriptionBody {
    /// `kafka://CLUSTER/TOPIC`.
    pub source: String,
    /// `service://SERVICE/HANDLER`.
    pub sink: String,
    /// Properties that override those of the cluster.
    #[serde(default, deserialize_with = "optional_properties", skip_serializing_if = "Option::is_none")]
    pub options: Option<BTreeMap<String, String>>,
    /// The id, `sub_1…`. By default it derives from the source and the sink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// The place at which a subscription continues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SeekBody {
    /// `earliest`, `latest`, a time with its zone, or an offset. An offset needs `partition`.
    pub to: String,
    /// The partition of the topic; all by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
}

/// The subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaSubscriptions {
    /// The subscriptions, by id.
    pub subscriptions: Vec<KafkaSubscription>,
}

/// A subscription of a handler to a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaSubscription {
    /// `sub_1…`.
    pub id: String,
    /// `kafka://CLUSTER/TOPIC`.
    pub source: String,
    /// `service://SERVICE/HANDLER`.
    pub sink: String,
    /// Its own properties, with `***` for secrets.
    pub options: BTreeMap<String, String>,
    /// Whether an operator has paused it.
    pub paused: bool,
    /// The worst state among its partitions.
    pub status: SubscriptionStatus,
    /// The sum of the lags of its partitions.
    pub lag: u64,
    /// The last error of the partition with the worst state. It stays after the subscription has recovered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The time at which that error began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error_at: Option<Time>,
    /// The partitions of the topic.
    pub partitions: Vec<TopicPartition>,
}

/// The progress of a subscription in one partition of its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicPartition {
    /// Its number in the topic.
    pub partition: u32,
    /// Its state.
    pub status: SubscriptionStatus,
    /// The offset of the next record. It is absent if the state is `unknown`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The number of unread offsets, when its reader last reached Kafka.
    pub lag: u64,
    /// The cause of its last halt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The time at which that halt began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error_at: Option<Time>,
}

/// The state of a subscription, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SubscriptionStatus {
    /// It reads records, or has read all of them.
    Reading,
    /// An operator has paused it.
    Paused,
    /// It waits for its handler, or for room on a disk.
    Waiting,
    /// The last try failed, and the reader tries again.
    Failing,
    /// Reading on would skip records. It needs a seek.
    Stopped,
    /// The partition that stores the offset did not respond, or this is a status of a later build.
    #[default]
    #[serde(other)]
    Unknown,
}

impl std::fmt::Display for SubscriptionStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// Replaces serde's own errors, which would quote a password of the wrong type.
fn properties<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    let Value::Object(properties) = Value::deserialize(deserializer)? else {
        return Err(D::Error::custom("the properties must be an object"));
    };
    let text = |(name, value)| match value {
        Value::String(text) => Ok((name, text)),
        _ => Err(D::Error::custom(format!("`{name}` must be a string"))),
    };
    properties.into_iter().map(text).collect()
}

fn optional_properties<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<BTreeMap<String, String>>, D::Error> {
    let given = Option::<Value>::deserialize(deserializer)?;
    given.map(properties).transpose().map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn password_of_the_wrong_type_is_refused_without_its_value() {
        for given in [json!({ "sasl.password": 4711 }), json!("sasl.password=4711")] {
            for error in [
                from_value::<KafkaClusterBody>(json!({ "name": "a", "properties": given })).err(),
                from_value::<KafkaClusterChange>(json!({ "properties": given })).err(),
                from_value::<SubscriptionBody>(json!({ "source": "a", "sink": "b", "options": given })).err(),
            ] {
                let text = error.unwrap().to_string();
                assert!(text.contains("must be") && !text.contains("4711"), "{text}");
            }
        }
    }
}
