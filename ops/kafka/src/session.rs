//! Reads the sources of one plan. Any error ends the session, because librdkafka may skip records after one.

use std::thread::sleep;
use std::time::{Duration, Instant};

use abide_engine::clock;
use abide_engine::engine::RecordHandler;
use abide_engine::request::EngineError;
use abide_model::limits::DELIVERY_MESSAGES_MAX;
use abide_model::subscription::{ErasedKeys, SourcePosition, SourceRow, SourceStart, SourceStatus, SubscriptionsRow};
use prost::Message as _;
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::{Message as _, Offset, TopicPartitionList};

use crate::capacity::HandlerCapacity;
use crate::client::{self, KafkaClient};
use crate::progress::{SessionProgress, SourceProgress};
use crate::reader::{PLAN_INTERVAL, Plan, ReadInterruption, Reader};
use crate::record::{self, RecordConverter};
use crate::settings::ReaderSettings;
use crate::topic::{self, TopicFacts, TopicProbe};

/// Records that the reader collects before it proposes them.
const BATCH_RECORDS_MAX: usize = DELIVERY_MESSAGES_MAX;
/// A batch ends with the record that reaches this many bytes.
const BATCH_BYTES_SOFT_MAX: usize = 1 << 20;
/// Time between two checks of the topic. Each one also stores the lag and the status.
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);
/// Time without capacity after which the reader reports that it waits, and frees its fetched records.
const REPORTED_WAIT_MIN: Duration = Duration::from_secs(3);
/// The first and the longest time between two measurements of a full backlog.
const CAPACITY_POLL_MIN: Duration = Duration::from_millis(5);
const CAPACITY_POLL_MAX: Duration = Duration::from_millis(500);
const STALL_REASON: &str = "Kafka does not return the unread records; a producer's transaction may be open";
/// A part of librdkafka's description of a truncation, which it appends to the error of a fetch.
const TRUNCATION_TEXT: &str = "log truncation";
const TRUNCATION_REASON: &str =
    "Kafka has removed records that were read, in this partition or another one, as after an unclean election";

/// Errors that affect no record. librdkafka connects again, and the survey reports an outage.
const HARMLESS: [RDKafkaErrorCode; 4] = [
    RDKafkaErrorCode::BrokerTransportFailure,
    RDKafkaErrorCode::AllBrokersDown,
    RDKafkaErrorCode::Resolve,
    RDKafkaErrorCode::GroupAuthorizationFailed,
];

struct CapacityWait {
    since: Instant,
    reason: String,
}

pub(crate) struct ReadSession<'a> {
    reader: &'a Reader,
    plan: &'a Plan,
    settings: ReaderSettings,
    probe: TopicProbe,
    progress: SessionProgress<'a>,
    capacity: HandlerCapacity<'a>,
    /// Only a restore adds keys, so they need not be part of the plan.
    erased: Option<ErasedKeys>,
    /// It fetches exactly the sources of `progress`, from their positions on.
    consumer: Option<KafkaClient>,
    wait: Option<CapacityWait>,
    /// Whether the consumer has run out of records since the last update of the status.
    has_drained: bool,
    /// The offsets that the consumer group has last received.
    reported: Option<TopicPartitionList>,
}

impl<'a> ReadSession<'a> {
    /// Returns once the plan has changed.
    pub(crate) fn run(reader: &'a Reader, plan: &'a Plan) -> Result<(), ReadInterruption> {
        let progress = SessionProgress::load(reader, plan)?;
        let settings = ReaderSettings::parse(&plan.properties)?;
        let probe = TopicProbe::connect(&settings, &plan.subscription.topic, reader.reach)?;
        let capacity = HandlerCapacity::new(reader, plan, settings.backlog_max);
        let mut session = Self {
            reader,
            plan,
            settings,
            probe,
            progress,
            capacity,
            erased: reader.engine.cluster().wanted().subscriptions.erased.get(&reader.id).cloned(),
            consumer: None,
            wait: None,
            has_drained: false,
            reported: None,
        };
        // This survey leaves the status alone, so a source that fails in each session stays failing.
        session.survey()?;
        match session.follow_plan() {
            Err(ReadInterruption::Replanned) => {
                session.progress.sources.values_mut().for_each(SourceProgress::drop_unproposed);
            }
            other => other?,
        }
        session.progress.commit()?;
        session.report_offsets();
        Ok(())
    }

