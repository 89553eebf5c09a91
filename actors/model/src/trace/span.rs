//! Spans as the node reports them. They have no field for payloads, headers or error messages.

use super::{SpanId, TraceContext, TraceId};
use crate::command::{Outcome, OutcomeKind, Target};
use crate::id::InvocationId;

/// Longest key or operation name in a span, in bytes.
const TEXT_BYTES_MAX: usize = 128;

/// A span that ends when it is reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    pub trace: TraceId,
    pub id: SpanId,
    pub parent: Option<SpanId>,
    pub kind: SpanKind,
    /// In µs since the Unix epoch.
    pub start_us: u64,
    pub outcome: SpanOutcome,
    /// Absent for a request that received no id.
    pub invocation: Option<InvocationId>,
    pub service: String,
    pub handler: String,
    pub key: Option<String>,
    pub part: Option<SpanPart>,
}

/// The place of a span's invocation in its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanPart {
    pub transaction: InvocationId,
    pub position: u32,
}

impl Span {
    /// Returns the span of an invocation that began when its trace entered the cluster.
    #[must_use]
    pub fn invocation(context: TraceContext, id: InvocationId, target: Option<&Target>, outcome: SpanOutcome) -> Self {
        Self {
            trace: context.trace(),
            id: context.invocation_span(id),
            parent: context.parent(),
            kind: SpanKind::Invocation { one_way: false },
            start_us: context.entered_us,
            outcome,
            invocation: Some(id),
            service: target.map(|target| target.service.clone()).unwrap_or_default(),
            handler: target.map(|target| target.handler.clone()).unwrap_or_default(),
            key: target.and_then(|target| target.key.as_deref()).map(shortened),
            part: target
                .and_then(|target| target.part.as_ref())
                .map(|part| SpanPart { transaction: part.transaction_id(id), position: part.position }),
        }
    }

    /// Converts the span into one of its children. Log time has whole milliseconds, so the child starts no earlier than
    /// it.
    #[must_use]
    pub fn into_child(self, id: SpanId, kind: SpanKind, start_us: u64) -> Self {
        Self { id, parent: Some(self.id), kind, start_us: start_us.max(self.start_us), ..self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// An HTTP request to the ingress. It has no status if the client left first.
    Request {
        method: String,
        send: bool,
        status: Option<u16>,
    },
    Invocation {
        one_way: bool,
    },
    /// One run of the handler's code. Runs of turns have no number.
    Attempt {
        number: Option<u32>,
    },
    Step {
        name: String,
    },
    /// A call of `Service/handler`, as the caller sees it.
    Call {
        callee: String,
    },
    Sleep {
        name: String,
    },
    /// The wait for a delayed start.
    Delay,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanOutcome {
    Success,
    /// Holds the failure's code.
    Failure(u32),
    Suspended,
    /// Ended without a result, for example by a new leader, an operator or the end of the invocation.
    Interrupted,
    /// Answered by an earlier invocation with the same id.
    Duplicate,
    /// Reported at its start, because [`OPEN_SPANS_MAX`](super::OPEN_SPANS_MAX) spans were open.
    Unmeasured,
}

impl From<&Outcome> for SpanOutcome {
    fn from(outcome: &Outcome) -> Self {
        match &outcome.kind {
            Some(OutcomeKind::Failure(failure)) => Self::Failure(failure.code),
            Some(OutcomeKind::Success(_)) | None => Self::Success,
        }
    }
}

/// Cuts a user's text to the length that spans keep.
#[must_use]
pub fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
