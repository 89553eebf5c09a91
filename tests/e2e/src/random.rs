//! Random numbers from a seed: a failing test prints it, and `E2E_SEED` repeats the choices (not the timing).

use std::time::{SystemTime, UNIX_EPOCH};

/// Splitmix64.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Takes the seed from `E2E_SEED` or the clock, and prints it.
    #[must_use]
    pub fn from_environment() -> Self {
        let told = std::env::var("E2E_SEED").ok().map(|seed| seed.parse().expect("E2E_SEED is a number"));
        let clock = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.subsec_nanos().into());
        let seed = told.unwrap_or_else(clock);
        crate::report(&format!("E2E_SEED={seed}"));
        Self(seed)
    }

    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self(seed)
    }

    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self(self.next())
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        let count = u64::try_from(all.len()).unwrap();
        all[usize::try_from(self.below(count)).unwrap()].clone()
    }

    /// Picks `count` elements in random order.
    pub fn some_of<T: Clone>(&mut self, all: &[T], count: usize) -> Vec<T> {
        let mut left = all.to_vec();
        let mut one = || left.swap_remove(usize::try_from(self.below(u64::try_from(left.len()).unwrap())).unwrap());
        (0..count).map(|_| one()).collect()
    }

    /// Returns text that compresses poorly.
    pub fn text(&mut self, length: usize) -> String {
        const SIGNS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let mut text = String::with_capacity(length + 10);
        while text.len() < length {
            let bits = self.next();
            // Each draw yields ten characters of six bits.
            text.extend((0..10).map(|sign| char::from(SIGNS[(bits >> (6 * sign) & 63) as usize])));
        }
        text.truncate(length);
        text
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
