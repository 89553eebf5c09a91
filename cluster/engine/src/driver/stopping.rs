//! The requests with which a stopping node ends its attempts. `engine::stopping` decides when to send each.

use abide_model::handover::DrainMode;
use abide_model::id::InvocationId;

use super::attempts::Attempts;
use super::fatal::Fatal;
use super::handovers::Handovers;
use super::host::HostQueue;
use super::replicas::Replicas;
use super::requests::Requests;

/// The phases of a stop, in order. Each can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopPhase {
    /// Refuses new calls of flows. The accepted ones still run.
    ServeCallers,
    /// Starts no further steps.
    FinishSteps,
    /// Cuts off the remaining steps.
    Interrupt,
}

/// The work that a driver has left.
#[derive(Debug, Default)]
pub(crate) struct StopReport {
    /// Whether a caller may depend on a flow. Set only for [`StopPhase::ServeCallers`], like `running`.
    pub(crate) has_callers: bool,
    pub(crate) running: Vec<InvocationId>,
    /// The handler of each attempt that has the order to end.
    pub(crate) unfinished: Vec<String>,
}

impl StopPhase {
    pub(super) fn run(
        self,
        handovers: &mut Handovers,
        replicas: &mut Replicas,
        requests: &mut Requests,
        attempts: &mut Attempts,
        host: &mut HostQueue,
    ) -> Result<StopReport, Fatal> {
        requests.refuse_flows();
        let mut report = StopReport::default();
        match self {
            Self::ServeCallers => {
                report.has_callers = requests.has_callers(replicas)?;
                report.running = attempts.started(|id| replicas.leads(replicas.partition_of(id.partition_key)));
            }
            Self::FinishSteps => {
                handovers.close_all(replicas, attempts)?;
                attempts.drain(DrainMode::NoNewSteps, host);
            }
            Self::Interrupt => {
                handovers.close_all(replicas, attempts)?;
                Handovers::announce_stop(replicas, attempts)?;
                attempts.drain(DrainMode::Now, host);
            }
        }
        report.unfinished = attempts.unfinished();
        Ok(report)
    }
}
