//! Names the running invocation in log lines.
//!
//! The node's own formatter reads a thread-local value, because a `tracing` span would format the ids for every turn. A
//! program with its own subscriber receives them as a span.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;

use abide_model::id::InvocationId;
use abide_model::protocol::Header;
use abide_model::trace::TraceParent;

/// The target of the `tracing` span around handler code.
pub const LOG_SPAN_TARGET: &str = "abide::invocation";

thread_local! {
    static CURRENT: Cell<Option<LogIds>> = const { Cell::new(None) };
}

/// The ids for the log lines of an invocation.
#[derive(Clone, Copy, Debug)]
pub struct LogIds {
    pub invocation: InvocationId,
    /// The invocation's `traceparent`, sampled or not.
    pub trace: Option<TraceParent>,
}

impl LogIds {
    /// Returns the ids of the invocation that runs on this thread.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.get()
    }
}

pub(crate) struct LogScope {
    ids: LogIds,
    span: tracing::Span,
}

impl LogScope {
    pub(crate) fn new(invocation: InvocationId, headers: &[Header]) -> Self {
        let trace = TraceParent::of(headers);
        let span = tracing::info_span!(
            target: LOG_SPAN_TARGET,
            "invocation",
            invocation_id = %invocation,
            trace_id = trace.map(|parent| tracing::field::display(parent.trace)),
        );
        Self { ids: LogIds { invocation, trace }, span }
    }

    /// Returns the scope in which this thread runs, so that another thread can continue it.
    pub(crate) fn current() -> Option<Self> {
        LogIds::current().map(|ids| Self { ids, span: tracing::Span::current() })
    }

    /// Runs `code`, which must catch the panics of handlers.
    pub(crate) fn run<T>(&self, code: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self.ids));
        let result = self.span.in_scope(code);
        CURRENT.set(outer);
        result
    }

    /// Runs each poll of `task` in the scope.
    pub(crate) async fn around<F: Future>(&self, mut task: Pin<&mut F>) -> F::Output {
        poll_fn(|cx| self.run(|| task.as_mut().poll(cx))).await
    }
}
