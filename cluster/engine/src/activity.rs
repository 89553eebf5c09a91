//! Handler statistics for the last few minutes: completions, failures and request latency. They are available without Prometheus.
//!
//! Time is divided into slots, and the oldest slot is overwritten. Each node counts the invocations it led and the requests it
//! received, so the sum over all nodes covers the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_api::Activity as Document;
use abide_model::id::Millis;
use prost::Message;

use crate::clock;

/// Bucket bounds of the duration histograms. A single step takes about 100 µs, a request under load a few ms.
pub const SECONDS_BUCKETS: &[f64] =
    &[50e-6, 100e-6, 200e-6, 500e-6, 1e-3, 2e-3, 5e-3, 10e-3, 20e-3, 50e-3, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];

const SLOT: Duration = Duration::from_secs(10);
const SLOTS: usize = 30;
/// One latency class per bucket bound, plus one above the last.
const CLASSES: usize = SECONDS_BUCKETS.len() + 1;

/// Recent statistics of all handlers of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Activity(Arc<Mutex<RecentByHandler>>);

/// Keyed by service and handler.
type RecentByHandler = BTreeMap<(String, String), Arc<Recent>>;

/// Recent statistics of one handler.
#[derive(Default)]
pub struct Recent(Mutex<SlotRing>);

#[derive(Default)]
struct SlotRing {
    slots: [ActivitySlot; SLOTS],
    /// The slot that was written last, counted from the clock's origin.
    last: u64,
}

#[derive(Clone, Copy, Default)]
struct ActivitySlot {
    ended: u32,
    failed: u32,
    answers: [u32; CLASSES],
}

/// The statistics of one handler, as sent between nodes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HandlerActivity {
    #[prost(string, tag = "1")]
    pub(crate) service: String,
    #[prost(string, tag = "2")]
    pub(crate) handler: String,
    /// Invocations that ended in each slot, the oldest first.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) ended: Vec<u32>,
    /// Failed invocations in each slot.
    #[prost(uint32, repeated, tag = "4")]
    pub(crate) failed: Vec<u32>,
    /// Request counts per bucket of [`SECONDS_BUCKETS`].
    #[prost(uint32, repeated, tag = "5")]
    pub(crate) answers: Vec<u32>,
}

impl Activity {
    fn all(&self) -> MutexGuard<'_, RecentByHandler> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn of(&self, service: &str, handler: &str) -> Arc<Recent> {
        Arc::clone(self.all().entry((service.to_owned(), handler.to_owned())).or_default())
    }

    /// Returns the statistics of all handlers with recent activity.
    pub(crate) fn report(&self) -> Vec<HandlerActivity> {
        let now = clock::steady();
        let all = self.all();
        let report = all.iter().filter_map(|((service, handler), recent)| {
            let report = recent.report(now)?;
            Some(HandlerActivity { service: service.clone(), handler: handler.clone(), ..report })
        });
        report.collect()
    }
}

impl Recent {
    pub(crate) fn ended(&self, success: bool) {
        let mut window = self.at(clock::steady());
        let slot = window.current();
        slot.ended += 1;
        slot.failed += u32::from(!success);
    }

    pub(crate) fn answered(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        let class = SECONDS_BUCKETS.iter().position(|bound| seconds <= *bound).unwrap_or(CLASSES - 1);
        self.at(clock::steady()).current().answers[class] += 1;
    }

