//! Builds the reasons in the errors of remote stores.

use std::error::Error;

const REASON_CHARS_MAX: usize = 400;

/// Returns `error` and all its sources.
pub(super) fn sources<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Joins the messages of an error and its sources.
pub(super) fn causes(error: &(dyn Error + 'static)) -> String {
    Vec::from_iter(sources(error).map(ToString::to_string)).join(": ")
}

pub(super) fn shorten(reason: &str) -> String {
    reason.chars().filter(|char| !char.is_control()).take(REASON_CHARS_MAX).collect()
}
