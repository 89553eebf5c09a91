//! Records which handlers of a request the program's code has named, because only those may be private.
//!
//! No input can set this mark, which a header could not guarantee.

use std::borrow::Cow;

/// A handler that a typed client names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypedHandler {
    /// The name of its type.
    pub service: &'static str,
    /// Its own name.
    pub handler: &'static str,
}

impl TypedHandler {
    pub(crate) fn has_names(&self, service: &str, handler: &str) -> bool {
        self.service == service && self.handler == handler
    }
}

/// The handlers that only typed clients name in a request, batch or transaction.
#[derive(Clone, Debug, Default)]
pub struct TypedHandlers(pub(crate) Cow<'static, [TypedHandler]>);

impl TypedHandlers {
    pub(crate) fn one(handler: &'static TypedHandler) -> Self {
        Self(Cow::Borrowed(std::slice::from_ref(handler)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a handler has exactly these names.
    #[must_use]
    pub fn contains(&self, service: &str, handler: &str) -> bool {
        self.0.iter().any(|typed| typed.has_names(service, handler))
    }
}