    fn follow_plan(&mut self) -> Result<(), ReadInterruption> {
        let mut surveyed_at = Instant::now();
        while self.reader.follows(self.plan) {
            let begun = Instant::now();
            while begun.elapsed() < PLAN_INTERVAL {
                self.step()?;
            }
            if surveyed_at.elapsed() >= SURVEY_INTERVAL {
                self.update_status();
                self.survey()?;
                surveyed_at = Instant::now();
            }
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), ReadInterruption> {
        let subscription = &self.plan.subscription;
        if subscription.paused || self.progress.sources.is_empty() {
            sleep(PLAN_INTERVAL);
            return Ok(());
        }
        // A new deployment can replace the handler at any time.
        let handler = self.reader.engine.sources().handler(&subscription.service, &subscription.handler)?;
        let Some(reason) = self.capacity.obstacle(&handler)? else {
            self.wait = None;
            return self.read_batch(&handler);
        };
        let since = self.wait.as_ref().map_or_else(Instant::now, |wait| wait.since);
        self.wait = Some(CapacityWait { since, reason });
        sleep((since.elapsed() / 2).clamp(CAPACITY_POLL_MIN, CAPACITY_POLL_MAX));
        Ok(())
    }

    fn read_batch(&mut self, handler: &RecordHandler) -> Result<(), ReadInterruption> {
        let consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => self.connect()?,
        };
        let converter = RecordConverter { handler, key: &self.settings.key };
        let mut records = 0;
        let mut bytes = 0;
        let mut has_capacity = true;
        let mut failure = None;
        while has_capacity && records < BATCH_RECORDS_MAX && bytes < BATCH_BYTES_SOFT_MAX {
            let record = match consumer.poll(if records == 0 { PLAN_INTERVAL } else { Duration::ZERO }) {
                Some(Ok(record)) => record,
                Some(Err(error)) => {
                    failure =
                        Some(error).filter(|it| it.rdkafka_error_code().is_none_or(|code| !HARMLESS.contains(&code)));
                    break;
                }
                None => {
                    self.has_drained = true;
                    break;
                }
            };
            records += 1;
            let partition = record.partition().cast_unsigned();
            let Some(source) = self.progress.sources.get_mut(&partition) else { continue };
            let is_new = source.advance(record::mark(&record), consumer.context().leader_epoch(partition));
            if !is_new || self.erased.as_ref().is_some_and(|erased| converter.is_erased(erased, &record)) {
                continue;
            }
            match converter.convert(&source.id, &record) {
                Ok(invoke) => {
                    bytes += invoke.encoded_len();
                    has_capacity = self.capacity.take(&invoke);
                    source.sends.push(invoke);
                }
                Err(rejected) => {
                    bytes += rejected.encoded_len();
                    source.rejected.push(*rejected);
                }
            }
        }
        // librdkafka continues at the same offsets in a topic that was created again.
        self.progress.check_topic(&consumer.context().topic_id());
        if let Some(error) = failure {
            let error = consumer.context().explain(&error);
            // librdkafka uses the same code for expired offsets, and does not name the partition.
            if error.to_string().contains(TRUNCATION_TEXT) {
                self.progress.sources.values_mut().for_each(|source| source.stop(TRUNCATION_REASON));
            }
            self.progress.commit()?;
            return Err(error.into());
        }
        self.consumer = Some(consumer);
        // These records may have been published after a pause or a deletion.
        if records > 0 && !self.reader.follows(self.plan) {
            return Err(ReadInterruption::Replanned);
        }
        self.store(if records == 0 { SessionProgress::commit } else { SessionProgress::propose })
    }

