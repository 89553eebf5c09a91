//! Changes of the leader: the active build, and the attempts that stay on the previous leader.

use abide_model::active_build::{ActiveBuildRow, StartedBuildRow};
use abide_model::command::{Append, AttemptFailed, Body, Command, LeaderStart, Next};
use abide_model::handover::{AttemptYield, DrainingAttempt, Handover, InterruptReason, LeaseRow, OpenSteps, Relay};
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;

use super::timer::Timer;
use super::{ModelStatus, PartitionModel};
use crate::violation::{Check, Invariant, check};

const LEASE_MS: u64 = 5_000;

impl PartitionModel {
    pub(super) fn start_leader(&mut self, start: &LeaderStart) {
        self.term = self.term.max(start.term);
        if self.active_build.as_ref().zip(start.build).is_some_and(|(active, build)| active.build != build) {
            return self.counts.count("fenced leaders");
        }
        self.started_terms.insert(start.term, start.build);
        self.record_build(start.started_build);
        let is_planned = std::mem::take(&mut self.is_leaving);
        let expires_at = self.log_time + LEASE_MS;
        let running = self.invocations.iter().filter(|(_, inv)| inv.status == ModelStatus::Running);
        for id in running.map(|(id, _)| *id).collect::<Vec<_>>() {
            let Some(lease) = self.lease(id) else {
                // A planned move lists every attempt that has begun, so this one must have run no step.
                if !is_planned {
                    self.note_interruption(id);
                }
                self.replace_attempt(id);
                continue;
            };
            lease.expires_at = expires_at;
            if let Some(steps) = lease.interrupted.clone() {
                self.interrupt(id, Some(&steps));
            }
        }
        self.wake_first_waiters();
    }

    pub(super) fn name_build(&mut self, build: u64) {
        if self.active_build.as_ref().is_none_or(|active| active.build == build) {
            self.record_build(build);
        }
    }

    fn record_build(&mut self, build: u64) {
        if build != 0 {
            self.started_build = StartedBuildRow { build, may_rescan: true, ..self.started_build };
        }
    }

    pub(super) fn activate(&mut self, row: ActiveBuildRow) {
        self.counts.add("switches of builds", u64::from(self.active_build.is_some() && row.build != 0));
        self.active_build = (row.build != 0).then_some(row);
    }

    pub(super) fn announce(&mut self, handover: &Handover) {
        self.is_leaving = !handover.is_withdrawn;
        self.counts.count(if self.is_leaving { "handovers" } else { "withdrawn handovers" });
        for attempt in &handover.draining {
            if let Some(id) = self.current(attempt) {
                self.counts.count("draining attempts");
                self.grant_lease(id, None);
            }
        }
    }

    /// Renews the lease, and applies a new command like a direct one.
    pub(super) fn relay(&mut self, relay: Relay) -> Check {
        let Relay { attempt, sequence, command } = relay;
        let expires_at = self.log_time + LEASE_MS;
        let Some(id) = self.current(&attempt) else { return Ok(()) };
        let Some(lease) = self.lease(id).filter(|lease| lease.interrupted.is_none()) else { return Ok(()) };
        let expected = lease.relayed;
        check(sequence <= expected, Invariant::I5JournalAppendOnly, || {
            format!("{id} relayed its command {sequence} before command {expected}")
        })?;
        lease.expires_at = expires_at;
        let Some(body) = command.and_then(|command| command.body) else { return Ok(()) };
        if sequence < expected {
            self.counts.count("duplicate relays");
            return Ok(());
        }
        lease.relayed += 1;
        self.counts.count("relayed commands");
        let term = self.term;
        self.command(Command::new(match body {
            Body::Append(append) => Body::Append(Append { term, ..append }),
            Body::AttemptFailed(failed) => Body::AttemptFailed(AttemptFailed { term, ..failed }),
            Body::Yield(command) => Body::Yield(Box::new(AttemptYield { term, ..*command })),
            other => return Err(Invariant::I5JournalAppendOnly.violation(format!("{id} relayed {other:?}"))),
        }))
    }

    pub(super) fn yield_attempt(&mut self, command: AttemptYield) {
        let Some(id) = self.current(&command.attempt).filter(|_| command.term == self.term) else {
            return self.counts.count("fenced records");
        };
        self.counts.count("yields");
        match command.interrupted {
            None => self.replace_attempt(id),
            // The next leader reports these steps.
            Some(steps) if self.is_leaving => self.grant_lease(id, Some(steps)),
            Some(steps) => self.interrupt(id, Some(&steps)),
        }
    }

    /// Handles the timer of a lease. It may belong to an earlier attempt.
    pub(super) fn check_lease(&mut self, id: InvocationId, attempt: u32) {
        let is_current = self.invocations.get(&id).is_some_and(|inv| inv.attempt == attempt);
        let Some(lease) = self.lease(id).filter(|_| is_current).cloned() else { return };
        if lease.interrupted.is_some() || lease.expires_at <= self.log_time {
            self.interrupt(id, lease.interrupted.as_ref());
        } else {
            self.timers.insert(Timer::lease(lease.expires_at, id, attempt));
        }
    }

    /// Records an event after which the running steps of `id` may run again.
    pub(super) fn note_interruption(&mut self, id: InvocationId) {
        *self.interruptions.entry(id).or_default() += 1;
    }

    /// Returns the id of the invocation if `attempt` is running.
    fn current(&self, attempt: &DrainingAttempt) -> Option<InvocationId> {
        let id = InvocationId::from_bytes(&attempt.id)?;
        let inv = self.invocations.get(&id)?;
        let is_same = inv.attempt == attempt.attempt && inv.incarnation == attempt.incarnation;
        (is_same && inv.status == ModelStatus::Running).then_some(id)
    }

    fn lease(&mut self, id: InvocationId) -> Option<&mut LeaseRow> {
        self.invocations.get_mut(&id).filter(|inv| inv.status == ModelStatus::Running)?.lease.as_mut()
    }

    fn grant_lease(&mut self, id: InvocationId, interrupted: Option<OpenSteps>) {
        let expires_at = self.log_time + LEASE_MS;
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        if inv.lease.is_none() {
            self.timers.insert(Timer::lease(expires_at, id, inv.attempt));
        }
        let lease = inv.lease.get_or_insert(LeaseRow { expires_at, relayed: 0, interrupted: None });
        lease.interrupted = interrupted.or(lease.interrupted.take());
    }

    /// Starts the next attempt after a stop that has named its `steps`, or else after the end of the lease.
    fn interrupt(&mut self, id: InvocationId, steps: Option<&OpenSteps>) {
        let (reason, event) = match steps {
            Some(_) => (InterruptReason::Stopped, "steps cut off by stops"),
            None => (InterruptReason::HandoverLost, "expired leases"),
        };
        self.counts.count(event);
        self.note_interruption(id);
        if let Some(inv) = self.invocations.get_mut(&id) {
            let failure = Failure::new(503, reason.sentence(steps));
            inv.add_to_history(self.log_time, Some(failure), Some(Next::RetryAfter(0)));
        }
        self.replace_attempt(id);
    }

    fn replace_attempt(&mut self, id: InvocationId) {
        self.release_holding(id);
        self.start(id);
    }
}
