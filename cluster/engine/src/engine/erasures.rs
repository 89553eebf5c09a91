//! Starts erasures for operators, and reads the progress of all erasures.

mod audit;
mod holds;
mod postponed;

use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::backoff::Backoff;
use abide_model::command::Body;
use abide_model::effect::Answer;
use abide_model::erasure::{ErasedCounts, Erasure, ErasureCommand, ErasureId, KeySelection, RECORD_RETENTION_MS};
use abide_model::id::{Millis, PartitionId, PartitionKey};
use abide_model::table::{self, ActiveErasures, Direction, Outbox, Sequences, Table};
use abide_model::view::{RawView, ReadError, View};
use abide_sdk::Registry;
use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::Holds;
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::clock;
use crate::random;
use crate::request::EngineError;

/// The first and the longest pause between two polls.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(250);
/// Maximum time to wait for the delivery of earlier messages.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of times that a command is repeated after an unknown outcome.
const REPEATS_MAX: u32 = 5;
/// Maximum unfinished erasures that are read of each partition.
const UNFINISHED_MAX: usize = 1_000;

/// The progress of an erasure in the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasureProgress {
    pub id: ErasureId,
    /// The stored name.
    pub service: String,
    pub started_at: Millis,
    pub finished_at: Option<Millis>,
    pub partitions_left: u32,
    pub removed: ErasedCounts,
}

impl ErasureProgress {
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.finished_at.is_some()
    }
}

/// The operations on erasures.
#[derive(Clone)]
pub struct Erasures {
    router: RequestRouter,
    reader: PartitionReader,
    holds: Holds,
    registry: Registry,
}

