//! The names of renamed services and handlers.
//!
//! Rows, invocation ids and journals contain the first name, and so does the descriptor. A rename therefore changes
//! nothing that is stored, and a build that knows only the first name can run beside a later one. The later names are
//! in [`Options::later_names`].

use crate::descriptor::{HandlerDescriptor, Options, ServiceDescriptor};

fn names<'a>(stored: &'a str, options: &'a Options) -> impl Iterator<Item = &'a str> {
    std::iter::once(stored).chain(options.later_names.iter().map(String::as_str))
}

impl ServiceDescriptor {
    /// Returns the stored name, followed by the names that the service received later.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        names(&self.name, &self.options)
    }

    /// Returns the index of the handler that has `name` as its stored name or as a later one.
    #[must_use]
    pub fn handler_index(&self, name: &str) -> Option<usize> {
        let stored = self.handlers.iter().position(|handler| handler.name == name);
        stored.or_else(|| self.handlers.iter().position(|handler| handler.names().any(|known| known == name)))
    }
}

impl HandlerDescriptor {
    /// Returns the stored name, followed by the names that the handler received later.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        names(&self.name, &self.options)
    }
}
