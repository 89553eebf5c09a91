//! Chooses the seed of a world.

use crate::random;

/// The environment variable that repeats a failed run.
pub(super) const VARIABLE: &str = "ABIDE_SEED";

/// Returns the seed from the environment, or else `given`, or else a random one.
pub(super) fn choose(given: Option<u64>) -> u64 {
    match std::env::var(VARIABLE) {
        Ok(text) => match text.trim().parse() {
            Ok(seed) => seed,
            Err(error) => panic!("{VARIABLE} is a number from 0 to {}, not `{text}`: {error}", u64::MAX),
        },
        Err(_) => given.unwrap_or_else(random::u64),
    }
}
