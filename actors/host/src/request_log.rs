//! Debug lines along the life of a request.
//!
//! A line names the invocation, its service and its handler. It never has a key, a payload, a header or the message of
//! a failure, because these may be personal data. A disabled line costs one comparison.

use abide_model::command::Target;
use abide_model::id::InvocationId;
use tracing::Level;

/// The target of all these lines, so that one directive of a filter selects them.
const TARGET: &str = "abide::request";

/// Returns whether any debug line is enabled. Check it before work that only a line needs.
#[must_use]
#[inline]
pub fn may_be_enabled() -> bool {
    Level::DEBUG <= tracing::level_filters::LevelFilter::current()
}

/// A point in the life of a request.
#[derive(Clone, Copy)]
pub enum RequestStage {
    /// This node has assigned its id.
    Received {
        is_send: bool,
    },
    /// It is in the log, or an earlier request with the same id is.
    Accepted {
        is_duplicate: bool,
    },
    /// Only the attempts of flows have a number.
    AttemptStarted {
        attempt: Option<u32>,
    },
    AttemptFailed {
        attempt: Option<u32>,
        code: u32,
    },
    Suspended {
        attempt: u32,
    },
    /// `code` is 200 for a success.
    Completed {
        code: u32,
    },
    DeadLetter {
        code: u32,
    },
}

impl RequestStage {
    /// Logs that `invocation` of `target` has reached this stage.
    #[inline]
    pub fn log(self, invocation: InvocationId, target: Option<&Target>) {
        if may_be_enabled() {
            self.write(invocation, target.map(|target| (target.service.as_str(), target.handler.as_str())));
        }
    }

    /// Like [`RequestStage::log`], with the names of the target.
    #[inline]
    pub fn log_named(self, invocation: InvocationId, service: &str, handler: &str) {
        if may_be_enabled() {
            self.write(invocation, Some((service, handler)));
        }
    }

    #[cold]
    fn write(self, invocation: InvocationId, names: Option<(&str, &str)>) {
        let (service, handler) = names.unzip();
        let (message, attempt, code) = match self {
            Self::Received { is_send: false } => ("received a call", None, None),
            Self::Received { is_send: true } => ("received a send", None, None),
            Self::Accepted { is_duplicate: false } => ("accepted", None, None),
            Self::Accepted { is_duplicate: true } => ("joined an earlier request", None, None),
            Self::AttemptStarted { attempt } => ("attempt started", attempt, None),
            Self::AttemptFailed { attempt, code } => ("attempt failed", attempt, Some(code)),
            Self::Suspended { attempt } => ("suspended", Some(attempt), None),
            Self::Completed { code } => ("completed", None, Some(code)),
            Self::DeadLetter { code } => ("stored as a dead letter", None, Some(code)),
        };
        tracing::debug!(target: TARGET, %invocation, service, handler, attempt, code, "{message}");
    }
}

/// Logs a response of the ingress. A request that is refused early has no invocation.
pub fn log_response(invocation: Option<&str>, status: u16) {
    tracing::debug!(target: TARGET, invocation = invocation.map(tracing::field::display), status, "answered");
}
