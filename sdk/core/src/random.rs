//! Reproducible random numbers: the same for every execution of one invocation.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

pub(crate) struct Random(ChaCha8Rng);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::from_seed(expand(seed)))
    }

    /// Returns the generator of a step. Retries depend on its numbers, so this must never change.
    ///
    /// `occurrence` counts the steps of this name from 1, and the flow itself uses stream 0.
    pub(crate) fn of_step(seed: u64, name: &str, occurrence: u32) -> Self {
        const FNV_PRIME: u64 = 0x0100_0000_01b3;
        let seed = name.bytes().fold(seed, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME));
        let mut random = Self::new(seed);
        random.0.set_stream(occurrence.into());
        random
    }

    pub(crate) fn u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub(crate) fn u128(&mut self) -> u128 {
        (u128::from(self.u64()) << 64) | u128::from(self.u64())
    }

    /// In `0.0..1.0`.
    pub(crate) fn fraction(&mut self) -> f64 {
        f64::from(self.0.next_u32()) / (f64::from(u32::MAX) + 1.0)
    }
}

/// Expands a seed into a ChaCha key with PCG32 (XSH RR). Journals depend on the resulting numbers, so this must never
/// change.
fn expand(seed: u64) -> [u8; 32] {
    const MULTIPLIER: u64 = 6_364_136_223_846_793_005;
    const INCREMENT: u64 = 11_634_580_027_462_260_723;
    let mut state = seed;
    let mut key = [0; 32];
    for word in key.as_chunks_mut::<4>().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        let mixed = ((state ^ (state >> 18)) >> 27) as u32;
        *word = mixed.rotate_right((state >> 59) as u32).to_le_bytes();
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_for_a_seed_equal_those_of_released_builds() {
        for (seed, first, second) in [
            (0x0, 0xb585f767a79a3b6c, 0x7746a55fbad8c037b2fb0d3281e2a6e6),
            (0x2a, 0xae90bfb5395d5ba1, 0xf3453fc6257991886d71b708c5b6538c),
            (0xffffffffffffffff, 0xaf202386e3a73cae, 0x6da0df0397be2dd8617b5f2406581bdc),
        ] {
            let mut random = Random::new(seed);
            assert_eq!((random.u64(), random.u128()), (first, second), "seed {seed}");
        }
    }
}
