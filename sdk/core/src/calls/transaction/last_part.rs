//! Derives keys that come late in the order in which transactions take their objects.

use abide_model::id::PartitionKey;

/// The start of the highest 1,024th of all hashes. Users store the derived keys, so this value must never change.
const LATE_HASH_MIN: u64 = 0xFFC0_0000_0000_0000;

/// Returns a key for a busy object that makes it the last part of nearly every transaction.
///
/// The parts of a transaction run in the order of their keys' hashes. An earlier part holds its key until the last one
/// has committed, but many last parts share one commit. An object that most transactions change, such as the account
/// that collects all fees, therefore completes several times as many of them if it comes last.
///
/// ```
/// # extern crate abide_sdk as abide;
/// assert_eq!(abide::client::last_part_key("fees"), "fees-152");
/// ```
///
/// The key is `name`, a hyphen, and the lowest number with which it sorts after 99.9 % of all keys. **It is the same in
/// every release**, so you can store it, or copy it into a client in another language. The search computes about 1,000
/// hashes, so keep the result instead of calling this function for each request.
///
/// The key names another object than `name` does, so move the state of an existing object yourself. All such keys
/// share the last partition. If a transaction has two of them, only one can be last.
#[must_use]
pub fn last_part_key(name: &str) -> String {
    let mut number = 0_u64;
    loop {
        let key = format!("{name}-{number}");
        if PartitionKey::of(&key).0 >= LATE_HASH_MIN {
            return key;
        }
        number += 1;
    }
}
