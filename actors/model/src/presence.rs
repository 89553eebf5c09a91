//! The limits and ids of members. [`crate::occupancy`] has the only stored part of presence.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};

/// Maximum number of members per handler and key.
pub const MEMBERS_MAX: usize = 1_000;
/// Maximum size of the JSON of a member's value, and of its info, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 10;
/// Size of the hash in a member's id, in bytes.
const ID_BYTES: usize = 16;

/// Returns the id of the member that `caller` joins with `secret`. Other members see the id, but cannot act under it.
#[must_use]
pub fn member_id(secret: &[u8], caller: &str) -> String {
    let hash = Sha256::new().chain_update(Sha256::digest(secret)).chain_update(caller).finalize();
    URL_SAFE_NO_PAD.encode(&hash[..ID_BYTES])
}
