//! Tracks the positions of a session's sources, and proposes their records.
//!
//! Each command names the position of its predecessor, so several can be in flight. After a lost one, the machine
//! refuses the rest, and a new session continues at the stored position.

use std::collections::{BTreeMap, VecDeque};

use abide_engine::clock;
use abide_engine::metrics::SubscriptionMetrics;
use abide_engine::request::EngineError;
use abide_model::command::Invoke;
use abide_model::effect::Answer;
use abide_model::subscription::{Ingest, RecordMark, RejectedRecord, SourceId, SourceRow, SourceStatus};
use futures_util::future::BoxFuture;
use prost::Message as _;

use crate::reader::{Plan, ReadInterruption, Reader};

/// Commands in flight at which the reader waits.
const IN_FLIGHT_MAX: usize = 16;
/// Bytes in flight at which the reader waits.
const IN_FLIGHT_BYTES_SOFT_MAX: usize = 16 << 20;
/// Consecutive checks without progress after which a source counts as stalled.
const IDLE_CHECKS_MIN: u32 = 4;
const UNCHECKED_REASON: &str =
    "Kafka has elected a leader while no record could be compared; an unclean election may have skipped records";

pub(crate) struct SourceProgress {
    pub(crate) id: SourceId,
    /// The row with the records below.
    pub(crate) row: SourceRow,
    pub(crate) sends: Vec<Invoke>,
    pub(crate) rejected: Vec<RejectedRecord>,
    /// The offset of the last record, until a new consumer has returned it again.
    pub(crate) expected: Option<u64>,
    /// The row of the last command, or else the stored one.
    proposed: Option<SourceRow>,
    /// The offset at the last check for a stall.
    checked_offset: u64,
    idle_checks: u32,
}

impl SourceProgress {
    /// Moves past `record`, and returns whether it is new. Stops the source if Kafka has replaced earlier records.
    pub(crate) fn advance(&mut self, record: RecordMark, leader_epoch: Option<u32>) -> bool {
        self.pass(record.offset, leader_epoch);
        let is_new = record.offset >= self.row.position.offset;
        // The offsets between the last record and the position had no records.
        if !is_new && self.row.last_record.is_some_and(|last| record.offset >= last.offset && record != last) {
            let offset = record.offset;
            self.stop(&format!(
                "Kafka has replaced records up to the offset {offset} since they were read, \
                 as after an unclean election"
            ));
        }
        if self.row.status() == SourceStatus::Stopped {
            return false;
        }
        self.row.position.offset = self.row.position.offset.max(record.offset + 1);
        self.row.last_record = Some(record);
        self.row.leader_epoch = leader_epoch;
        self.expected = None;
        is_new
    }

    /// Notes that the consumer has no further record before `offset`.
    pub(crate) fn pass(&mut self, offset: u64, leader_epoch: Option<u32>) {
        if self.expected.take_if(|expected| *expected < offset).is_some() {
            self.check_missing(leader_epoch);
        }
    }

    /// Handles a source that has no record to compare, given the partition's oldest offset. `is_fetched` says whether
    /// a consumer is running, which reports a truncation itself.
    pub(crate) fn check_first(&mut self, first: u64, leader_epoch: Option<u32>, is_fetched: bool) {
        match self.row.last_record {
            Some(last) if last.offset >= first => {}
            Some(_) if is_fetched => self.row.last_record = None,
            Some(_) => self.check_missing(leader_epoch),
            None => {
                let known = std::mem::replace(&mut self.row.leader_epoch, leader_epoch);
                // A stop would affect each idle partition after each restart of a broker, so this only leaves an error.
                if known.is_some() && known != leader_epoch && first < self.row.position.offset {
                    tracing::warn!(source = ?self.id, "{UNCHECKED_REASON}");
                    self.row.halt(SourceStatus::Waiting, UNCHECKED_REASON, clock::now());
                }
            }
        }
    }

    /// Stops the source whose last record is gone, unless its leader is the same. Only an election replaces records.
    fn check_missing(&mut self, leader_epoch: Option<u32>) {
        if leader_epoch.is_some() && leader_epoch == self.row.leader_epoch {
            self.row.last_record = None;
            return;
        }
        let offset = self.row.position.offset;
        self.stop(&format!(
            "the last record that was read is gone, and Kafka may have replaced records in an unclean election; \
             if it had none, seek to the offset {offset}"
        ));
    }

    /// Counts a check, and returns whether Kafka has withheld unread records during the last ones. `has_drained` says
    /// whether the reader has run out of fetched records since the previous check.
    pub(crate) fn check_stall(&mut self, has_drained: bool) -> bool {
        let is_idle = has_drained && self.row.lag() > 0 && self.row.position.offset == self.checked_offset;
        self.checked_offset = self.row.position.offset;
        self.idle_checks = if is_idle { self.idle_checks.saturating_add(1) } else { 0 };
        self.idle_checks >= IDLE_CHECKS_MIN
    }

    /// Returns to the last proposed offset. The consumer is then ahead, so it must not be used for this source again.
    pub(crate) fn drop_unproposed(&mut self) {
        self.sends.clear();
        self.rejected.clear();
        if let Some(proposed) = self.proposed.as_ref().filter(|it| it.position.epoch == self.row.position.epoch) {
            self.row.position = proposed.position;
            self.row.last_record = proposed.last_record;
            self.row.leader_epoch = proposed.leader_epoch;
        }
    }

