//! A slow disk in virtual time. A batch stays in flight while its driver continues, as it does with the log's thread.

use std::time::Duration;

use abide_storage::LogBatch;
use tokio::time::Instant;

use super::{LogWriter, SyncTime, WriteReport, health};
use crate::driver::fatal::Fatal;

#[derive(Default)]
pub(super) struct SyncDelay {
    time: Duration,
    /// The batch in flight, and the start of its sync.
    held: Option<(LogBatch, Instant)>,
}

impl LogWriter {
    /// Sets the time that each sync takes. Returns whether that has ended the batch in flight.
    pub(in crate::driver) fn delay_syncs(&mut self, time: Duration) -> Result<bool, Fatal> {
        self.delay.time = time;
        let is_due = self.delay.held.as_ref().is_some_and(|(_, began_at)| began_at.elapsed() >= time);
        if is_due {
            self.write_held()?;
        }
        Ok(is_due)
    }

    /// Returns the batch if it can be written at once.
    pub(super) fn hold_if_slow(&mut self, batch: LogBatch) -> Option<LogBatch> {
        if self.delay.time.is_zero() || !batch.sync {
            return Some(batch);
        }
        let now = Instant::now();
        self.monitor().begin(&batch, now);
        self.delay.held = Some((batch, now));
        None
    }

    pub(super) fn write_held(&mut self) -> Result<(), Fatal> {
        let Some((batch, began_at)) = self.delay.held.take() else { return Ok(()) };
        let result = self.log.store.lock().commit(&batch);
        self.monitor().end(Instant::now());
        let time = if began_at.elapsed() >= health::LONG { SyncTime::Long } else { SyncTime::Normal };
        self.take(WriteReport(result.map(|()| time)))
    }
}
