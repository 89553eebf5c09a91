//! Asks Kafka about the partitions and offsets of a topic.

use std::net::ToSocketAddrs;
use std::time::Duration;

use abide_engine::engine::{BrokerError, Brokers, SeekTarget};
use abide_model::subscription::{ClientProperties, SourcePosition, SourceRow};
use abide_remote::reach::Reach;
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};

use crate::client::{self, KafkaClient};
use crate::settings::ReaderSettings;

/// Time that Kafka has to answer a question.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of an offset's metadata that a broker refuses to store. Its default limit is 4,096, and the protocol's 32 KiB.
const REFUSED_METADATA_BYTES: usize = 32_000;

/// A client that reads no records. A question on the reader's connection would wait for its long poll.
pub(crate) struct TopicProbe {
    client: KafkaClient,
    topic: String,
    reach: Reach,
}

pub(crate) struct TopicFacts {
    /// Empty if the brokers have no ids.
    pub(crate) id: String,
    pub(crate) partitions: u32,
}

impl TopicProbe {
    pub(crate) fn connect(settings: &ReaderSettings, topic: &str, reach: Reach) -> Result<Self, BrokerError> {
        settings.servers.iter().try_for_each(|server| check_address(reach, server.as_str(), server))?;
        let mut config = settings.client.clone();
        // The end of a partition then includes open transactions, so no valid offset lies beyond it.
        config.set("isolation.level", "read_uncommitted");
        Ok(Self { client: client::create(&config)?, topic: topic.to_owned(), reach })
    }

    /// Discards the client's queued log lines, which would otherwise grow while it gets no questions.
    pub(crate) fn idle(&self) {
        client::drain(&self.client);
    }

    /// Also checks the addresses that the brokers advertise.
    pub(crate) fn facts(&self) -> Result<TopicFacts, BrokerError> {
        let metadata = explained(&self.client, self.client.fetch_metadata(Some(&self.topic), REQUEST_TIMEOUT))?;
        for broker in metadata.brokers() {
            check_address(self.reach, (broker.host(), 0), broker.host())?;
        }
        let found = metadata.topics().first();
        match found.and_then(|topic| topic.error()).map(RDKafkaErrorCode::from) {
            None => {}
            Some(RDKafkaErrorCode::UnknownTopicOrPartition) => {
                return Err(BrokerError::Invalid(format!("Kafka has no topic `{}`", self.topic)));
            }
            Some(code) => return Err(BrokerError::Failed(code.to_string())),
        }
        let partitions = found.map_or(0, |topic| topic.partitions().len());
        let partitions = u32::try_from(partitions).ok().filter(|count| *count > 0);
        let partitions = partitions.ok_or_else(|| BrokerError::Failed("the topic has no partitions".to_owned()))?;
        Ok(TopicFacts { id: self.client.context().topic_id(), partitions })
    }

    pub(crate) fn leader_epoch(&self, partition: u32) -> Option<u32> {
        self.client.context().leader_epoch(partition)
    }

    /// Returns the offset of `place` in each of `partitions`. An [`Offset::Offset`] is a time in ms, and gives `None`
    /// for a partition without a later record.
    fn offsets_at(&self, partitions: &[u32], place: Offset) -> Result<Vec<Option<u64>>, BrokerError> {
        let asked = partition_list(&self.topic, partitions.iter().map(|partition| (*partition, place)));
        let found = asked.and_then(|asked| self.client.offsets_for_times(asked, REQUEST_TIMEOUT));
        explained(&self.client, found.and_then(|found| offsets_in(&found, &self.topic, partitions)))
    }

    /// Returns the first or the end offset of each of `partitions`.
    pub(crate) fn bounds(&self, partitions: &[u32], bound: Offset) -> Result<Vec<u64>, BrokerError> {
        let all: Option<_> = self.offsets_at(partitions, bound)?.into_iter().collect();
        all.ok_or_else(|| BrokerError::Failed("a partition of the topic has no offsets".to_owned()))
    }

    /// Returns the offset at which a reader of new records starts. It lies before any open transaction, whose records
    /// would otherwise be skipped although they commit later.
    fn readable_ends(&self, settings: &ReaderSettings, partitions: &[u32]) -> Result<Vec<Option<u64>>, BrokerError> {
        let probe = Self { client: client::create(&settings.client)?, topic: self.topic.clone(), ..*self };
        Ok(probe.bounds(partitions, Offset::End)?.into_iter().map(Some).collect())
    }

    /// Returns the offsets that a group without members has committed.
    fn group_offsets(
        &self,
        settings: &ReaderSettings,
        group: &str,
        partitions: &[u32],
    ) -> Result<Vec<Option<u64>>, BrokerError> {
        let client: KafkaClient = client::create(settings.client.clone().set("group.id", group))?;
        let groups = explained(&client, client.fetch_group_list(Some(group), REQUEST_TIMEOUT))?;
        if groups.groups().iter().any(|group| !matches!(group.state(), "Empty" | "Dead" | "")) {
            return Err(BrokerError::GroupInUse(group.to_owned()));
        }
        let asked = partition_list(&self.topic, partitions.iter().map(|partition| (*partition, Offset::Invalid)));
        let found = asked.and_then(|asked| client.committed_offsets(asked, REQUEST_TIMEOUT));
        let offsets = explained(&client, found.and_then(|found| offsets_in(&found, &self.topic, partitions)))?;
        // Kafka lists a group of its newer protocol, but describes it as dead, with or without members.
        let is_undescribed = groups.groups().iter().any(|group| group.state() != "Empty");
        if is_undescribed && self.has_members(&client, offsets.first().copied().flatten())? {
            return Err(BrokerError::GroupInUse(group.to_owned()));
        }
        Ok(offsets)
    }

