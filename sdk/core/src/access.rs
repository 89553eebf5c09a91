//! The caller of a request, as handlers and their `authorize` functions see it.

use std::cell::Cell;

use abide_model::authorization::AccessOperation;
use abide_model::protocol::{Header, caller};

use crate::descriptor::ServiceDescriptor;

thread_local! {
    /// Whether a handler on this thread has read its caller since the last [`take_caller_read`].
    static CALLER_READ: Cell<bool> = const { Cell::new(false) };
    static ONLY_HEADERS_READ: Cell<bool> = const { Cell::new(false) };
}

/// Records that the running handler's result may depend on its caller.
pub(crate) fn note_caller_read() {
    CALLER_READ.set(true);
    ONLY_HEADERS_READ.set(false);
}

/// Like [`note_caller_read`], for a handler that reads ordinary headers.
///
/// A rotated token has another name, and its retry must still get the result. Users keep their names, so the results
/// of JWTs and of `acting_as` need no such exception.
pub(crate) fn note_headers_read(headers: &[Header]) {
    if !CALLER_READ.replace(true) {
        ONLY_HEADERS_READ.set(caller::is_token(headers));
    }
}

/// Returns whether the reads that [`take_caller_read`] has just reported were all of a named token's headers.
#[must_use]
pub fn has_read_only_token_headers() -> bool {
    ONLY_HEADERS_READ.get()
}

/// Returns whether a handler on this thread has read its caller since the last call.
#[must_use]
pub fn take_caller_read() -> bool {
    CALLER_READ.replace(false)
}

/// The kind of sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestOrigin {
    /// A caller with a verified token or JWT, or a client that acts as one.
    Verified,
    /// A client of the ingress without a verified token. With `auth.required`, it reaches only `anonymous` handlers.
    Anonymous,
    /// A handler, a schedule, the in-process client, or the admin API without `auth.required`.
    Trusted,
}

impl RequestOrigin {
    pub(crate) fn of(headers: &[Header]) -> Self {
        if caller::name(headers).is_some() {
            Self::Verified
        } else if caller::is_outside(headers) {
            Self::Anonymous
        } else {
            Self::Trusted
        }
    }
}

/// A request from outside, as the function of the option `authorize` sees it.
///
/// ```
/// # extern crate abide_sdk as abide;
/// use abide::prelude::*;
///
/// #[object(authorize = is_own)]
/// struct Inbox {
///     unread: u32,
/// }
///
/// fn is_own(_: &Inbox, request: &AccessRequest) -> bool {
///     request.caller() == Some(request.key()) || request.has_claim("agent")
/// }
/// # fn main() {}
/// ```
#[derive(Clone, Copy, Debug)]
pub struct AccessRequest<'a> {
    operation: AccessOperation,
    key: &'a str,
    handler: &'a str,
    headers: &'a [Header],
    has_state: bool,
}

impl<'a> AccessRequest<'a> {
    #[doc(hidden)]
    #[must_use]
    pub fn new(
        operation: AccessOperation,
        key: &'a str,
        handler: &'a str,
        headers: &'a [Header],
        has_state: bool,
    ) -> Self {
        Self { operation, key, handler, headers, has_state }
    }

    /// Returns the name of the caller's token or the subject of its JWT, or `None` without a verified token.
    #[must_use]
    pub fn caller(&self) -> Option<&'a str> {
        caller::name(self.headers)
    }

    /// Returns the issuer of the caller's JWT, or `None` for any other caller.
    #[must_use]
    pub fn issuer(&self) -> Option<&'a str> {
        caller::issuer(self.headers)
    }

    /// Like [`crate::Turn::claims`].
    pub fn claims(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        caller::claims(self.headers)
    }

    /// Returns whether the caller has this claim.
    #[must_use]
    pub fn has_claim(&self, claim: &str) -> bool {
        self.claims().any(|own| own == claim)
    }

    /// Returns the key of the object; empty for services.
    #[must_use]
    pub fn key(&self) -> &'a str {
        self.key
    }

    /// Returns the current name of the handler that is invoked, or whose invocation the request addresses.
    #[must_use]
    pub fn handler(&self) -> &'a str {
        self.handler
    }

    /// Returns the requested action.
    #[must_use]
    pub fn operation(&self) -> AccessOperation {
        self.operation
    }

    /// Returns whether the key has stored state. Otherwise the object has its default value.
    #[must_use]
    pub fn has_state(&self) -> bool {
        self.has_state
    }
}

impl ServiceDescriptor {
    /// Returns whether the option `authorize` applies to the handler at index `handler`. `None` stands for a handler
    /// that only an earlier version has.
    #[must_use]
    pub fn authorizes(&self, handler: Option<usize>) -> bool {
        self.options.authorize || handler.is_some_and(|handler| self.handlers[handler].options.authorize)
    }

    /// Returns whether the service or any of its handlers has the option `authorize`.
    #[must_use]
    pub fn has_authorize(&self) -> bool {
        self.authorizes(None) || (0..self.handlers.len()).any(|handler| self.authorizes(Some(handler)))
    }
}
