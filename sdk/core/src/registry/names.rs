//! The names of renamed services and handlers.
//!
//! Rows, invocation ids and journals contain the first name, and so does the descriptor. A rename therefore changes
//! nothing that is stored, and a build that knows only the first name can run beside a later one. The later names are
//! metadata.

use crate::descriptor::{HandlerDescriptor, Options, ServiceDescriptor};

/// The metadata key that the option `was` sets. Its value lists the later names, separated by commas.
const NAMES_METADATA: &str = "abide.names";

fn names<'a>(stored: &'a str, options: &'a Options) -> impl Iterator<Item = &'a str> {
    let later = options.metadata.get(NAMES_METADATA).into_iter().flat_map(|names| names.split(','));
    std::iter::once(stored).chain(later)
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