impl Erasures {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, holds: Holds, registry: Registry) -> Self {
        Self { router, reader, holds, registry }
    }

    /// Starts an erasure, and returns once it is durable. The service needs no code, because its type may be gone.
    ///
    /// Messages that were committed before this call are delivered first, so the erasure covers them.
    ///
    /// # Errors
    /// [`EngineError::Invalid`] for an empty prefix, a key that is too long or a service without keys.
    /// [`EngineError::Refused`] while a partition has no leader.
    #[boxed]
    pub async fn start(&self, mut keys: KeySelection) -> Result<ErasureId, EngineError> {
        if let Some(failure) = keys.fault() {
            return Err(EngineError::invalid(failure.message));
        }
        if self.registry.get(&keys.service).is_some_and(|service| !service.descriptor().kind.is_keyed()) {
            return Err(EngineError::invalid(format!("`{}` is a service: it has no keys", keys.service)));
        }
        keys.service = self.registry.stored_name(&keys.service).to_owned();
        self.deliver_messages().await?;
        let postponed = self.find_postponed(&keys).await?;
        if postponed.is_empty() {
            return self.begin(keys).await;
        }
        let started = async {
            self.erase_postponed(postponed).await?;
            self.begin(keys).await
        };
        // Some transactions may be gone, so a failure must not claim that nothing has changed.
        Box::pin(started).await.map_err(|_| Refusal::OutcomeUnknown.into())
    }

    async fn begin(&self, keys: KeySelection) -> Result<ErasureId, EngineError> {
        let partition = self.router.partition_of(PartitionKey::of(&keys.key));
        let id = ErasureId::new(clock::now(), random::u128());
        let start = Some(Erasure { id: id.to_bytes(), keys, started_by: Bytes::new() });
        self.propose(partition, ErasureCommand { start, ..ErasureCommand::default() }).await?;
        Ok(id)
    }

    /// Returns the progress of an erasure, or `None` if no partition knows it.
    #[boxed]
    pub async fn progress(&self, id: ErasureId) -> Result<Option<ErasureProgress>, EngineError> {
        let rows = self.read_all(move |view| view.get::<table::Erasures>(&id)).await?;
        let Some(service) = rows.iter().flatten().next().map(|row| row.service.clone()) else { return Ok(None) };
        // A partition without a row has not received the erasure yet, or has dropped the row of its finished share.
        let may_have_expired = id.started_at().plus(RECORD_RETENTION_MS) <= clock::now();
        let mut removed = ErasedCounts::default();
        let mut partitions_left = 0;
        let mut finished_at = 0;
        for row in rows {
            let Some(row) = row else {
                partitions_left += u32::from(!may_have_expired);
                continue;
            };
            partitions_left += u32::from(row.finished_at == 0);
            finished_at = finished_at.max(row.finished_at);
            removed += row.removed;
        }
        let finished_at = (partitions_left == 0).then_some(Millis(finished_at));
        Ok(Some(ErasureProgress { id, service, started_at: id.started_at(), finished_at, partitions_left, removed }))
    }

    /// Waits for the end of an erasure, across failovers and without a time limit.
    #[boxed]
    pub async fn wait(&self, id: ErasureId) -> Result<Option<ErasureProgress>, EngineError> {
        let mut backoff = Backoff::new(POLL_MIN, POLL_MAX);
        loop {
            match self.progress(id).await {
                Ok(Some(progress)) if !progress.is_finished() => {}
                Err(error) if is_transient(&error) => {}
                other => return other,
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Returns the erasures that some partition has begun and not finished, oldest first.
    #[boxed]
    pub async fn unfinished(&self) -> Result<Vec<ErasureId>, EngineError> {
        let mut ids = self.read_all(unfinished_in).await?.concat();
        ids.sort_unstable();
        ids.dedup();
        Ok(ids)
    }

    /// Waits until the erasures that were committed before this call have ended, and no outbox or hold names their keys.
    /// It has no time limit.
    #[boxed]
    pub async fn settle(&self) -> Result<(), EngineError> {
        self.deliver_messages().await?;
        loop {
            let ids = self.unfinished().await?;
            let is_complete = ids.len() < UNFINISHED_MAX;
            for id in ids {
                self.wait(id).await?;
            }
            if is_complete {
                // Markers name the keys too.
                self.deliver_messages().await?;
                return self.clear_holds().await;
            }
        }
    }

    /// Waits until the messages that are in the outboxes now have left them.
    async fn deliver_messages(&self) -> Result<(), EngineError> {
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        let waits: Vec<_> = self.partitions().map(|partition| self.deliver_messages_of(partition, deadline)).collect();
        try_join_all(waits).await?;
        Ok(())
    }

    async fn deliver_messages_of(&self, partition: PartitionId, deadline: Instant) -> Result<(), EngineError> {
        let mut last = self.reader.inspect(partition, last_sent).await?;
        let mut backoff = Backoff::new(POLL_MIN, POLL_MAX);
        loop {
            last = self.reader.inspect(partition, move |view| unacknowledged(view, last)).await?;
            if last.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Refusal::Overloaded.into());
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Applies a command, and repeats it across a failover.
    async fn propose(&self, partition: PartitionId, command: ErasureCommand) -> Result<(), EngineError> {
        let body = Body::Erasure(Box::new(command));
        for repeats in 0..=REPEATS_MAX {
            match self.router.route_control(partition, body.clone()).await {
                Ok(Answer::Refused(failure)) => return Err(failure.into()),
                Ok(_) => return Ok(()),
                Err(Refusal::OutcomeUnknown) => sleep(POLL_MAX).await,
                Err(refusal) if repeats == 0 => return Err(refusal.into()),
                Err(_) => break,
            }
        }
        Err(Refusal::OutcomeUnknown.into())
    }

    async fn read_all<T: Send + 'static>(
        &self,
        read: impl Fn(&dyn RawView) -> Result<T, ReadError> + Copy + Send + 'static,
    ) -> Result<Vec<T>, EngineError> {
        let reads: Vec<_> = self.partitions().map(|partition| self.reader.inspect(partition, read)).collect();
        try_join_all(reads).await
    }

    fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.router.partitions()).map(PartitionId)
    }
}

fn is_transient(error: &EngineError) -> bool {
    matches!(error, EngineError::Refused(Refusal::NotLeader | Refusal::Overloaded | Refusal::OutcomeUnknown))
}

fn unfinished_in(view: &dyn RawView) -> Result<Vec<ErasureId>, ReadError> {
    let (from, to) = ActiveErasures::whole();
    let rows = view.page::<ActiveErasures>(&from, &to, UNFINISHED_MAX)?;
    Ok(rows.iter().filter_map(|(_, row)| ErasureId::from_bytes(&row.erasure.id)).collect())
}

type OutboxKey = <Outbox as Table>::Key;

/// Returns the key of the last message to each partition.
fn last_sent(view: &dyn RawView) -> Result<Vec<OutboxKey>, ReadError> {
    let sent = view.all::<Sequences>()?.into_iter().filter(|((direction, _), _)| *direction == Direction::Sent);
    Ok(sent.map(|((_, to), sequence)| (to, sequence.last)).collect())
}

/// Returns the messages that are still in the outbox. An acknowledgement covers all earlier messages too.
fn unacknowledged(view: &dyn RawView, keys: Vec<OutboxKey>) -> Result<Vec<OutboxKey>, ReadError> {
    let mut left = Vec::new();
    for key in keys {
        if view.get_raw(&Outbox::encode_key(&key))?.is_some() {
            left.push(key);
        }
    }
    Ok(left)
}

#[cfg(test)]
mod tests;
