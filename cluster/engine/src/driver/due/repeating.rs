//! Proposes the runs of due repeating timers.

use std::collections::VecDeque;

use abide_model::command::{Body, Command};
use abide_model::effect::Work;
use abide_model::hold::CodeSite;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{Invocations, Journals};
use abide_model::view::View as _;

use crate::clock;
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;
use crate::driver::replicas::Replicas;
use crate::schedule::Runner;

/// Maximum timers in the queue. Further ones are dropped, because the machine reports a due timer again.
const QUEUED_MAX: usize = 65_536;
/// Bytes of arguments after which a pass proposes no further run.
const BYTES_PER_PASS_SOFT_MAX: usize = 1 << 20;

/// A FIFO queue of the due timers, each with the log time of its report.
pub(super) struct DueRepeatingTimers {
    runner: Runner,
    due: VecDeque<(InvocationId, Millis)>,
}

impl DueRepeatingTimers {
    pub(super) fn new(runner: Runner) -> Self {
        Self { runner, due: VecDeque::new() }
    }

    pub(super) fn push(&mut self, timer: InvocationId, at: Millis) {
        if self.due.len() < QUEUED_MAX {
            self.due.push_back((timer, at));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    /// Reads each timer again, because it may have changed or ended.
    pub(super) fn fire(&mut self, replicas: &mut Replicas, host: &HostQueue) -> Result<(), Fatal> {
        if self.due.is_empty() {
            return Ok(());
        }
        let copy = host.handle().containment().holds().copy_mark();
        let mut bytes = 0;
        while bytes < BYTES_PER_PASS_SOFT_MAX
            && let Some((id, at)) = self.due.pop_front()
        {
            let partition = replicas.partition_of(id.partition_key);
            if !replicas.leads(partition) {
                continue;
            }
            let view = replicas.view(partition);
            let Some(row) = check_read(partition, view.get::<Invocations>(&id))? else { continue };
            let Some(rule) = row.repeating_rule().filter(|rule| Millis(rule.due) <= at) else { continue };
            // A run is a new invocation, which a copy for tests would not hold. The machine reports the timer again.
            if let (Some(copy), Some(target)) = (&copy, &row.target)
                && copy.holds_invocation(CodeSite::new(target, id), row.incarnation)
            {
                continue;
            }
            let input = check_read(partition, view.get::<Journals>(&(id, 0)))?;
            let work = check_read(partition, Work::read(id, &row, input.as_ref()))?;

            bytes += work.input.len();
            // After a failover, this node's clock may be behind the log time.
            if let Some(run) = self.runner.timer_run(work, &row, rule, clock::now().max(at)) {
                replicas.propose(partition, Command::new(Body::TimerRun(Box::new(run))))?;
            }
        }
        Ok(())
    }
}
