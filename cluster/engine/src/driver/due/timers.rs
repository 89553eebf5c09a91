//! Fires timers no faster than the node can run their work.
//!
//! A million timers may be due in the same second, and new calls would queue after all of their invocations. Each
//! driver pass therefore fires one command's worth of timers, rotating through the partitions. Firing pauses while the
//! handlers or the driver have a backlog, but for at most [`PAUSE_MAX`].

use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use abide_partition::Input;
use tokio::time::Instant;

use crate::clock;
use crate::driver::fatal::Fatal;
use crate::driver::replicas::Replicas;

/// Queue length of the driver or a handler thread above which timers pause. At 256, a burst of timers finishes a
/// quarter sooner, but other requests wait a quarter longer (`bench-queues`).
const BACKLOG_MAX: usize = 64;
/// The longest pause. The same command removes expired rows, and this rate exceeds the rate at which a node stores
/// results.
const PAUSE_MAX: Duration = Duration::from_millis(10);
/// Time between checks of the backlog during a pause.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) struct TimerPacer {
    /// The partition that fired last.
    last: PartitionId,
    at: Instant,
}

impl TimerPacer {
    pub(super) fn new(now: Instant) -> Self {
        Self { last: PartitionId(0), at: now }
    }

    pub(super) fn fire(&mut self, backlog: usize, replicas: &mut Replicas) -> Result<(), Fatal> {
        let time = clock::now();
        let now = Instant::now();
        if self.is_paused(backlog, now) {
            return Ok(());
        }
        // Include partitions with a write in flight, which is always the case under load. The command joins the next
        // write.
        let due = replicas.iter().filter(|(_, partition)| partition.poll_timeout().is_some_and(|due| due <= time));
        let Some(id) = due.map(|(id, _)| id).min_by_key(|id| (*id <= self.last, *id)) else { return Ok(()) };
        self.last = id;
        self.at = now;
        replicas.handle(id, Input::Wake)
    }

    /// Returns the time until a timer that is due at `due` may fire.
    pub(super) fn time_to_fire(
        &self,
        due: Millis,
        time: Millis,
        now: Instant,
        backlog: impl FnOnce() -> usize,
    ) -> Duration {
        let left = Duration::from_millis(due.0.saturating_sub(time.0));
        if left.is_zero() && self.is_paused(backlog(), now) { POLL_INTERVAL } else { left }
    }

    fn is_paused(&self, backlog: usize, now: Instant) -> bool {
        backlog > BACKLOG_MAX && now.saturating_duration_since(self.at) < PAUSE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::Query;

    /// Under load a write is always in flight, so due timers must join the next one.
    #[cfg(feature = "testing")]
    #[test]
    fn timers_do_not_wait_for_a_pause_between_writes() {
        use abide_model::command::{Access, Body, Command, Form, Invoke, Target};
        use abide_model::id::{InvocationId, PartitionKey};
        use bytes::Bytes;

        let (mut driver, host, _) = crate::driver::tests::idle_driver_with_handle();
        let invoke = |unique, execute_at: Millis| {
            let id = InvocationId { partition_key: PartitionKey::of("k"), unique };
            let target = Target {
                service: "Counter".into(),
                handler: "add".into(),
                key: Some("k".into()),
                access: Access::Exclusive.into(),
                form: Form::Turn.into(),
                ..Target::default()
            };
            let id = Bytes::copy_from_slice(&id.to_bytes());
            let invoke =
                Invoke { id, target: Some(target), input: "1".into(), execute_at: execute_at.0, ..Invoke::default() };
            Input::Propose(Command::new(Body::Invoke(Box::new(invoke))))
        };
        let partition = PartitionId(0);
        let _clock = clock::follow_tokio(clock::now());
        driver.replicas.handle(partition, invoke(1, clock::now().plus(30_000))).unwrap();
        driver.pump().unwrap();
        assert!(driver.replicas.partition(partition).poll_timeout().is_some());
        clock::skip(Duration::from_secs(31));
        driver.replicas.handle(partition, invoke(2, Millis(0))).unwrap();
        driver.drain(partition).unwrap();
        assert!(driver.replicas.partition(partition).is_writing());
        driver.due.fire_timers(0, &mut driver.replicas).unwrap();
        assert_eq!(driver.replicas.partition(partition).poll_timeout(), None);
        host.stop();
    }

    #[test]
    fn backlog_pauses_timers_for_a_bounded_time() {
        let (mut driver, host, handle) = crate::driver::tests::idle_driver_with_handle();
        let now = Instant::now();
        let pacer = TimerPacer::new(now);
        let due = Millis(5);
        let time = Millis(9);
        assert_eq!(pacer.time_to_fire(due, time, now, || driver.backlog()), Duration::ZERO);
        for _ in 0..=BACKLOG_MAX {
            let inspection = Box::new(|_: Result<&dyn abide_model::view::RawView, _>| Ok(()));
            handle
                .query(Query::Inspect { partition: PartitionId(0), inspection, caller: std::sync::Weak::new() })
                .unwrap();
        }
        assert_eq!(pacer.time_to_fire(due, time, now, || driver.backlog()), POLL_INTERVAL);
        assert_eq!(pacer.time_to_fire(Millis(11), time, now, || driver.backlog()), Duration::from_millis(2));
        assert_eq!(pacer.time_to_fire(due, time, now + PAUSE_MAX, || driver.backlog()), Duration::ZERO);
        driver.take_events().unwrap();
        assert_eq!(pacer.time_to_fire(due, time, now, || driver.backlog()), Duration::ZERO);
        host.stop();
    }
}
