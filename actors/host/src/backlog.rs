//! The queue lengths that admission reads.

use std::sync::atomic::AtomicUsize;

use crate::event::HostEvent;

/// Counts of the inputs in a thread's channel.
#[derive(Debug, Default)]
pub(crate) struct ShardBacklog {
    /// Direct calls, including those in events.
    pub(crate) calls: AtomicUsize,
    pub(crate) events: AtomicUsize,
    /// Objects with stored turns that wait for their load.
    pub(crate) loads: AtomicUsize,
}

pub(crate) fn calls_in(events: &[HostEvent]) -> usize {
    events.iter().filter(|event| matches!(event, HostEvent::Call(_))).count()
}
