//! The requests with which a stopping node ends its attempts. `engine::stopping` decides when to send each.

use abide_model::handover::DrainMode;
use abide_model::id::PartitionId;

use super::attempts::Attempts;
use super::fatal::Fatal;
use super::handovers::Handovers;
use super::host::HostQueue;
use super::replicas::Replicas;

/// The phases of a stop, in order. Each can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopPhase {
    /// Attempts still start in the partitions that had no successor.
    Serve,
    /// Drains all attempts, and starts no further ones.
    Drain,
    /// Interrupts the remaining steps.
    Interrupt,
}

/// The work that a driver has left.
#[derive(Debug, Default)]
pub(crate) struct StopReport {
    /// The handler of each attempt that must end.
    pub(crate) unfinished: Vec<String>,
    /// The partitions with attempts in which [`StopPhase::Interrupt`] has announced the end of the leadership.
    pub(crate) announced: Vec<PartitionId>,
}

impl StopPhase {
    pub(super) fn run(
        self,
        handovers: &mut Handovers,
        replicas: &mut Replicas,
        attempts: &mut Attempts,
        host: &mut HostQueue,
    ) -> Result<StopReport, Fatal> {
        let mut announced = Vec::new();
        match self {
            Self::Serve => {}
            Self::Drain => {
                handovers.close_all(replicas, attempts)?;
                attempts.drain(DrainMode::NoNewSteps, host);
            }
            Self::Interrupt => {
                handovers.close_all(replicas, attempts)?;
                announced = Handovers::announce_stop(replicas, attempts)?;
                attempts.drain(DrainMode::Now, host);
            }
        }
        Ok(StopReport { unfinished: attempts.unfinished(), announced })
    }
}
