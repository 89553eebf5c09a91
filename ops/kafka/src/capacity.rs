//! Slows the reading down to the pace of the handler, because no limit refuses a committed message.
//!
//! The reader has an allowance of records for each partition. It measures a partition's backlog only after it has used
//! up that allowance.

use std::collections::BTreeSet;

use abide_engine::engine::RecordHandler;
use abide_model::command::Invoke;
use abide_model::id::PartitionId;
use futures_util::future::join_all;

use crate::reader::{Plan, ReadInterruption, Reader};

pub(crate) struct HandlerCapacity<'a> {
    reader: &'a Reader,
    homes: BTreeSet<PartitionId>,
    backlog_max: u64,
    /// By partition.
    allowances: Vec<u64>,
}

impl<'a> HandlerCapacity<'a> {
    pub(crate) fn new(reader: &'a Reader, plan: &Plan, backlog_max: u64) -> Self {
        let homes = plan.sources.keys().map(|source| reader.engine.sources().partition_of(source.partition_key()));
        Self { reader, homes: homes.collect(), backlog_max, allowances: vec![0; reader.engine.partitions() as usize] }
    }

    /// Counts an invocation, and returns whether its partition has capacity for another.
    pub(crate) fn take(&mut self, invoke: &Invoke) -> bool {
        let Some(id) = invoke.id() else { return true };
        let allowance = &mut self.allowances[self.reader.engine.sources().partition_of(id.partition_key).0 as usize];
        *allowance = allowance.saturating_sub(1);
        *allowance > 0
    }

    /// Renews the spent allowances. Returns the reason why the reader must wait, if there is one.
    pub(crate) fn obstacle(&mut self, handler: &RecordHandler) -> Result<Option<String>, ReadInterruption> {
        let Self { reader, homes, backlog_max, allowances } = self;
        let sources = reader.engine.sources();
        if let Err(error) = sources.check_space() {
            return Ok(Some(error.to_string()));
        }
        let spent: Vec<_> = (0..).map(PartitionId).zip(allowances).filter(|(_, allowance)| **allowance == 0).collect();
        let backlogs = spent.iter().map(|(partition, _)| sources.backlog(handler, *partition, homes, *backlog_max));
        let backlogs = reader.wait(async { join_all(backlogs).await })?;
        let mut obstacle = None;
        for ((partition, allowance), backlog) in spent.into_iter().zip(backlogs) {
            match backlog {
                // A smaller allowance would not be worth the next measurement.
                Ok(backlog) if backlog <= *backlog_max * 3 / 4 => *allowance = *backlog_max - backlog,
                Ok(_) => obstacle = Some(format!("the handler has too many unfinished invocations in {partition}")),
                Err(error) => obstacle = Some(format!("{partition} does not respond: {error}")),
            }
        }
        Ok(obstacle)
    }
}
