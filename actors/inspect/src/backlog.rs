//! Measures the work that waits for a handler.

use std::ops::ControlFlow;

use abide_model::table::key::KeyWriter;
use abide_model::table::{Counts, StatusKind, Table};
use abide_model::view::{RawView, ReadError, View};

/// Counts the unfinished invocations of a handler, without those that wait for a time or an event. The count may end at
/// `limit`, which also bounds the rows that are read.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn due_invocations(view: &dyn RawView, service: &str, handler: &str, limit: u64) -> Result<u64, ReadError> {
    let mut count = 0;
    for status in [StatusKind::Running, StatusKind::BackingOff, StatusKind::Paused, StatusKind::Queued] {
        let mut prefix = KeyWriter::new(Counts::TAG);
        prefix.u8(status as u8);
        prefix.text(service);
        prefix.text(handler);
        let (from, to) = prefix.prefix_bounds();
        view.scan_bytes::<Counts>(&from, &to, &mut |_, row| {
            count += row.count;
            if count < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    Ok(count)
}
