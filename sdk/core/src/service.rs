//! The description of a bound service: its kind, handlers and options.

pub use crate::descriptor::{
    CREDENTIALS, HandlerDescriptor, HandlerResult, Kind, Options, Presence, Rate, ServiceDescriptor,
};
pub use crate::fields::{Fields, StateError};
pub use crate::payload::{Media, Payload};
pub use crate::registry::{Registry, RegistryBuilder, UnknownTarget};
pub use crate::retry::{Exhausted, RetryPolicy};
