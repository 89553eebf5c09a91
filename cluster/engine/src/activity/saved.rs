//! Reports the habits of handlers, and carries them to the node's next process.
//!
//! Most incidents begin with a deploy, which restarts every node. The habits have only names, counts and times.

use prost::Message;

use super::{Activity, Habits, HabitsReport, HandlerName, lock};
use crate::clock;

/// A handler without any event for this many ms is forgotten, so that removed ones do not pile up.
const KEPT_MS: u64 = 90 * 86_400_000;

#[derive(Clone, PartialEq, Message)]
struct SavedHabits {
    #[prost(message, repeated, tag = "1")]
    handlers: Vec<HabitsReport>,
}

impl Activity {
    /// Returns the habits of all handlers and routes that have any. A handler's requests have a report of their own.
    pub(crate) fn report_habits(&self) -> Vec<HabitsReport> {
        let mut all: Vec<(HandlerName, Habits)> = Vec::new();
        for ((service, handler), recent) in &*lock(&self.handlers) {
            all.push((HandlerName::new(service, handler), lock(&recent.state).habits));
        }
        all.extend(lock(&self.requests).iter().map(|(name, requests)| (name.clone(), requests.habits())));

        let ahead = clock::ahead_of_steady(clock::wall());
        let known = all.into_iter().filter(|(_, habits)| *habits != Habits::default());
        let report = |(HandlerName { service, handler }, habits): (_, Habits)| HabitsReport {
            service,
            handler,
            habits: habits.shifted(ahead),
        };
        known.map(report).collect()
    }

    /// Encodes the habits for [`Activity::load_habits`].
    #[must_use]
    pub fn save_habits(&self) -> Vec<u8> {
        SavedHabits { handlers: self.report_habits() }.encode_to_vec()
    }

    /// Continues with the habits of an earlier process. Call it before any handler runs.
    ///
    /// # Errors
    /// The bytes do not decode.
    pub fn load_habits(&self, saved: &[u8]) -> Result<(), prost::DecodeError> {
        let now = clock::wall();
        for HabitsReport { service, handler, habits } in SavedHabits::decode(saved)?.handlers {
            if habits.latest().0.abs_diff(now.0) > KEPT_MS {
                continue;
            }
            let habits = habits.shifted(-clock::ahead_of_steady(now));
            if habits.admissions.latest().0 > 0 {
                self.requests_of(&service, &handler).set_habits(&habits);
            } else if let Some(recent) = self.of_unbound(&service, &handler) {
                lock(&recent.state).habits = habits;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn next_process_knows_the_calls_and_requests_of_a_handler() {
        let first = Activity::default();
        first.of("S", "h").answered(Duration::from_millis(40));
        first.requests_of("S", "h").answered(200);

        let next = Activity::default();
        next.load_habits(&first.save_habits()).unwrap();
        let habits: Vec<_> = next.report_habits().iter().map(|report| report.habits).collect();
        let habits = Habits::join(&habits);
        assert_eq!((habits.usual_ms.round() as u64, habits.admissions.passes), (40, 1));
        assert!(next.admitted_requests("S", "h").is_some() && next.admitted_requests("S", "other").is_none());
        assert!(next.load_habits(b"\xff").is_err());
    }
}