    pub(crate) fn stop(&mut self, error: &str) {
        self.row.halt(SourceStatus::Stopped, error, clock::now());
    }
}

struct ProposedBatch {
    answer: BoxFuture<'static, Result<Answer, EngineError>>,
    records: usize,
    bytes: usize,
}

pub(crate) struct SessionProgress<'a> {
    /// By the partition of the topic. A stopped source leaves once its row is proposed.
    pub(crate) sources: BTreeMap<u32, SourceProgress>,
    pipeline: BatchPipeline<'a>,
}

impl<'a> SessionProgress<'a> {
    pub(crate) fn load(reader: &'a Reader, plan: &Plan) -> Result<Self, ReadInterruption> {
        let stored = reader.wait(reader.engine.sources().stored(plan.sources.keys()))?;
        let mut sources = BTreeMap::new();
        for (id, start) in &plan.sources {
            let proposed = stored.get(id)?.cloned();
            let row = start.current(proposed.as_ref());
            let source = SourceProgress {
                id: id.clone(),
                checked_offset: row.position.offset,
                idle_checks: 0,
                row,
                sends: Vec::new(),
                rejected: Vec::new(),
                expected: None,
                proposed,
            };
            sources.insert(id.partition, source);
        }
        sources.retain(|_, source| source.row.status() != SourceStatus::Stopped);
        let metrics = SubscriptionMetrics::new(&reader.id);
        Ok(Self { sources, pipeline: BatchPipeline { reader, in_flight: VecDeque::new(), metrics } })
    }

    pub(crate) fn partitions(&self) -> Vec<u32> {
        self.sources.keys().copied().collect()
    }

    /// Stops the sources whose offsets belong to another topic of the same name, and drops their unproposed records.
    pub(crate) fn check_topic(&mut self, id: &str) {
        for source in self.sources.values_mut().filter(|source| !id.is_empty() && source.row.topic_id != id) {
            if source.row.topic_id.is_empty() {
                id.clone_into(&mut source.row.topic_id);
                continue;
            }
            source.drop_unproposed();
            source.stop("the topic was deleted and created again, or the brokers are those of another cluster");
        }
    }

    /// Proposes all changes.
    pub(crate) fn propose(&mut self) -> Result<(), ReadInterruption> {
        for source in self.sources.values_mut().filter(|source| source.proposed.as_ref() != Some(&source.row)) {
            self.pipeline.push(Ingest {
                source: source.id.clone(),
                previous: source.proposed.replace(source.row.clone()).map(|row| row.position),
                row: source.row.clone(),
                sends: std::mem::take(&mut source.sends),
                rejected: std::mem::take(&mut source.rejected),
            })?;
        }
        self.sources.retain(|_, source| source.row.status() != SourceStatus::Stopped);
        Ok(())
    }

    /// Proposes all changes, and waits for their commit.
    pub(crate) fn commit(&mut self) -> Result<(), ReadInterruption> {
        self.propose()?;
        while !self.pipeline.in_flight.is_empty() {
            self.pipeline.await_oldest()?;
        }
        Ok(())
    }
}

struct BatchPipeline<'a> {
    reader: &'a Reader,
    in_flight: VecDeque<ProposedBatch>,
    metrics: SubscriptionMetrics,
}

impl BatchPipeline<'_> {
    fn push(&mut self, ingest: Ingest) -> Result<(), ReadInterruption> {
        while self.in_flight.len() >= IN_FLIGHT_MAX
            || self.in_flight.iter().map(|batch| batch.bytes).sum::<usize>() >= IN_FLIGHT_BYTES_SOFT_MAX
        {
            self.await_oldest()?;
        }
        let records = ingest.sends.len() + ingest.rejected.len();
        let bytes = ingest.encoded_len();
        self.in_flight.push_back(ProposedBatch { answer: self.reader.engine.sources().submit(ingest), records, bytes });
        Ok(())
    }

    fn await_oldest(&mut self) -> Result<(), ReadInterruption> {
        let Some(batch) = self.in_flight.pop_front() else { return Ok(()) };
        match self.reader.wait(batch.answer)?? {
            Answer::Refused(failure) if failure.code == 409 => Err(ReadInterruption::Overtaken),
            Answer::Refused(failure) => Err(EngineError::Invalid { reason: failure.message }.into()),
            _ => {
                self.metrics.count_records(batch.records);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::subscription::SourcePosition;

    use super::*;

    #[test]
    fn record_before_the_position_stops_the_source_unless_it_is_the_last_one() {
        let mark = |offset, value: &str| RecordMark::new(offset, 1, b"key", value.as_bytes());
        let source = |last_record| SourceProgress {
            id: SourceId::default(),
            row: SourceRow { position: SourcePosition { epoch: 0, offset: 8 }, last_record, ..SourceRow::default() },
            sends: Vec::new(),
            rejected: Vec::new(),
            expected: None,
            proposed: None,
            checked_offset: 0,
            idle_checks: 0,
        };
        let last = mark(5, "a");
        for (known, fetched, is_sound) in [
            (None, mark(7, "a"), true),
            (Some(last), last, true),
            (Some(last), mark(5, "b"), false),
            (Some(last), mark(6, "a"), false),
        ] {
            let mut source = source(known);
            assert!(!source.advance(fetched, None));
            assert_eq!(source.row.last_record == Some(fetched), is_sound);
            assert_eq!(source.advance(mark(8, "c"), None), is_sound);
            assert_eq!(source.row.position.offset, if is_sound { 9 } else { 8 });
        }
    }
}
