//! Fires timers no faster than the node can run their work.
//!
//! A million timers may be due in the same second, and new calls would queue after all of their invocations. Each driver pass
//! therefore fires one command's worth of timers, rotating through the partitions. Firing pauses while the handlers or the driver
//! have a backlog, but for at most [`PAUSE_MAX`].

use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use abide_partition::Input;
use abide_storage::{LogStore, StateStore};
use tokio::time::Instant;

use super::{Driver, Fatal, Slot};
use crate::clock;

/// While more than this waits for the handlers, or for this loop, no timer fires. With 256, as many as one command fires, the work is
/// done a quarter sooner, and others wait a quarter longer (`bench-queues`).
const BEHIND_MAX: usize = 64;
/// After so long timers fire all the same. One command also forgets as many rows that have expired: this is enough for more results a
/// second than a node makes.
const PAUSE_MAX: Duration = Duration::from_millis(10);
/// How soon it is looked again whether the handlers have caught up.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// Whose turn it is.
pub(super) struct Firing {
    /// The partition that fired last.
    last: PartitionId,
    /// When.
    at: Instant,
}

impl Firing {
    pub(super) fn new(now: Instant) -> Self {
        Self { last: PartitionId(0), at: now }
    }
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Fires what is due.
    pub(super) fn fire_timers(&mut self) -> Result<(), Fatal> {
        let (time, now) = (clock::now(), Instant::now());
        if self.is_behind(now) {
            return Ok(());
        }
        // Include partitions with a write in flight, which is always the case under load. The command joins the next write.
        let due = |slot: &Slot<S>| slot.partition.poll_timeout().is_some_and(|due| due <= time);
        let due = self.slots.iter().filter(|(_, slot)| due(slot)).map(|(id, _)| *id);
        // Those behind the last one come first.
        let Some(id) = due.min_by_key(|id| (*id <= self.firing.last, *id)) else { return Ok(()) };
        self.firing = Firing { last: id, at: now };
        self.handle(id, Input::Wake)
    }

    /// Time to when the timer that is due at `due` may fire.
    pub(super) fn time_to_fire(&self, due: Millis, time: Millis, now: Instant) -> Duration {
        let left = Duration::from_millis(due.0.saturating_sub(time.0));
        if left.is_zero() && self.is_behind(now) { LOOK_AGAIN } else { left }
    }

    fn is_behind(&self, now: Instant) -> bool {
        let waiting = self.host.behind().max(self.events.len());
        waiting > BEHIND_MAX && now.saturating_duration_since(self.firing.at) < PAUSE_MAX
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::{Access, Body, Command, Form, Invoke, Target};
    use abide_model::id::{InvocationId, PartitionKey};
    use bytes::Bytes;

    use super::*;
    use crate::driver::Query;

    /// Under load a write is always in flight, so due timers must join the next one.
    #[test]
    fn timers_do_not_wait_for_a_pause_between_writes() {
        let (mut driver, host, _) = super::super::tests::asked();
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
        driver.handle(partition, invoke(1, clock::now().plus(5))).unwrap();
        driver.pump().unwrap();
        assert!(driver.slots[&partition].partition.poll_timeout().is_some());
        std::thread::sleep(Duration::from_millis(6));
        driver.handle(partition, invoke(2, Millis(0))).unwrap();
        assert!(driver.drain(partition).unwrap().is_some() && driver.slots[&partition].partition.is_writing());
        driver.fire_timers().unwrap();
        assert_eq!(driver.slots[&partition].partition.poll_timeout(), None);
        host.stop();
    }

    /// While more waits than the loop can do soon, what is due waits too, but not for long.
    #[test]
    fn timers_wait_for_those_who_are_there() {
        let (mut driver, host, handle) = super::super::tests::asked();
        let now = Instant::now();
        driver.firing = Firing { last: PartitionId(0), at: now };
        let (due, time) = (Millis(5), Millis(9));
        assert_eq!(driver.time_to_fire(due, time, now), Duration::ZERO);
        for _ in 0..=BEHIND_MAX {
            let look = Box::new(|_: Result<&dyn abide_model::view::RawView, _>| Ok(()));
            handle.query(Query::Look { partition: PartitionId(0), look, caller: std::sync::Weak::new() }).unwrap();
        }
        assert_eq!(driver.time_to_fire(due, time, now), LOOK_AGAIN);
        assert_eq!(driver.time_to_fire(Millis(11), time, now), Duration::from_millis(2));
        assert_eq!(driver.time_to_fire(due, time, now + PAUSE_MAX), Duration::ZERO);
        driver.take_events().unwrap();
        assert_eq!(driver.time_to_fire(due, time, now), Duration::ZERO);
        host.stop();
    }
}
