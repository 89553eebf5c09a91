//! Reports the errors and losses of the values that a rehearsal decodes.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::json::losses::Loss;
use crate::redact::{checking, for_report, is_checking};

thread_local! {
    /// The first decoding error since [`first_undecoded`] began.
    static UNDECODED: RefCell<Option<String>> = const { RefCell::new(None) };
    static LOSSES: RefCell<BTreeSet<Loss>> = const { RefCell::new(BTreeSet::new()) };
}

/// Runs `work`, and also returns the losses of the arguments and results that it decodes. `work` must not panic.
pub fn decoding_losses<T>(work: impl FnOnce() -> T) -> (T, BTreeSet<Loss>) {
    let result = checking(work);
    (result, LOSSES.take())
}

/// Calls `find` only inside [`decoding_losses`].
#[inline]
pub(crate) fn record_losses(json: &[u8], find: fn(&[u8]) -> BTreeSet<Loss>) {
    if is_checking() && !json.is_empty() {
        let found = find(json);
        LOSSES.with_borrow_mut(|losses| losses.extend(found));
    }
}

/// Runs `work`, and also returns the first error from decoding a result, a signal or a promise.
///
/// A flow receives most of these errors as a `Terminal`, so its rehearsal does not fail.
pub fn first_undecoded<T>(work: impl FnOnce() -> T) -> (T, Option<String>) {
    UNDECODED.set(None);
    let result = work();
    (result, UNDECODED.take())
}

/// Records a decoding error for [`first_undecoded`], and returns its text.
#[cold]
pub(crate) fn undecoded(error: &serde_json::Error) -> String {
    let reason = error.to_string();
    UNDECODED.with_borrow_mut(|first| {
        first.get_or_insert_with(|| for_report(reason.clone()));
    });
    reason
}
