//! The conversions behind `#[derive(HandlerError)]`. Not part of the public API.

use std::any::Any;
use std::convert::Infallible;

pub use crate::calls::TransactionError;
pub use crate::error::{CallError, HandlerError, Terminal};
pub use crate::flow::Elapsed;

/// No type implements this trait. It gives `?` a hint from the compiler.
#[diagnostic::on_unimplemented(
    label = "a call can also be cancelled or refused: add the variant `#[error(transparent)] Terminal(Terminal)` to your error enum"
)]
pub trait NeedsTerminalVariant {
    /// Rules out implementations.
    const IMPOSSIBLE: Infallible;
}

/// The error of a call on its way into the caller's error type `T`.
#[derive(Debug)]
#[must_use]
pub struct Conversion<T, E>(Result<T, CallError<E>>);

impl<T: 'static, E: HandlerError + 'static> Conversion<T, E> {
    /// Keeps a callee's error that is a `T` already.
    pub fn new(error: CallError<E>) -> Self {
        Self(take_domain(error))
    }

    /// Wraps a callee's error of the type `W`. Its own [`Terminal`] is left for [`Conversion::finish`], so that a flow
    /// finds every cancellation in the same variant.
    pub fn or_wrap<W: 'static>(self, variant: fn(W) -> T) -> Self {
        match self.0 {
            Err(CallError::Domain(own)) if own.__terminal().is_none() => {
                Self(take_domain(CallError::Domain(own)).map(variant))
            }
            other => Self(other),
        }
    }

    /// Puts any other failure into `variant`.
    pub fn finish(self, variant: fn(Terminal) -> T) -> T {
        self.0.unwrap_or_else(|error| variant(error.into()))
    }
}

/// Returns the callee's own error if it has the type `W`.
fn take_domain<W: 'static, E: 'static>(error: CallError<E>) -> Result<W, CallError<E>> {
    let CallError::Domain(own) = error else { return Err(error) };
    let mut slot = Some(own);
    let same = (&mut slot as &mut dyn Any).downcast_mut::<Option<W>>().and_then(Option::take);
    same.ok_or_else(|| CallError::Domain(slot.expect("only a `W` is taken")))
}

/// Converts the error of a transaction, whose parts have no common error type.
pub fn of_transaction<T: HandlerError>(error: TransactionError, variant: fn(Terminal) -> T) -> T {
    // Another type can have the same JSON, as two variants `Busy` have. The message starts with the name of the part.
    let message = error.to_string();
    let is_same = |own: &T| own.code() == error.as_call_error().code() && message.ends_with(&own.to_string());
    let own = error.domain::<T>().filter(is_same);
    own.unwrap_or_else(|| variant(error.into()))
}
