//! Supports the handler option `presence`.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::calls::{Caller, PresenceRequest, Request};
use crate::descriptor::{Options, Presence};
use crate::entity::Object;
use crate::payload::Payload;

/// A type whose read handlers may have members.
#[diagnostic::on_unimplemented(
    message = "`presence` needs an object, and `{Self}` is not one",
    label = "only objects have members",
    note = "move the handler to an `#[object]`, which may have the same keys"
)]
pub trait PresenceOwner {}

#[diagnostic::do_not_recommend]
impl<T: Object> PresenceOwner for T {}

/// The type that `presence` names.
#[diagnostic::on_unimplemented(
    message = "members cannot exchange `{Self}`",
    label = "the type of a member's value",
    note = "derive `Serialize` and `Deserialize` for it, or write `presence = ()` for members without a value"
)]
pub trait PresenceValue {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> PresenceValue for T {}

/// Compiles only for an object, and a value that can be sent.
pub fn requires_presence<T: PresenceOwner, Value: PresenceValue>() {}

/// Adds the options `presence` and `occupied`.
#[must_use]
pub fn with_presence(mut options: Options, value: Payload, occupied: Option<&str>) -> Options {
    options.presence = Some(Arc::new(Presence { occupied: occupied.map(str::to_owned), value }));
    options
}

/// Lets a typed client join the handler of `request`.
pub fn presence_request<C: Caller, Info, E, Value>(request: Request<C, Info, E>) -> PresenceRequest<C, Info, E, Value> {
    PresenceRequest::new(request)
}
