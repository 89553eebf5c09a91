//! The conversions behind `#[derive(HandlerError)]`. Not part of the public API.

use std::any::Any;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::mem::discriminant;

use serde::de::DeserializeOwned;
pub use serde_json::Result as JsonResult;
use serde_json::de::SliceRead;
use serde_json::value::RawValue;
use serde_json::{Deserializer, Serializer};

pub use crate::calls::TransactionError;
use crate::calls::received;
pub use crate::error::{CallError, HandlerError, StoredError, Terminal};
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
    let own = match error.as_call_error() {
        CallError::Domain(error) => received::transaction_error(error),
        _ => None,
    };
    own.unwrap_or_else(|| variant(error.into()))
}

/// Converts a [`Terminal`], which may stand for the error of an attached handler.
pub fn of_terminal<T: HandlerError>(error: Terminal, variant: fn(Terminal) -> T) -> T {
    received::attached_error(&error).unwrap_or_else(|| variant(error))
}

/// Returns the error, if it is a `W` that belongs into a `transparent` variant. See [`Conversion::or_wrap`].
#[must_use]
pub fn identify_wrapped<W: HandlerError>(stored: StoredError<'_>) -> Option<W> {
    // The types of the library accept the errors of any handler.
    stored.identify::<W>().filter(|own| !W::__IS_FIXED && own.__terminal().is_none())
}

/// Returns whether two errors are the same variant. Structs always are.
pub fn has_same_variant<T>(one: &T, other: &T) -> bool {
    discriminant(one) == discriminant(other)
}

/// Returns the JSON that `write` produces.
pub fn write_exact(write: impl FnOnce(&mut Serializer<Vec<u8>>) -> JsonResult<()>) -> Option<String> {
    let mut output = Serializer::new(Vec::new());
    write(&mut output).ok()?;
    String::from_utf8(output.into_inner()).ok()
}

/// Decodes an exact form with `read`.
///
/// # Errors
/// The form does not fit the type.
pub fn read_exact<T>(
    exact: &str,
    read: impl FnOnce(&mut Deserializer<SliceRead<'_>>) -> JsonResult<T>,
) -> JsonResult<T> {
    read(&mut Deserializer::from_slice(exact.as_bytes()))
}

/// Decodes the exact form of a type without a mirror, which is its JSON.
///
/// # Errors
/// The form does not fit the type.
pub fn read_json<T: DeserializeOwned>(exact: &str) -> JsonResult<T> {
    serde_json::from_slice(exact.as_bytes())
}

/// Tests whether the only field of a variant is an error itself. Call `inner_error` on a reference to it.
#[derive(Debug)]
pub struct FieldOf<T>(pub PhantomData<T>);

/// The methods of an error inside a variant, for code that cannot name the bound `T: HandlerError`.
#[derive(Debug)]
pub struct InnerError<T> {
    /// Returns the exact form of the variant with this name.
    pub wrap: fn(&str, &T) -> Option<String>,
    /// Reads the result of [`unwrap_exact`].
    pub from_exact: fn(&str) -> JsonResult<T>,
    /// Compares the variants of two inner errors.
    pub has_variant_of: fn(&T, &T) -> bool,
}

/// Method resolution prefers this trait to [`ValueField`].
pub trait ErrorField<T> {
    /// Returns the methods of the error.
    fn inner_error(&self) -> Option<InnerError<T>>;
}

impl<T: HandlerError> ErrorField<T> for FieldOf<T> {
    fn inner_error(&self) -> Option<InnerError<T>> {
        Some(InnerError { wrap: wrap_exact, from_exact: T::__from_exact, has_variant_of: T::__has_variant_of })
    }
}

/// The fallback of [`ErrorField`].
pub trait ValueField<T> {
    /// Returns `None`.
    fn inner_error(&self) -> Option<InnerError<T>> {
        None
    }
}

impl<T> ValueField<T> for &FieldOf<T> {}

fn wrap_exact<T: HandlerError>(name: &str, inner: &T) -> Option<String> {
    let inner = inner.__to_exact().or_else(|| serde_json::to_string(inner).ok())?;
    Some(format!("{{\"{name}\":{inner}}}"))
}

/// Returns the exact form of the wrapped error, if `exact` is that of a variant with one of `names`.
#[must_use]
pub fn unwrap_exact<'a>(exact: &'a str, names: &[&str]) -> Option<&'a str> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(exact).ok()?;
    names.iter().find_map(|name| members.get(*name).copied()).map(RawValue::get)
}
