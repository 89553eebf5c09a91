//! Finds the handlers and indexes with the option `anonymous`, which callers may read without a token.

use abide_model::command::{Access, Form};
use abide_sdk::host::IndexDeclaration;
use abide_sdk::service::{Payload, ServiceDescriptor};

/// Returns whether the handler at index `handler` needs no token. The mark counts only on a native read, because every
/// other handler can store data or send messages.
#[must_use]
pub fn opens_handler(service: &ServiceDescriptor, handler: usize) -> bool {
    let handler = &service.handlers[handler];
    let is_read = service.kind.is_keyed() && handler.access == Access::Shared && handler.form == Form::Turn;
    let is_native = !matches!(handler.input, Payload::Media(_));
    is_read && is_native && handler.public && handler.options.anonymous
}

/// Returns whether an index of `service` needs no token.
#[must_use]
pub fn opens_index(service: &ServiceDescriptor, index: &IndexDeclaration) -> bool {
    let is_native = !service.handlers.iter().any(|handler| matches!(handler.input, Payload::Media(_)));
    is_native && index.is_public && service.options.anonymous_indexes.contains(&index.definition.name)
}
