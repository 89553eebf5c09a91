//! The random source of a shard: fresh invocation ids and the jitter of retries.

use std::cell::RefCell;
use std::hash::{BuildHasher, Hasher, RandomState};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// A seeded source, used by one thread.
pub(crate) struct SeededRandom(RefCell<ChaCha8Rng>);

impl SeededRandom {
    /// Without a `seed`, the operating system provides one.
    pub(crate) fn new(seed: Option<u64>, shard: usize) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(shard as u64).to_le_bytes());
        for part in bytes[8..].as_chunks_mut::<8>().0 {
            let word = seed.unwrap_or_else(|| RandomState::new().build_hasher().finish());
            *part = word.to_le_bytes();
        }
        Self(RefCell::new(ChaCha8Rng::from_seed(bytes)))
    }

    pub(crate) fn u64(&self) -> u64 {
        self.0.borrow_mut().next_u64()
    }

    pub(crate) fn u128(&self) -> u128 {
        (u128::from(self.u64()) << 64) | u128::from(self.u64())
    }

    /// Returns a uniform value in `0.0..1.0`.
    pub(crate) fn fraction(&self) -> f64 {
        /// 2^53, up to which an f64 represents integers exactly.
        const STEPS: f64 = 9_007_199_254_740_992.0;
        #[expect(clippy::cast_precision_loss, reason = "53 bits fit")]
        let part = (self.u64() >> 11) as f64;
        part / STEPS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_depend_on_seed_and_shard() {
        assert_eq!(SeededRandom::new(Some(1), 0).u128(), SeededRandom::new(Some(1), 0).u128());
        assert_ne!(SeededRandom::new(Some(1), 0).u128(), SeededRandom::new(Some(1), 1).u128());
        assert_ne!(SeededRandom::new(None, 0).u128(), SeededRandom::new(None, 0).u128());
    }

    #[test]
    fn fractions_stay_below_one() {
        let random = SeededRandom::new(Some(7), 0);
        assert!((0..10_000).map(|_| random.fraction()).all(|part| (0.0..1.0).contains(&part)));
    }
}