    /// Returns whether the group of `client` has members. `committed` is its offset in partition 0.
    ///
    /// The safe API of rdkafka cannot describe newer groups, so this sends a commit that must fail. A broker first
    /// refuses a client outside a group with members, and only then the oversized metadata.
    fn has_members(&self, client: &KafkaClient, committed: Option<u64>) -> Result<bool, BrokerError> {
        let mut offsets = TopicPartitionList::new();
        let mut entry = offsets.add_partition(&self.topic, 0);
        entry.set_metadata(" ".repeat(REFUSED_METADATA_BYTES));
        explained(client, entry.set_offset(Offset::Offset(committed.unwrap_or_default().cast_signed())))?;
        let result = client.commit(&offsets, CommitMode::Sync);
        match result.as_ref().err().and_then(KafkaError::rdkafka_error_code) {
            Some(RDKafkaErrorCode::UnknownMemberId) => Ok(true),
            // A subscription also works without the right to commit, and then cannot detect these members.
            Some(RDKafkaErrorCode::OffsetMetadataTooLarge | RDKafkaErrorCode::GroupAuthorizationFailed) => Ok(false),
            _ => explained(client, result).map(|()| false),
        }
    }
}

/// Applies the rules for the addresses of deployments. The client itself reports a name that does not resolve.
fn check_address(reach: Reach, address: impl ToSocketAddrs, name: &str) -> Result<(), BrokerError> {
    match address.to_socket_addrs().into_iter().flatten().find_map(|address| reach.refusal(address.ip())) {
        Some(reason) => Err(BrokerError::Invalid(format!("the broker {name} is not allowed: {reason}"))),
        None => Ok(()),
    }
}

fn explained<T>(client: &KafkaClient, result: KafkaResult<T>) -> Result<T, BrokerError> {
    client::drain(client);
    result.map_err(|error| client.context().explain(&error))
}

pub(crate) fn partition_list(
    topic: &str,
    offsets: impl Iterator<Item = (u32, Offset)>,
) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in offsets {
        list.add_partition_offset(topic, partition.cast_signed(), offset)?;
    }
    Ok(list)
}

/// Returns the offset of each of `partitions` in `list`, if it has one.
pub(crate) fn offsets_in(list: &TopicPartitionList, topic: &str, partitions: &[u32]) -> KafkaResult<Vec<Option<u64>>> {
    let offset_of = |partition: &u32| {
        let missing = KafkaError::OffsetFetch(RDKafkaErrorCode::UnknownPartition);
        let entry = list.find_partition(topic, partition.cast_signed()).ok_or(missing)?;
        entry.error()?;
        Ok(entry.offset().to_raw().and_then(|offset| u64::try_from(offset).ok()))
    };
    partitions.iter().map(offset_of).collect()
}

pub(crate) struct KafkaBrokers {
    pub(crate) reach: Reach,
}

impl Brokers for KafkaBrokers {
    fn check(&self, properties: &ClientProperties) -> Result<(), BrokerError> {
        ReaderSettings::parse(properties).map(drop)
    }

    fn locate(
        &self,
        properties: &ClientProperties,
        topic: &str,
        target: &SeekTarget,
    ) -> Result<Vec<SourceRow>, BrokerError> {
        let settings = ReaderSettings::parse(properties)?;
        let probe = TopicProbe::connect(&settings, topic, self.reach)?;
        let facts = probe.facts()?;
        let partitions: Vec<_> = (0..facts.partitions).collect();
        // The ends come first, so that a record which arrives during a search by time is not skipped.
        let ends = probe.bounds(&partitions, Offset::End)?;
        let (group, place) = match target {
            SeekTarget::Initial { group } => (settings.group.as_ref().or(group.as_ref()), &settings.reset),
            place => (None, place),
        };
        let mut offsets = match place {
            SeekTarget::Earliest => probe.bounds(&partitions, Offset::Beginning)?.into_iter().map(Some).collect(),
            SeekTarget::Time(time) => probe.offsets_at(&partitions, Offset::Offset(time.0.cast_signed()))?,
            SeekTarget::Latest | SeekTarget::Initial { .. } => probe.readable_ends(&settings, &partitions)?,
        };
        if let Some(group) = group {
            for (offset, committed) in offsets.iter_mut().zip(probe.group_offsets(&settings, group, &partitions)?) {
                *offset = committed.or(*offset);
            }
        }
        let row = |(offset, end): (Option<u64>, u64)| SourceRow {
            position: SourcePosition { epoch: 0, offset: offset.unwrap_or(end) },
            end,
            topic_id: facts.id.clone(),
            ..SourceRow::default()
        };
        Ok(offsets.into_iter().zip(ends).map(row).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_outside_the_allowed_addresses_is_refused() {
        let check = |loopback| check_address(Reach { loopback, private: false }, "127.0.0.1:1", "broker");
        assert!(check(false).unwrap_err().to_string().contains("deployments.loopback"));
        assert_eq!(check(true), Ok(()));
    }
}
