//! A handler's own error in the metadata of a failure.
//!
//! The error has up to two forms. Its *JSON* is what its `Serialize` writes, and every client reads it. Some serde
//! attributes make that JSON ambiguous or unreadable, so the derive also writes an *exact form*, which names the
//! variant. A failure carries the exact form only if the JSON does not lead back to the error.

use std::any::type_name;
use std::panic::{AssertUnwindSafe, catch_unwind};

use abide_model::protocol::{Failure, Metadata};

use super::{ERROR_METADATA, HandlerError, Terminal};
use crate::warned::WarnedSubjects;

/// The metadata key for the exact form. An empty value forbids decoding, because the JSON reads as another variant.
pub(crate) const EXACT_ERROR_METADATA: &str = "abide-error-exact";

/// The parts of a failure that make up a handler's own error.
#[derive(Clone, Copy, Debug)]
pub struct StoredError<'a> {
    pub(crate) code: u16,
    pub(crate) message: &'a str,
    pub(crate) json: Option<&'a str>,
    pub(crate) exact: Option<&'a str>,
}

impl<'a> StoredError<'a> {
    /// Returns `None` if `failure` has neither form.
    pub(crate) fn of(failure: &'a Failure) -> Option<Self> {
        let code = u16::try_from(failure.code).unwrap_or(500);
        let json = failure.fact(ERROR_METADATA);
        let exact = failure.fact(EXACT_ERROR_METADATA);
        json.or(exact).map(|_| Self { code, message: &failure.message, json, exact })
    }

    /// Returns the error as a build without exact forms sees it.
    pub(crate) fn without_exact(self) -> Self {
        Self { exact: None, ..self }
    }

    /// Decodes the error, if it is an `E`. Another type can have the same JSON, as two variants `Busy` have, so the
    /// code and the message must match too.
    #[must_use]
    pub fn identify<E: HandlerError>(self) -> Option<E> {
        let error = E::__decode(self)?;
        let text = error.to_string();
        // A transaction puts the name of the failed part before the message.
        let has_text = self.message == text || self.message.starts_with("part ") && self.message.ends_with(&text);
        (error.code() == self.code && has_text).then_some(error)
    }

    /// Returns whether a handler has returned a [`Terminal`].
    pub(crate) fn is_terminal(self) -> bool {
        let terminal = self.json.and_then(|json| serde_json::from_str::<Terminal>(json).ok());
        terminal.is_some_and(|terminal| serde_json::to_string(&terminal).ok().as_deref() == self.json)
    }
}

pub(crate) fn encode_error<E: HandlerError>(error: &E) -> Failure {
    let mut failure = Failure::new(u32::from(error.code()), error.to_string());
    let json = serde_json::to_string(error).ok();
    let exact = if E::__IS_FIXED {
        error.__to_exact()
    } else {
        let plain = StoredError { code: error.code(), message: &failure.message, json: json.as_deref(), exact: None };
        // A type that only HTTP clients receive may have a `Deserialize` that panics.
        catch_unwind(AssertUnwindSafe(|| needed_exact_form(error, plain))).unwrap_or_default()
    };
    for (key, form) in [(ERROR_METADATA, json), (EXACT_ERROR_METADATA, exact)] {
        failure.metadata.extend(form.map(|value| Metadata { key: key.to_owned(), value }));
    }
    failure
}

/// Returns the value for [`EXACT_ERROR_METADATA`], unless callers receive `error` from `plain` alone.
fn needed_exact_form<E: HandlerError>(error: &E, plain: StoredError<'_>) -> Option<String> {
    let decoded = E::__decode(plain);
    let is_received = match &decoded {
        Some(decoded) => error.__has_variant_of(decoded),
        // Callers receive a failure that does not decode as a `Terminal` with its message.
        None => error.__terminal().is_some_and(|terminal| terminal.message == plain.message),
    };
    if is_received {
        return None;
    }
    if let Some(exact) = verified_exact_form(error) {
        return Some(exact);
    }
    warn_of_unreadable(type_name::<E>());
    decoded.is_some().then(String::new)
}

fn warn_of_unreadable(error_type: &'static str) {
    static WARNED: WarnedSubjects = WarnedSubjects::new();

    if WARNED.insert([error_type, ""]) {
        tracing::warn!(
            error_type,
            "an error does not read back from its JSON, so callers receive only its code and message; \
             derive `HandlerError`, and correct any conversion or field that does not read back"
        );
    }
}

/// Returns the exact form of `error`, if it has one that reads back.
pub(crate) fn verified_exact_form<E: HandlerError>(error: &E) -> Option<String> {
    let exact = error.__to_exact()?;
    E::__from_exact(&exact).is_ok_and(|decoded| error.__has_variant_of(&decoded)).then_some(exact)
}
