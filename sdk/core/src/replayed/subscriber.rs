//! Drops the log lines of replayed code, whichever subscriber the program has installed.
//!
//! Spans pass, because a span that begins in a replay also encloses the new code after it.
//!
//! The wrapper cannot forward a downcast, which `tracing-opentelemetry` needs to give a span its parent. A program's own
//! subscriber thus stays unwrapped for requests that have a `traceparent`.

use std::cell::Cell;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use abide_model::protocol::Header;
use abide_model::trace::TRACEPARENT;
use tracing::dispatcher::{self, DefaultGuard};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, NoSubscriber};
use tracing::{Dispatch, Event, Metadata, Subscriber};
use tracing_core::span::Current;

use super::is_replaying;

/// A log filter shows the lines of replayed code if it enables this target at the level `trace`.
const REPLAY_TARGET: &str = "abide::replay";

/// The crates that can log during the poll of a flow. Their lines concern the replay itself.
const OWN_CRATES: [&str; 3] = ["abide_sdk", "abide_host", "abide_engine"];

static IS_ABIDE_SUBSCRIBER: AtomicBool = AtomicBool::new(false);

/// Records that Abide has installed the process's subscriber, so no library needs to downcast it.
pub fn note_abide_subscriber() {
    IS_ABIDE_SUBSCRIBER.store(true, Ordering::Relaxed);
}

/// The subscriber for the replayed code of one attempt. An attempt that replays nothing never creates it.
#[derive(Default)]
pub(super) enum LazySubscriber {
    #[default]
    Undecided,
    /// The program has no subscriber, its filter shows replayed lines, or it may link its spans to a trace.
    Unneeded,
    Ready(Dispatch),
}

impl LazySubscriber {
    /// Makes it the subscriber of this thread until the guard is dropped.
    pub(super) fn install(&mut self, headers: &[Header]) -> Option<DefaultGuard> {
        if matches!(self, Self::Undecided) {
            let current = dispatcher::get_default(Dispatch::clone);
            let is_traced = headers.iter().any(|header| header.key.eq_ignore_ascii_case(TRACEPARENT));
            let may_link_spans = is_traced && !IS_ABIDE_SUBSCRIBER.load(Ordering::Relaxed);
            let is_needed = !current.is::<NoSubscriber>() && !may_link_spans && !shows_replays();
            *self = if is_needed { Self::Ready(without_replays(current)) } else { Self::Unneeded };
        }
        let Self::Ready(dispatch) = self else { return None };
        Some(dispatcher::set_default(dispatch))
    }
}

/// Logs a line under [`REPLAY_TARGET`], and returns whether the subscriber has read it.
///
/// `tracing::enabled!` cannot replace this, because it may return `true` although the filter of every layer refuses.
fn shows_replays() -> bool {
    struct Notice(Cell<bool>);

    impl fmt::Display for Notice {
        fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            self.0.set(true);
            formatter.write_str("the log includes the replayed code of this attempt")
        }
    }

    let notice = Notice(Cell::new(false));
    tracing::trace!(target: REPLAY_TARGET, "{notice}");
    notice.0.get()
}

/// Wraps `inner`. Reuses the latest wrapper, because each new `Dispatch` visits all log statements of the process.
fn without_replays(inner: Dispatch) -> Dispatch {
    static LATEST: Mutex<Option<(String, Dispatch)>> = Mutex::new(None);

    // `Dispatch` has no equality, but prints the address of its subscriber. The wrapper keeps that address in use.
    let address = format!("{inner:?}");
    let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
    latest.take_if(|(known, _)| *known != address);
    let (_, wrapper) = latest.get_or_insert_with(|| (address, Dispatch::new(ReplayFilter(inner))));
    wrapper.clone()
}

struct ReplayFilter(Dispatch);

fn is_dropped(metadata: &Metadata<'_>) -> bool {
    let krate = metadata.target().split("::").next().unwrap_or_default();
    !metadata.is_span() && is_replaying() && !OWN_CRATES.contains(&krate)
}

impl Subscriber for ReplayFilter {
    /// Any other answer would make every thread ask the subscriber at each disabled statement.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.0.register_callsite(metadata)
    }

    /// The process uses the highest hint, and the inner subscriber gives its own.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !is_dropped(metadata) && self.0.enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if !is_dropped(event.metadata()) {
            self.0.event(event);
        }
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        self.0.new_span(attributes)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.0.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.0.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.0.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.0.try_close(span)
    }

    fn current_span(&self) -> Current {
        self.0.current_span()
    }
}
