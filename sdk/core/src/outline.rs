//! Describes the types and operations of handlers without running them, for the check before a deploy.

use crate::shape::ValueType;

/// The parts of a service that `#[handlers]` can describe.
#[derive(Clone, Debug)]
pub struct ServiceOutline {
    /// The struct, if it can be decoded.
    pub state: Option<ValueType>,
    /// The handlers.
    pub handlers: Vec<HandlerOutline>,
}

impl ServiceOutline {
    /// Returns the handler that is registered as `name`.
    #[must_use]
    pub fn handler(&self, name: &str) -> Option<&HandlerOutline> {
        self.handlers.iter().find(|handler| handler.name == name)
    }
}

/// The argument and the operations of a handler.
#[derive(Clone, Copy, Debug)]
pub struct HandlerOutline {
    /// The name under which it is registered.
    pub name: &'static str,
    /// `None` if the handler takes no argument.
    pub argument: Option<ValueType>,
    /// The calls of context methods in the text of a flow, each with its literal name or `""`.
    pub operations: &'static [(&'static str, &'static str)],
}
