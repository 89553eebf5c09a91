//! Decodes the errors that callers receive.
//!
//! A flow branches on the type of an error, so every replay must decode it as the first attempt did. The journal
//! therefore records the first outcome:
//!
//! | first attempt | a later build |
//! |---|---|
//! | decoded the error | decodes it too, or has a journal mismatch |
//! | received a failure without a type | receives that failure, even if the error would decode |

use std::any::type_name;
use std::rc::Rc;
use std::task::Poll;

use abide_model::protocol::Failure;
use serde_json::Value;

use crate::decoding::{record_losses, undecoded};
use crate::error::journal::{ErrorReading, FirstDecoding};
use crate::error::{AnyError, CallError, HandlerError, StoredError, Terminal, verified_exact_form};
use crate::json::losses::recode_losses;
use crate::json::{is_same, recode};
use crate::polling::{self, PolledFlow};
use crate::redact::is_checking;

/// Largest exact form that the journal repeats, in bytes. It shares one command with the flow's next entries.
const RECORDED_BYTES_MAX: usize = 64 << 10;

/// The attempt has failed with a journal mismatch, and ends at its next await.
struct Mismatch;

/// Converts the failure of a call or an attach. It is pending after a journal mismatch.
pub(crate) fn call_error<E: HandlerError>(failure: &Failure) -> Poll<CallError<E>> {
    let Some(stored) = StoredError::of(failure) else { return Poll::Ready(CallError::without_type(failure)) };
    match decode(stored, ErrorReading::Operation, || E::__decode(stored.without_exact())) {
        Ok(Some(error)) => Poll::Ready(CallError::returned(error)),
        Ok(None) => Poll::Ready(CallError::without_type(failure)),
        Err(Mismatch) => Poll::Pending,
    }
}

/// Like [`call_error`], for a step.
pub(crate) fn step_error<E: HandlerError>(failure: Failure) -> Poll<CallError<E>> {
    call_error(&failure).map(|error| match error {
        same @ (CallError::Domain(_) | CallError::Terminal { .. }) => same,
        // The other variants would promise that nothing was executed.
        other => CallError::Terminal { code: other.code(), message: failure.message },
    })
}

/// Converts the error of a transaction into a flow's own type, if it has that type or a wrapped one.
pub(crate) fn transaction_error<E: HandlerError>(error: &AnyError) -> Option<E> {
    let convert = |stored: StoredError<'_>| {
        decode(stored, ErrorReading::Conversion, || stored.without_exact().identify()).unwrap_or_default()
    };
    error.with_stored(convert)
}

/// Returns the error that an attach of this flow has delivered as `terminal`, if it has the type `E` or a wrapped one.
pub(crate) fn attached_error<E: HandlerError>(terminal: &Terminal) -> Option<E> {
    let flow = journaling_flow()?;
    let failure = flow.errors().untyped_failure(terminal, false)?;
    let error = decode(own_error(&failure)?, ErrorReading::Conversion, || None).ok()??;
    flow.errors().forget(terminal);
    Some(error)
}

/// Restores the type of an error that a flow has received as a [`Terminal`] and returns unchanged. No code of the flow
/// follows, so the journal needs no record.
pub(crate) fn returned_error<E: HandlerError>(error: E) -> E {
    let restore = |terminal| {
        let failure = journaling_flow()?.errors().untyped_failure(terminal, true)?;
        E::__convert(own_error(&failure)?)
    };
    let restored = error.__terminal().and_then(restore);
    restored.unwrap_or(error)
}

/// Returns the error in `failure`, unless a [`Terminal`] holds all of it.
fn own_error(failure: &Failure) -> Option<StoredError<'_>> {
    StoredError::of(failure).filter(|stored| !stored.is_terminal())
}

impl AnyError {
    /// Returns the error as an `E`, if it decodes.
    pub(crate) fn decode<E: HandlerError>(&self) -> Option<E> {
        let reading = ErrorReading::Test(short_name::<E>());
        self.with_stored(|stored| decode(stored, reading, || E::__decode(stored.without_exact())).unwrap_or_default())
    }
}

impl CallError<AnyError> {
    /// Decodes the handler's error as `E`:
    /// `invocation.attach::<Receipt>().await.map_err(CallError::typed::<BankError>)`. An error of
    /// another type becomes [`CallError::Terminal`].
    #[must_use]
    pub fn typed<E: HandlerError>(self) -> CallError<E> {
        match self {
            Self::Domain(any) => match any.decode() {
                Some(error) => CallError::returned(error),
                None => CallError::Terminal { code: any.code, message: any.message },
            },
            Self::Terminal { code, message } => CallError::Terminal { code, message },
            Self::Rejected { code, message } => CallError::Rejected { code, message },
            Self::Overloaded { message, retry_after } => CallError::Overloaded { message, retry_after },
            Self::Deadlock { cycle } => CallError::Deadlock { cycle },
            Self::NotFound { message } => CallError::NotFound { message },
            Self::OutcomeUnknown(id) => CallError::OutcomeUnknown(id),
        }
    }
}

/// A replay skips the code of steps, so their decodings need no record.
fn journaling_flow() -> Option<Rc<dyn PolledFlow>> {
    polling::current().filter(|_| !polling::is_in_step())
}

