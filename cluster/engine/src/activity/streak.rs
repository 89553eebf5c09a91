//! Tells a streak of bad outcomes that is an incident from one that a healthy handler has now and then.
//!
//! Windows of time cannot do that, because a handler may run a thousand times per second or once per night. A streak is
//! judged against the handler's own history instead. Successes, quick calls and admitted requests each have one.

use abide_model::id::Millis;
use prost::Message;

/// The history is halved at this many passes, so that it follows a handler whose habits change.
const PASSES_MAX: u64 = 10_000;
/// The misses of one streak that enter the history. A long incident would otherwise excuse the next one.
const LEARNED_MAX: u64 = 10;
/// The history begins with these weights. Without any pass, the twentieth miss is then surprising.
const PRIOR_MISSES: f64 = 0.2;
const PRIOR_PASSES: f64 = 1.0;
/// A streak is surprising if a history of the same size has one with less than this probability.
const CHANCE_MAX: f64 = 0.01;
/// Misses that the estimate considers. It bounds the time of a judgement.
const JUDGED_MAX: u64 = 1_000;
/// Closer misses may be one client that repeats a mistake, so at most this many count in each patience.
const MISSES_PER_PATIENCE: u64 = 30;
/// A streak without a further miss is over after this many of its usual pauses.
const PAUSES_MAX: u64 = 3;
/// It is over after this many ms in any case. A nightly job misses again before that.
const QUIET_MS_MAX: u64 = 26 * 3_600_000;

/// The misses since the latest pass, and the history before them. Times are in ms, and 0 means never.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Streak {
    #[prost(uint64, tag = "1")]
    pub(crate) passes: u64,
    /// The misses of earlier streaks.
    #[prost(uint64, tag = "2")]
    pub(crate) misses: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) passed_at: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) length: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) first_at: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) last_at: u64,
    /// Whether the latest miss needs no history to be wrong, like a panic and unlike a refusal.
    #[prost(bool, tag = "7")]
    pub(crate) is_fault: bool,
    /// The longest time between two of the misses.
    #[prost(uint64, tag = "8")]
    pub(crate) longest_pause: u64,
}

impl Streak {
    #[inline]
    pub(super) fn pass(&mut self, now: Millis) {
        if self.length > 0 {
            self.misses += std::mem::take(&mut self.length).min(LEARNED_MAX);
        }
        self.passes += 1;
        self.passed_at = now.0;
        if self.passes >= PASSES_MAX {
            self.passes /= 2;
            self.misses /= 2;
        }
    }

    pub(super) fn miss(&mut self, now: Millis, is_fault: bool) {
        if !is_fault && self.last_at + QUIET_MS_MAX < now.0 {
            self.misses += std::mem::take(&mut self.length).min(LEARNED_MAX);
        }
        if self.length == 0 {
            self.first_at = now.0;
            self.longest_pause = 0;
        } else {
            self.longest_pause = self.longest_pause.max(now.0.saturating_sub(self.last_at));
        }
        self.length += 1;
        self.last_at = now.0;
        self.is_fault = is_fault;
    }

    /// Returns the time of the latest pass or miss.
    pub(crate) fn latest(&self) -> Millis {
        Millis(self.passed_at.max(self.last_at))
    }

    /// Converts the times to a clock that is `ms` ahead.
    pub(super) fn shifted(mut self, ms: i64) -> Self {
        for time in [&mut self.passed_at, &mut self.first_at, &mut self.last_at] {
            if *time > 0 {
                *time = time.saturating_add_signed(ms);
            }
        }
        self
    }

    /// Returns the streak of the cluster. A pass on any node ends the earlier misses on all of them.
    pub(crate) fn join(nodes: &[Self]) -> Self {
        let passed_at = nodes.iter().map(|node| node.passed_at).max().unwrap_or_default();
        let mut all = Self { passed_at, ..Self::default() };
        for node in nodes {
            let current = node.misses_after(passed_at);
            all.passes += node.passes;
            all.misses += node.misses + (node.length - current).min(LEARNED_MAX);
            if current == 0 {
                continue;
            }
            let first_at =
                if current == node.length { node.first_at } else { node.last_at - (current - 1) * node.pause() };
            all.first_at = if all.length == 0 { first_at } else { all.first_at.min(first_at) };
            let pause = if current == node.length { node.longest_pause } else { 0 };
            all.longest_pause = if all.length == 0 { pause } else { all.longest_pause.min(pause) };
            all.length += current;
            if node.last_at >= all.last_at {
                all.last_at = node.last_at;
                all.is_fault = node.is_fault;
            }
        }
        all
    }

    /// Assumes that the misses are evenly spaced.
    fn misses_after(&self, time: u64) -> u64 {
        if self.length == 0 || self.last_at < time {
            0
        } else if self.first_at >= time {
            self.length
        } else {
            ((self.last_at - time) / self.pause() + 1).min(self.length)
        }
    }

    /// Returns the average time between two misses, in ms. It is at least 1.
    fn pause(&self) -> u64 {
        (self.last_at.saturating_sub(self.first_at) / self.length.saturating_sub(1).max(1)).max(1)
    }

