//! The error of a transaction.

use std::task::Poll;

use abide_model::protocol::Failure;
use abide_model::transaction::position_in;

use crate::calls::received;
use crate::calls::request::UNENCODABLE;
use crate::error::{AnyError, CallError, HandlerError, IntoTerminal, OrTerminal, Terminal};
use crate::transport::TransportError;

/// The error of a transaction. `?` converts it into a [`Terminal`].
///
/// A failed transaction changes nothing. It may have committed if the response was lost, if a result does not decode,
/// or if the awaiting flow was cancelled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct TransactionError {
    error: Box<CallError<AnyError>>,
    part: Option<u32>,
}

impl TransactionError {
    /// Returns the position of the failed part, from 0, or `None` if the error concerns the whole request.
    #[must_use]
    pub fn part(&self) -> Option<usize> {
        self.part.map(|position| position as usize)
    }

    /// Returns the error that the part's handler returned, if it decodes as `E`.
    ///
    /// Check [`TransactionError::part`] first if the errors of two parts have the same JSON.
    #[must_use]
    pub fn domain<E: HandlerError>(&self) -> Option<E> {
        let CallError::Domain(error) = &*self.error else { return None };
        error.decode()
    }

    /// HTTP-like code.
    #[must_use]
    pub fn code(&self) -> u16 {
        self.error.code()
    }

    /// Like [`CallError::taken_field`].
    #[must_use]
    pub fn taken_field(&self) -> Option<&str> {
        self.error.taken_field()
    }

    /// Returns the error in the form of a single call, for example to match [`CallError::OutcomeUnknown`].
    #[must_use]
    pub fn as_call_error(&self) -> &CallError<AnyError> {
        &self.error
    }

    pub(crate) fn of_failure(failure: &Failure) -> Self {
        Self { error: Box::new(CallError::from_failure(failure)), part: failure.part() }
    }

    /// Like [`TransactionError::of_failure`], in a flow. It is pending after a journal mismatch.
    pub(crate) fn received(failure: &Failure) -> Poll<Self> {
        received::call_error(failure).map(|error| Self { error: Box::new(error), part: failure.part() })
    }

    pub(super) fn of_transport(error: TransportError) -> Self {
        match error {
            TransportError::Failure(failure) => Self::of_failure(&failure),
            refusal => Self::of_call(refusal.into_call_error()),
        }
    }

    /// Converts an error without metadata, which names the part at the start of its message.
    pub(super) fn of_call(mut error: CallError<AnyError>) -> Self {
        let part = match &mut error {
            CallError::Rejected { message, .. }
            | CallError::Terminal { message, .. }
            | CallError::Overloaded { message, .. }
            | CallError::NotFound { message } => {
                // A request reports every invalid part as a fault of its own argument.
                if message.starts_with(UNENCODABLE) {
                    message.drain(..UNENCODABLE.len());
                }
                position_in(message)
            }
            CallError::Domain(_) | CallError::Deadlock { .. } | CallError::OutcomeUnknown(_) => None,
        };
        Self { error: Box::new(error), part }
    }

    pub(crate) fn invalid(message: String) -> Self {
        Self::of_call(CallError::Rejected { code: 400, message })
    }

    pub(super) fn unreadable(reason: &str) -> Self {
        Self::of_call(CallError::Terminal { code: 500, message: format!("the transaction committed, but {reason}") })
    }
}

#[diagnostic::do_not_recommend]
impl IntoTerminal for TransactionError {
    fn into_terminal(self) -> Terminal {
        (*self.error).into_terminal()
    }
}

impl<T> OrTerminal<T> for Result<T, TransactionError> {
    fn or_terminal(self) -> Result<T, Terminal> {
        self.map_err(Terminal::from)
    }
}
