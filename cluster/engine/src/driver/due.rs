//! Work that time triggers: raft ticks, timers, schedules and delayed acknowledgements.

mod acks;
mod repeating;
mod schedule_code;
mod schedules;
mod senders;
mod timers;

use std::sync::Arc;
use std::time::Duration;

use abide_model::command::{Body, OutboxAck};
use abide_model::id::{InvocationId, Millis, PartitionId, ScheduleId};
use tokio::time::Instant;

use super::fatal::Fatal;
use super::host::HostQueue;
use super::index::DriverIndex;
use super::peers::Peers;
use super::periodic::Periodic;
use super::replicas::Replicas;
use super::shared::Shared;
use crate::clock;
use crate::metrics::DriverMetrics;
use crate::schedule::Runner;
use acks::Acks;
use repeating::DueRepeatingTimers;
use schedules::DueSchedules;
use senders::SenderPacer;
use timers::TimerPacer;

/// Length of a raft tick. An election begins after 8 to 14 of them without a leader.
pub(super) const TICK: Duration = Duration::from_millis(50);

pub(super) struct Due {
    tick: Periodic,
    /// Paces the heartbeats that replace late ticks.
    extra_heartbeat: Periodic,
    timers: TimerPacer,
    repeating: DueRepeatingTimers,
    schedules: DueSchedules,
    acks: Acks,
    /// Only the first driver has one, because all share the handlers.
    senders: Option<SenderPacer>,
    metrics: Arc<DriverMetrics>,
}

impl Due {
    pub(super) fn new(runner: Runner, shared: &Shared, driver: DriverIndex, now: Instant) -> Self {
        let Shared { cluster, metrics, settings, .. } = shared;
        Self {
            tick: Periodic::new(TICK, now),
            extra_heartbeat: Periodic::new(TICK, now),
            timers: TimerPacer::new(now),
            repeating: DueRepeatingTimers::new(runner.clone()),
            schedules: DueSchedules::new(runner, cluster.clone()),
            acks: Acks::default(),
            senders: driver.is_first().then(|| SenderPacer::new(cluster.clone(), settings.partitions)),
            metrics: Arc::clone(metrics),
        }
    }

    /// Returns whether a tick is due. If so, schedules the next one.
    pub(super) fn take_tick(&mut self) -> bool {
        self.tick.take(Instant::now())
    }

    /// Returns whether this pass has delayed its tick for so long that heartbeats are due without one.
    pub(super) fn take_extra_heartbeat(&mut self) -> bool {
        let now = Instant::now();
        self.tick.is_late(now) && self.extra_heartbeat.take(now)
    }

    pub(super) fn time_to_tick(&self) -> Duration {
        self.tick.remaining()
    }

    /// Returns the time until the next timer, schedule or acknowledgement is due.
    pub(super) fn time_to_work(
        &self,
        now: Instant,
        backlog: impl FnOnce() -> usize,
        replicas: &Replicas,
    ) -> Option<Duration> {
        if self.schedules.can_fire(replicas) || !self.repeating.is_empty() {
            return Some(Duration::ZERO);
        }
        let time = clock::now();
        // The end of a write wakes the driver anyway.
        let idle = replicas.iter().filter(|(_, partition)| !partition.is_writing());
        let timer = idle.filter_map(|(_, partition)| partition.poll_timeout()).min();
        let timer = timer.map(|due| self.timers.time_to_fire(due, time, now, backlog));
        let ack = self.acks.next_due().map(|due| due.saturating_duration_since(now));
        timer.into_iter().chain(ack).chain(self.schedules.time_to_early()).min()
    }

    /// Fires due timers, unless the `backlog` of events is too long.
    pub(super) fn fire_timers(&mut self, backlog: usize, replicas: &mut Replicas) -> Result<(), Fatal> {
        self.timers.fire(backlog, replicas)
    }

    /// Sets the rate at which handlers may send messages. Call this once per tick.
    pub(super) fn pace_senders(&self, host: &HostQueue) {
        if let Some(senders) = &self.senders {
            senders.tick(host.handle().sends());
        }
    }

    pub(super) fn count_fired_timer(&self, due: Millis, at: Millis) {
        self.metrics.timer_fired(Duration::from_millis(at.0.saturating_sub(due.0)));
    }

    pub(super) fn add_schedule(&mut self, schedule: ScheduleId) {
        self.schedules.push(schedule);
    }

    pub(super) fn add_repeating_timer(&mut self, timer: InvocationId, at: Millis) {
        self.repeating.push(timer, at);
    }

    /// Proposes the runs of due schedules and repeating timers.
    pub(super) fn fire_schedules(&mut self, replicas: &mut Replicas, host: &HostQueue) -> Result<(), Fatal> {
        self.repeating.fire(replicas, host)?;
        self.schedules.fire(replicas, host)
    }

    pub(super) fn add_ack(&mut self, to: PartitionId, ack: OutboxAck) {
        self.acks.add(to, ack, Instant::now());
    }

    pub(super) fn send_acks(&mut self, replicas: &mut Replicas, peers: &mut Peers) -> Result<(), Fatal> {
        for (to, ack) in self.acks.take(Instant::now(), |to| replicas.is_dirty(to)) {
            peers.propose(to, Body::OutboxAck(ack), replicas)?;
        }
        Ok(())
    }

    /// Acts as if the current pass had lasted for several ticks.
    #[cfg(test)]
    pub(super) fn delay_tick(&mut self) {
        self.tick = Periodic::new(TICK, Instant::now() - 2 * TICK);
    }

    /// Makes one tick due and suppresses further ones.
    #[cfg(test)]
    pub(super) fn tick_once(&mut self) {
        self.tick = Periodic::new(Duration::from_secs(3600), Instant::now());
    }
}