    /// Runs `store`, and closes the consumer if a source has stopped.
    fn store(
        &mut self,
        store: fn(&mut SessionProgress<'a>) -> Result<(), ReadInterruption>,
    ) -> Result<(), ReadInterruption> {
        let before = self.progress.sources.len();
        store(&mut self.progress)?;
        if self.progress.sources.len() < before {
            self.consumer = None;
        }
        Ok(())
    }

    /// Creates a consumer that starts at the record before each position, so that [`SourceProgress::advance`] compares
    /// it. From that record on, librdkafka itself reports a truncated partition.
    fn connect(&mut self) -> Result<KafkaClient, ReadInterruption> {
        let partitions = self.progress.partitions();
        let firsts = self.probe.bounds(&partitions, Offset::Beginning)?;
        let starts = self.progress.sources.iter_mut().zip(firsts).map(|((number, source), first)| {
            let next = source.row.position.offset;
            // A seek may have skipped the previous record because it is unreadable.
            let previous = next.checked_sub(1).filter(|_| source.row.status() != SourceStatus::Failing);
            let last = source.row.last_record.map(|record| record.offset);
            source.expected = last.filter(|offset| *offset >= first);
            (*number, Offset::Offset(last.or(previous).filter(|offset| *offset >= first).unwrap_or(next).cast_signed()))
        });
        let group = self.settings.group.as_ref().unwrap_or(&self.reader.id);
        let mut config = self.settings.consumer_config(partitions.len());
        let consumer: KafkaClient = client::create(config.set("group.id", group))?;
        topic::partition_list(&self.plan.subscription.topic, starts)
            .and_then(|starts| consumer.assign(&starts))
            .map_err(|error| consumer.context().explain(&error))?;
        Ok(consumer)
    }

    fn offsets(&self) -> KafkaResult<TopicPartitionList> {
        let sources = self.progress.sources.iter();
        let offsets =
            sources.map(|(number, source)| (*number, Offset::Offset(source.row.position.offset.cast_signed())));
        topic::partition_list(&self.plan.subscription.topic, offsets)
    }

    fn update_status(&mut self) {
        let wait = self.wait.as_ref().filter(|wait| wait.since.elapsed() >= REPORTED_WAIT_MIN);
        let has_drained = std::mem::take(&mut self.has_drained);
        for source in self.progress.sources.values_mut() {
            let is_stalled = source.check_stall(has_drained);
            match wait {
                Some(wait) => source.row.halt(SourceStatus::Waiting, &wait.reason, clock::now()),
                None if is_stalled => source.row.halt(SourceStatus::Waiting, STALL_REASON, clock::now()),
                None => source.row.set_status(SourceStatus::Reading),
            }
        }
        // A consumer that is not polled would also collect log lines without a limit.
        if wait.is_some() {
            self.consumer = None;
        }
    }

    /// Measures the lag, stops the sources that would skip records, and finds added partitions.
    fn survey(&mut self) -> Result<(), ReadInterruption> {
        if self.progress.sources.is_empty() {
            self.probe.idle();
            return Ok(());
        }
        self.skip_markers();
        let facts = self.probe.facts()?;
        self.progress.check_topic(&facts.id);
        for (_, source) in self.progress.sources.range_mut(facts.partitions..) {
            source.stop("the topic no longer has this partition");
        }
        self.store(SessionProgress::propose)?;
        if !self.progress.sources.is_empty() {
            self.check_offsets()?;
            self.add_partitions(&facts)?;
            self.forget_erased(&facts)?;
        }
        self.store(SessionProgress::commit)?;
        self.report_offsets();
        Ok(())
    }

    /// Advances over the ends of transactions and aborted records, which the consumer passes without returning them.
    fn skip_markers(&mut self) {
        let Some(consumer) = &self.consumer else { return };
        let partitions = self.progress.partitions();
        let passed =
            consumer.position().and_then(|all| topic::offsets_in(&all, &self.plan.subscription.topic, &partitions));
        for (source, passed) in self.progress.sources.values_mut().zip(passed.unwrap_or_default()) {
            let passed = passed.unwrap_or_default();
            source.pass(passed, consumer.context().leader_epoch(source.id.partition));
            if source.row.status() != SourceStatus::Stopped {
                source.row.position.offset = source.row.position.offset.max(passed);
            }
        }
    }

    fn check_offsets(&mut self) -> Result<(), ReadInterruption> {
        let partitions = self.progress.partitions();
        let firsts = self.probe.bounds(&partitions, Offset::Beginning)?;
        let ends = self.probe.bounds(&partitions, Offset::End)?;
        for (source, (first, end)) in self.progress.sources.values_mut().zip(firsts.into_iter().zip(ends)) {
            let offset = source.row.position.offset;
            source.row.end = end;
            if offset < first {
                source.stop(&format!("Kafka has deleted the offsets {offset} to {} before they were read", first - 1));
            } else if offset > end {
                source.stop(&format!("the partition ends at the offset {end}, but was read up to {offset}"));
            }
            source.check_first(first, self.probe.leader_epoch(source.id.partition), self.consumer.is_some());
        }
        Ok(())
    }

    /// Removes the erased keys once Kafka has deleted their records. Until then, a seek or a restore may read them.
    fn forget_erased(&mut self, facts: &TopicFacts) -> Result<(), ReadInterruption> {
        let Some(erased) = &self.erased else { return Ok(()) };
        let all = Vec::from_iter(0..facts.partitions);
        // Producers choose the timestamps, so only offsets show that the records are gone.
        let replacement = if erased.ends.is_empty() {
            let Ok(ends) = self.probe.bounds(&all, Offset::End) else { return Ok(()) };
            let mut measured = erased.clone();
            measured.ends = ends;
            Some(measured)
        } else {
            let has_deleted = |partitions: &[u32]| {
                let is_past = |(partition, first): (&u32, u64)| {
                    erased.ends.get(*partition as usize).is_none_or(|end| first >= *end)
                };
                self.probe
                    .bounds(partitions, Offset::Beginning)
                    .is_ok_and(|firsts| partitions.iter().zip(firsts).all(is_past))
            };
            // The own partitions come first, so that an outage of another one rarely delays the reading.
            if !has_deleted(&self.progress.partitions()) || !has_deleted(&all) {
                return Ok(());
            }
            None
        };
        let id = &self.reader.id;
        // Another reader of the subscription may have come first.
        let replace = |row: &mut SubscriptionsRow| {
            if row.erased.get(id) == Some(erased) {
                row.erased.remove(id);
                row.erased.extend(replacement.clone().map(|keys| (id.clone(), keys)));
            }
            Ok::<_, EngineError>(())
        };
        self.erased = self.reader.wait(self.reader.engine.sources().change(replace))??.erased.remove(id);
        Ok(())
    }

    /// Adds new partitions of the topic to the definition, so that the leaders of their homes start to read them.
    fn add_partitions(&self, facts: &TopicFacts) -> Result<(), ReadInterruption> {
        let count = facts.partitions as usize;
        if count <= self.plan.subscription.starts.len() {
            return Ok(());
        }
        let add = |all: &mut SubscriptionsRow| {
            if let Some(current) =
                all.subscriptions.get_mut(&self.reader.id).filter(|it| **it == self.plan.subscription)
            {
                let epoch = current.starts.iter().map(|start| start.row.position.epoch).max().unwrap_or_default();
                let position = SourcePosition { epoch, offset: 0 };
                let row = SourceRow { position, topic_id: facts.id.clone(), ..SourceRow::default() };
                current.starts.resize(count, SourceStart { row, replaces: None });
            }
            Ok::<_, EngineError>(())
        };
        self.reader.wait(self.reader.engine.sources().change(add))??;
        Ok(())
    }

    /// Sends the committed offsets to the consumer group. Only tools that show lag use them, so errors are ignored.
    fn report_offsets(&mut self) {
        let Some(consumer) = self.consumer.as_ref().filter(|_| !self.plan.is_copy) else { return };
        if let Some(offsets) = self.offsets().ok().filter(|offsets| self.reported.as_ref() != Some(offsets)) {
            let _ = consumer.commit(&offsets, CommitMode::Async);
            self.reported = Some(offsets);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_in_the_linked_librdkafka_has_the_expected_text() {
        assert!(RDKafkaErrorCode::LogTruncation.to_string().contains(TRUNCATION_TEXT));
    }
}
