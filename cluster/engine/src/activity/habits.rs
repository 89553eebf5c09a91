//! The usual outcomes and durations of a handler, and how its latest invocations differ from them.

use std::time::Duration;

use abide_model::id::Millis;
use prost::Message;

use super::Streak;

/// A call is slow if it takes this many times the usual time.
const SLOW_FACTOR: f64 = 20.0;
/// A shorter call, in ms, is never slow. A busy machine delays calls by that much.
const SLOW_MS_MIN: f64 = 250.0;
/// The usual time is the average of this many calls before any counts as slow.
const LEARNING_CALLS: u64 = 20;
/// After this many ms of only slow calls, their time is the usual one. The handler has changed, or has a daily rhythm.
const RELEARN_MS: u64 = 3_600_000;

/// The habits of one handler, as sent between nodes and as saved.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Habits {
    /// Failures are misses. Cancellations do not count.
    #[prost(message, required, tag = "1")]
    pub(crate) outcomes: Streak,
    /// Slow calls are misses.
    #[prost(message, required, tag = "2")]
    pub(crate) pace: Streak,
    /// The average time of the calls that were not slow.
    #[prost(double, tag = "3")]
    pub(crate) usual_ms: f64,
    /// Rejected requests are misses.
    #[prost(message, required, tag = "4")]
    pub(crate) admissions: Streak,
    /// The status of the latest rejection.
    #[prost(uint32, tag = "5")]
    pub(crate) rejected_status: u32,
    /// The longest recent step among those that took long.
    #[prost(uint32, tag = "6")]
    pub(crate) longest_step_ms: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HabitsReport {
    /// Empty for a route of the program.
    #[prost(string, tag = "1")]
    pub(crate) service: String,
    #[prost(string, tag = "2")]
    pub(crate) handler: String,
    /// Its times are those of the day.
    #[prost(message, required, tag = "3")]
    pub(crate) habits: Habits,
}

impl Habits {
    /// `declared` is the handler's option `overdue_after`.
    #[inline]
    pub(super) fn record_duration(&mut self, took: Duration, declared: Option<Duration>, now: Millis) {
        let ms = took.as_secs_f64() * 1e3;
        let is_slow = match declared {
            Some(declared) => took > declared,
            None => ms > self.slow_ms() && self.pace.passes >= LEARNING_CALLS,
        };
        if is_slow {
            self.pace.miss(now, declared.is_some());
            if declared.is_some() || now.0 < self.pace.first_at + RELEARN_MS {
                return;
            }
            self.pace = Streak::default();
        }
        self.pace.pass(now);
        self.usual_ms += (ms - self.usual_ms) / self.pace.passes as f64;
    }

    /// Each long step lowers the record by an eighth, so that one outlier does not count for good.
    pub(super) fn record_long_step(&mut self, took_ms: u32) {
        self.longest_step_ms = took_ms.max(self.longest_step_ms - self.longest_step_ms / 8);
    }

    /// Returns the time from which a call is slow, unless its handler declares one.
    #[inline]
    pub(crate) fn slow_ms(&self) -> f64 {
        (SLOW_FACTOR * self.usual_ms).max(SLOW_MS_MIN)
    }

    /// Returns the time of the latest event.
    pub(super) fn latest(&self) -> Millis {
        self.outcomes.latest().max(self.pace.latest()).max(self.admissions.latest())
    }

    /// Converts the times to a clock that is `ms` ahead.
    pub(super) fn shifted(self, ms: i64) -> Self {
        let [outcomes, pace, admissions] = [self.outcomes, self.pace, self.admissions].map(|streak| streak.shifted(ms));
        Self { outcomes, pace, admissions, ..self }
    }

    /// Returns the habits of the cluster.
    pub(crate) fn join(nodes: &[Self]) -> Self {
        let joined = |streak: fn(&Self) -> Streak| Streak::join(&nodes.iter().map(streak).collect::<Vec<_>>());
        let pace = joined(|node| node.pace);
        let total_ms: f64 = nodes.iter().map(|node| node.usual_ms * node.pace.passes as f64).sum();
        let last_rejecting = nodes.iter().max_by_key(|node| node.admissions.last_at);
        Self {
            outcomes: joined(|node| node.outcomes),
            pace,
            usual_ms: total_ms / pace.passes.max(1) as f64,
            admissions: joined(|node| node.admissions),
            rejected_status: last_rejecting.map_or(0, |node| node.rejected_status),
            longest_step_ms: nodes.iter().map(|node| node.longest_step_ms).max().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(habits: &mut Habits, calls: u64, ms: u64, now: u64) {
        for _ in 0..calls {
            habits.record_duration(Duration::from_millis(ms), None, Millis(now));
        }
    }

    #[test]
    fn slow_calls_become_usual_only_after_an_hour() {
        let mut habits = Habits::default();
        record(&mut habits, LEARNING_CALLS, 50, 1);
        record(&mut habits, 1_000, 5_000, 2);
        assert_eq!((habits.pace.length, habits.usual_ms.round() as u64), (1_000, 50));

        record(&mut habits, 1, 5_000, 2 + RELEARN_MS);
        assert_eq!((habits.pace.length, habits.usual_ms.round() as u64), (0, 5_000));
    }

    #[test]
    fn quick_first_call_does_not_make_the_others_slow() {
        let mut habits = Habits::default();
        record(&mut habits, 1, 1, 1);
        record(&mut habits, 100, 2_000, 2);
        assert_eq!(habits.pace.length, 0);
    }

    #[test]
    fn declared_time_replaces_the_usual_one() {
        let mut habits = Habits::default();
        record(&mut habits, LEARNING_CALLS, 1, 1);
        let declared = Some(Duration::from_secs(60));
        habits.record_duration(Duration::from_secs(60), declared, Millis(2));
        assert_eq!(habits.pace.length, 0);
        habits.record_duration(Duration::from_secs(61), declared, Millis(3));
        assert_eq!((habits.pace.length, habits.pace.is_fault), (1, true));
    }
}
