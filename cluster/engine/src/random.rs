//! Random numbers for ids. Each thread has a generator that the operating system seeds.

use std::cell::RefCell;
use std::hash::{BuildHasher, Hasher, RandomState};

use abide_model::id::AwakeableToken;
use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

thread_local! {
    static SOURCE: RefCell<ChaCha8Rng> = RefCell::new(ChaCha8Rng::from_seed(seed()));
}

pub(crate) fn u64() -> u64 {
    SOURCE.with_borrow_mut(Rng::next_u64)
}

pub fn u128() -> u128 {
    (u128::from(u64()) << 64) | u128::from(u64())
}

/// Generates the token that the ids of an invocation's awakeables contain.
pub(crate) fn awakeable_token() -> Bytes {
    let token: AwakeableToken = u128().to_be_bytes();
    Bytes::copy_from_slice(&token)
}

/// Makes this thread's numbers deterministic.
#[cfg(feature = "testing")]
pub(crate) fn reseed(seed: u64) {
    SOURCE.set(ChaCha8Rng::seed_from_u64(seed));
}

fn seed() -> [u8; 32] {
    let mut seed = [0; 32];
    for part in seed.as_chunks_mut::<8>().0 {
        // The standard library's hash keys come from the operating system.
        *part = RandomState::new().build_hasher().finish().to_le_bytes();
    }
    seed
}
