//! Finds the handlers and indexes with the option `anonymous`, which callers may read without a token.

use abide_model::command::{Access, Form};
use abide_sdk::__private::IndexDeclaration;
use abide_sdk::service::{Payload, ServiceDescriptor};

/// The metadata key that marks a handler.
const HANDLER_METADATA: &str = "abide.anonymous";
/// The metadata key of a service that lists its marked indexes, separated by commas.
const INDEXES_METADATA: &str = "abide.anonymous_indexes";

/// Returns whether the handler at index `handler` needs no token. The mark counts only on a native read, because every
/// other handler can store data or send messages.
#[must_use]
pub fn opens_handler(service: &ServiceDescriptor, handler: usize) -> bool {
    let handler = &service.handlers[handler];
    let is_read = service.kind.is_keyed() && handler.access == Access::Shared && handler.form == Form::Turn;
    let is_native = !matches!(handler.input, Payload::Media(_));
    let is_marked = || handler.options.metadata.get(HANDLER_METADATA).is_some_and(|value| value == "true");
    is_read && is_native && handler.public && is_marked()
}

/// Returns whether an index of `service` needs no token.
#[must_use]
pub fn opens_index(service: &ServiceDescriptor, index: &IndexDeclaration) -> bool {
    let is_native = !service.handlers.iter().any(|handler| matches!(handler.input, Payload::Media(_)));
    let mut marked = service.options.metadata.get(INDEXES_METADATA).into_iter().flat_map(|names| names.split(','));
    is_native && index.is_public && marked.any(|name| name == index.definition.name)
}