    /// Locks the window and clears its expired slots.
    fn at(&self, now: Millis) -> MutexGuard<'_, SlotRing> {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let number = now.0 / Millis::of(SLOT);
        let passed = number.saturating_sub(window.last).min(SLOTS as u64);
        for slot in 0..passed {
            window.slots[slot_index(number - slot)] = ActivitySlot::default();
        }
        window.last = window.last.max(number);
        window
    }

    fn report(&self, now: Millis) -> Option<HandlerActivity> {
        let window = self.at(now);
        let slots: Vec<_> =
            (0..SLOTS as u64).rev().map(|age| window.slots[slot_index(window.last + SLOTS as u64 - age)]).collect();
        drop(window);
        let mut answers = vec![0; CLASSES];
        for slot in &slots {
            answers.iter_mut().zip(slot.answers).for_each(|(all, some)| *all += some);
        }
        let report = HandlerActivity {
            ended: slots.iter().map(|slot| slot.ended).collect(),
            failed: slots.iter().map(|slot| slot.failed).collect(),
            answers,
            ..HandlerActivity::default()
        };
        let is_active = report.ended.iter().chain(&report.answers).any(|count| *count > 0);
        is_active.then_some(report)
    }
}

fn slot_index(number: u64) -> usize {
    usize::try_from(number % SLOTS as u64).unwrap_or_default()
}

impl SlotRing {
    fn current(&mut self) -> &mut ActivitySlot {
        &mut self.slots[slot_index(self.last)]
    }
}

impl HandlerActivity {
    /// Adds another node's statistics. Other builds may report lists of different lengths.
    pub(crate) fn add(&mut self, other: &Self) {
        let sum = |all: &mut Vec<u32>, more: &[u32]| {
            all.resize(all.len().max(more.len()), 0);
            all.iter_mut().zip(more).for_each(|(all, more)| *all = all.saturating_add(*more));
        };
        sum(&mut self.ended, &other.ended);
        sum(&mut self.failed, &other.failed);
        sum(&mut self.answers, &other.answers);
    }

    pub(crate) fn document(self) -> Document {
        Document {
            slot_ms: Millis::of(SLOT),
            answered_p50_ms: quantile(&self.answers, 0.5),
            answered_p99_ms: quantile(&self.answers, 0.99),
            ended: self.ended,
            failed: self.failed,
        }
    }
}

/// Estimates a latency quantile in ms by linear interpolation. Returns `None` if there were no requests.
fn quantile(answers: &[u32], part: f64) -> Option<f64> {
    let wanted = part * f64::from(answers.iter().sum::<u32>());
    let (mut below, mut from) = (0.0, 0.0);
    for (class, count) in answers.iter().enumerate().filter(|(_, count)| **count > 0) {
        let count = f64::from(*count);
        from = class.checked_sub(1).map_or(0.0, |before| SECONDS_BUCKETS[before.min(CLASSES - 2)]);
        // The last class has no upper bound, so use its lower bound.
        let to = SECONDS_BUCKETS.get(class).copied().unwrap_or(from);
        if below + count >= wanted {
            return Some(1_000.0 * (from + (to - from) * (wanted - below) / count));
        }
        below += count;
    }
    (below > 0.0).then_some(1_000.0 * from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_slots_are_cleared() {
        let recent = Recent::default();
        let slot = |number: u64| Millis(number * 10_000 + 5);
        for number in [100, 101, 101, 129] {
            recent.at(slot(number)).current().ended += 1;
        }
        let ended = |number| recent.report(slot(number)).map(|report| report.ended);
        let mut expected = vec![0; SLOTS];
        (expected[0], expected[1], expected[29]) = (1, 2, 1);
        assert_eq!(ended(129), Some(expected));
        assert_eq!(ended(131).unwrap()[..27], [0; 27]);
        assert_eq!(ended(131).unwrap()[27..], [1, 0, 0]);
        assert_eq!(ended(500), None);
    }

    #[test]
    fn quantile_falls_in_matching_bucket() {
        let mut answers = vec![0; CLASSES];
        assert_eq!(quantile(&answers, 0.5), None);
        // 99 within 1 ms, and one that took a minute.
        (answers[4], answers[CLASSES - 1]) = (99, 1);
        let ms = |part| quantile(&answers, part).unwrap();
        assert!((0.5..=1.0).contains(&ms(0.5)) && (0.9..=1.0).contains(&ms(0.99)), "{} {}", ms(0.5), ms(0.99));
        assert!((ms(1.0) - 10_000.0).abs() < 1e-6);
    }
}