    /// Returns whether the streak has lasted for `patience_ms`, and is no habit of the handler.
    pub(crate) fn is_incident(&self, now: Millis, patience_ms: u64) -> bool {
        let quiet_ms = (PAUSES_MAX * self.pause()).min(QUIET_MS_MAX).max(PAUSES_MAX * patience_ms);
        let is_over = self.last_at + quiet_ms <= now.0;
        if self.length == 0 || is_over {
            return false;
        }
        if self.is_fault {
            // One fault is enough for a rare handler, but not as the last call of a busy period.
            return self.passed_at + patience_ms <= self.last_at && self.first_at + patience_ms <= now.0;
        }
        // Two strays have no rhythm.
        if self.length == 2 && self.pause() > PAUSES_MAX * patience_ms {
            return false;
        }
        // The two ends of the longest pause always count.
        let busy_ms = self.last_at.saturating_sub(self.first_at).saturating_sub(self.longest_pause);
        let independent = self.length.min(2 + busy_ms * MISSES_PER_PATIENCE / patience_ms.max(1));
        self.first_at + patience_ms <= self.last_at && Self { length: independent, ..*self }.is_surprising()
    }

    /// Estimates the chance of the streak from the history, as a beta-binomial distribution does.
    pub(crate) fn is_surprising(&self) -> bool {
        let history = (self.passes + self.misses) as f64;
        let mut chance = history.max(1.0);
        for earlier in 0..self.length.min(JUDGED_MAX) {
            let earlier = earlier as f64;
            chance *= (self.misses as f64 + PRIOR_MISSES + earlier) / (history + PRIOR_MISSES + PRIOR_PASSES + earlier);
        }
        chance < CHANCE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const PATIENCE: u64 = 5 * MINUTE;
    const START: u64 = 1_000 * MINUTE;

    /// Records one outcome per `pause`: `.` passes, `x` is a refusal and `!` a fault.
    fn streak(outcomes: &str, pause: u64) -> Streak {
        let mut streak = Streak::default();
        for (number, outcome) in (0..).zip(outcomes.chars()) {
            let now = Millis(START + number * pause);
            match outcome {
                '.' => streak.pass(now),
                _ => streak.miss(now, outcome == '!'),
            }
        }
        streak
    }

    fn is_incident(outcomes: &str, pause: u64, later: u64) -> bool {
        let streak = streak(outcomes, pause);
        streak.is_incident(streak.latest().plus(later), PATIENCE)
    }

    #[test]
    fn refusals_after_only_successes_are_an_incident_once_they_last() {
        assert!(is_incident(".....xxxxxx", MINUTE, 0));
        assert!(is_incident(&format!("{}xx", ".".repeat(30)), 6 * MINUTE, 0));
        assert!(!is_incident(".....xxxxxx", 1_000, PATIENCE), "one client has tried for a few seconds");
        assert!(!is_incident(".....xxxxxx.", MINUTE, 0));
    }

    #[test]
    fn refusals_of_a_handler_that_often_refuses_need_a_long_streak() {
        let history = "xxx.......".repeat(10);
        assert!(!is_incident(&format!("{history}xxxxxxx"), MINUTE, 0));
        assert!(is_incident(&format!("{history}xxxxxxxxxx"), MINUTE, 0));
    }

    #[test]
    fn burst_of_one_client_and_a_later_refusal_are_no_incident() {
        let mut streak = streak(&format!("{}xxxxxxxx", "x.........".repeat(20)), 1_000);
        let morning = streak.latest().plus(540 * MINUTE);
        streak.miss(morning, false);
        assert!(streak.is_surprising() && !streak.is_incident(morning, PATIENCE));
    }

    #[test]
    fn refusals_without_a_history_need_twenty() {
        assert!(!is_incident(&"x".repeat(19), MINUTE, 0));
        assert!(is_incident(&"x".repeat(20), MINUTE, 0));
    }

    #[test]
    fn one_fault_is_an_incident_only_for_a_rare_handler() {
        assert!(is_incident(".!", 24 * 60 * MINUTE, PATIENCE));
        assert!(!is_incident(".!", 24 * 60 * MINUTE, PATIENCE - 1));
        assert!(!is_incident("....!", 1_000, PATIENCE));
    }

    #[test]
    fn streak_without_further_misses_ends_after_three_pauses() {
        assert!(is_incident(".!!", 60 * MINUTE, 179 * MINUTE));
        assert!(!is_incident(".!!", 60 * MINUTE, 180 * MINUTE));
    }

    #[test]
    fn stray_refusals_are_no_incident_but_nightly_ones_are() {
        let history = ".".repeat(100);
        assert!(!is_incident(&format!("{history}xx"), 60 * MINUTE, 0));
        assert!(!is_incident(&format!("{history}xxxx"), 72 * 60 * MINUTE, 0));
        assert!(is_incident(&format!("{history}xxx"), 24 * 60 * MINUTE, 0));
        assert!(!is_incident(&format!("{history}xxx"), 24 * 60 * MINUTE, QUIET_MS_MAX));
    }

    #[test]
    fn long_incident_does_not_excuse_the_next() {
        let earlier = format!("{}{}.", ".".repeat(500), "x".repeat(5_000));
        assert!(is_incident(&format!("{earlier}xxxxxx"), MINUTE, 0));
    }

    #[test]
    fn pass_on_one_node_ends_the_earlier_misses_of_the_others() {
        let failing = streak(".xxxxxxxxxx", MINUTE);
        let passing = |minute| Streak { passes: 1, passed_at: START + minute * MINUTE + 1, ..Streak::default() };
        let joined = |minute| {
            let all = Streak::join(&[failing, passing(minute)]);
            (all.length, all.misses, all.first_at.saturating_sub(START) / MINUTE)
        };
        assert_eq!([joined(0), joined(7), joined(10)], [(10, 0, 1), (3, 7, 8), (0, 10, 0)]);
    }
}