/// Decodes an error as the first attempt did. `unrecorded` decodes it like a release that kept no records.
fn decode<E: HandlerError>(
    stored: StoredError<'_>,
    reading: ErrorReading,
    unrecorded: impl FnOnce() -> Option<E>,
) -> Result<Option<E>, Mismatch> {
    let current = || if reading == ErrorReading::Conversion { E::__convert(stored) } else { E::__decode(stored) };
    let Some(flow) = journaling_flow() else { return Ok(current()) };
    let Some(record) = flow.errors().recall(stored, reading) else { return Ok(current()) };
    let error = match &record.first {
        Some(FirstDecoding::Failed) => return Ok(None),
        Some(FirstDecoding::Decoded(exact)) => {
            // A conversion compares the message, which a new build may word differently.
            let again = decode_again(current().or_else(|| E::__decode(stored)), exact.as_deref(), stored);
            let refuse = |reason: String| {
                flow.errors().refuse(&record, short_name::<E>(), &reason);
                Mismatch
            };
            Some(again.map_err(refuse)?)
        }
        None => {
            let error = if record.is_replaying && !E::__IS_FIXED { unrecorded() } else { current() };
            if error.is_none() && reading == ErrorReading::Operation {
                report_undecoded::<E>(stored);
            }
            if let Some(outcome) = outcome_to_record(error.as_ref(), stored) {
                flow.errors().record(record, &outcome);
            }
            error
        }
    };
    if error.is_some() && reading == ErrorReading::Operation && !E::__IS_FIXED && stored.exact.is_none() {
        record_losses(stored.json.unwrap_or_default().as_bytes(), |json| recode_losses(json, &recode::<E>));
    }
    Ok(error)
}

/// Returns `None` for an error that keeps its code and message whether it decodes or not.
fn outcome_to_record<E: HandlerError>(error: Option<&E>, stored: StoredError<'_>) -> Option<FirstDecoding> {
    let Some(error) = error else { return Some(FirstDecoding::Failed) };
    if E::__IS_FIXED || error.__terminal().is_some() && stored.exact.is_none() && !is_reworded(error, stored) {
        return None;
    }
    // A decoder that changes values would change them a second time.
    let is_stable = |exact: &String| {
        let again = E::__from_exact(exact).ok().and_then(|again| again.__to_exact());
        again.is_some_and(|again| is_same(exact, again))
    };
    let exact = verified_exact_form(error).filter(|exact| exact.len() <= RECORDED_BYTES_MAX && is_stable(exact));
    Some(FirstDecoding::Decoded(exact))
}

/// Returns whether the `Display` of `error` adds words to the [`Terminal`] in it.
fn is_reworded<E: HandlerError>(error: &E, stored: StoredError<'_>) -> bool {
    error.__terminal().is_some_and(|terminal| terminal.message != stored.message)
}

/// Returns the error that the first attempt has decoded, or the reason why this build cannot. `current` is this build's
/// own decoding, and `exact` the recorded form.
fn decode_again<E: HandlerError>(
    current: Option<E>,
    exact: Option<&str>,
    stored: StoredError<'_>,
) -> Result<E, String> {
    let Some(exact) = exact.filter(|_| !E::__IS_FIXED) else {
        let reason = || decoding_error::<E>(stored).map_or("it has another type".to_owned(), |it| it.to_string());
        return current.ok_or_else(reason);
    };
    E::__from_exact(exact).or_else(|error| {
        // The failure may have members that the first build ignored, and the variant may have a new name in Rust.
        let is_recorded_variant = |current: &E| {
            let own = current.__to_exact();
            is_unknown_variant(&error) || own.is_none_or(|own| variant_name(&own) == variant_name(exact))
        };
        current.filter(is_recorded_variant).ok_or_else(|| error.to_string())
    })
}

/// Makes a check before a deploy fail for an error without a record. An earlier release may have decoded it, unless it
/// clearly has another type.
fn report_undecoded<E: HandlerError>(stored: StoredError<'_>) {
    if is_checking()
        && !E::__IS_FIXED
        && stored.exact.is_none()
        && !stored.is_terminal()
        && let Some(error) = decoding_error::<E>(stored).filter(|error| !is_unknown_variant(error))
    {
        undecoded(&error);
    }
}

fn decoding_error<E: HandlerError>(stored: StoredError<'_>) -> Option<serde_json::Error> {
    match stored.exact {
        Some(exact) => E::__from_exact(exact).err(),
        None => serde_json::from_slice::<E>(stored.json?.as_bytes()).err(),
    }
}

fn is_unknown_variant(error: &serde_json::Error) -> bool {
    error.to_string().starts_with("unknown variant")
}

/// Returns the variant that an exact form names.
fn variant_name(exact: &str) -> Option<String> {
    match serde_json::from_str(exact).ok()? {
        Value::String(name) => Some(name),
        Value::Object(members) if members.len() == 1 => members.into_iter().next().map(|(name, _)| name),
        _ => None,
    }
}

/// Returns the name of `E` without its module and parameters, so that moving the type keeps its records.
fn short_name<E>() -> &'static str {
    let path = type_name::<E>().split('<').next().unwrap_or_default();
    path.rsplit("::").next().unwrap_or(path)
}
