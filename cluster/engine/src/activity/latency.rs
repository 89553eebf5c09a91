//! A histogram of durations that is small enough to keep one per handler and minute.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Counts per class, from the lowest class in use to the highest. Each doubling of microseconds has four classes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Latencies {
    first: u8,
    counts: Vec<u32>,
}

impl Latencies {
    pub(super) fn from_classes(counts: Vec<u32>) -> Self {
        Self { first: 0, counts }
    }

    /// Returns the counts from class 0 on.
    pub(super) fn by_class(mut self) -> Vec<u32> {
        self.count(0, 0);
        self.counts
    }

    pub(super) fn record(&mut self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(4);
        let doublings = micros.ilog2();
        let class = u64::from(4 * doublings) + ((micros >> (doublings - 2)) & 3);
        self.count(u8::try_from(class).unwrap_or(u8::MAX), 1);
    }

    pub(super) fn add(&mut self, other: &Self) {
        other.classes().for_each(|(class, count)| self.count(class, count));
    }

    fn classes(&self) -> impl Iterator<Item = (u8, u32)> {
        (self.first..=u8::MAX).zip(self.counts.iter().copied())
    }

    fn count(&mut self, class: u8, count: u32) {
        if self.counts.is_empty() {
            self.first = class;
        } else if class < self.first {
            self.counts.splice(..0, (class..self.first).map(|_| 0));
            self.first = class;
        }
        let index = usize::from(class - self.first);
        if index >= self.counts.len() {
            self.counts.resize(index + 1, 0);
        }
        self.counts[index] = self.counts[index].saturating_add(count);
    }

    /// Returns the middle of the quantile's class, which is at most 12.5 % off. Returns `None` for an empty histogram.
    pub(super) fn quantile_ms(&self, part: f64) -> Option<f64> {
        let mut left = part * self.classes().map(|(_, count)| f64::from(count)).sum::<f64>();
        let (class, _) = self.classes().find(|(_, count)| {
            left -= f64::from(*count);
            *count > 0 && left <= 0.0
        })?;
        Some(f64::from(class / 4).exp2() * (1.125 + f64::from(class % 4) / 4.0) / 1_000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn merged_quantiles_are_near_the_exact_ones(samples in proptest::collection::vec((4..4_000_u32, 0..20), 1..200)) {
            let mut micros: Vec<u32> = samples.into_iter().map(|(digits, shift)| digits << shift).collect();
            let mut nodes = [Latencies::default(), Latencies::default()];
            assert_eq!(nodes[0].quantile_ms(0.5), None);
            for (number, took) in micros.iter().enumerate() {
                nodes[number % 2].record(Duration::from_micros((*took).into()));
            }
            let [mut all, other] = nodes;
            all.add(&Latencies::from_classes(other.by_class()));
            micros.sort_unstable();
            for (part, exact) in [(0.5, micros[(micros.len() - 1) / 2]), (1.0, micros[micros.len() - 1])] {
                assert!((all.quantile_ms(part).unwrap() * 1_000.0 / f64::from(exact) - 1.0).abs() < 0.126);
            }
        }
    }
}
