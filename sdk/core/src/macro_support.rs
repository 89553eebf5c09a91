//! Items used by macro-generated code. Not part of the public API.

mod checked;
pub mod error;
pub mod hash_order;
mod indexes;
mod presence;
mod type_of;

use std::future::Future;
use std::pin::Pin;

pub use abide_model::command::{Access, Form, Priority};
pub use abide_model::protocol::Failure;
pub use bytes::Bytes;
pub use serde;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::checked::{Unchecked, WithCheck, WithDebug};
pub use self::indexes::{EmptyStates, StoredIndexOptions, define_index};
pub use self::presence::{PresenceOwner, PresenceValue, presence_request, requires_presence, with_presence};
pub use self::type_of::{Decodable, NotDecodable, NotRecodable, Recodable, TypeOf};
pub use crate::access::AccessRequest;
pub use crate::attempt::scope::{
    AwaitOperand, BorrowGuard, HelperGuard, at_await, awaited, begin_borrow, enter_helper, hand_over,
};
pub use crate::calls::{Callable, Caller, InsideCaller, PresenceRequest, Request};
pub use crate::changed_values::AsDebug;
pub use crate::changed_values::equality::{
    DebugPair, EncodablePair, EquatablePair, FieldPair, FieldVisitor, OpaquePair,
};
pub use crate::collection::page::{answer_page, as_stream};
pub use crate::descriptor::{HandlerDescriptor, HandlerResult, Kind, Options, Rate};
pub use crate::entity::{Entity, Keyed, Object, Service, Workflow};
use crate::error::HandlerError;
pub use crate::error::NoError;
pub use crate::executor::{Handlers, KeptHandlers};
pub use crate::fields::Fields;
pub use crate::fields::StateError;
pub use crate::fields::{FieldNames, StateLayout};
pub use crate::flow::Flow;
pub use crate::index::declaration::{IndexDeclaration, IndexDeclarations, UnfitIndex};
pub use crate::index::query::{OpenFields, QueryValue, TypedQuery};
pub use crate::index::value::{IndexValue, UnfitValue, ValueOrder};
pub use crate::log_page::LogPage;
pub use crate::outline::{HandlerOutline, ServiceOutline};
pub use crate::payload::{Payload, PayloadOf, WithSchema, WithoutSchema};
pub use crate::provided::{NotProvided, Provided, ProvidedField};
pub use crate::retry::{Exhausted, RetryArguments};
pub use crate::state::loading::load;
pub use crate::state::saving::{
    DescribedField, OtherField, TypedField, describes_fields, save, store_omitted, stores_omitted,
};
pub use crate::transport::TypedHandler;
use crate::transport::TypedHandlers;
pub use crate::turn::{Read, Turn};
use crate::wire::ResultCheck;
use crate::{redact, wire};

/// Result of [`Handlers::flow`].
pub type LocalFuture<'a> = Pin<Box<dyn Future<Output = HandlerResult> + 'a>>;

/// The two sides of a result type, for aliases that hide one.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a `Result`",
    note = "a handler whose return type is called `…Result` is taken to be fallible; rename the type, or return `Result<T, E>`"
)]
pub trait Fallible {
    /// The success type.
    type Value;
    /// The error type.
    type Error;
}

impl<T, E> Fallible for Result<T, E> {
    type Value = T;
    type Error = E;
}

/// Detects whether a type is a `Result`: an inherent item takes precedence over that of a blanket trait.
pub struct IsResult<T>(std::marker::PhantomData<T>);

/// The fallback for types other than `Result`.
pub trait NoResult {
    /// Whether the type is a `Result`.
    const YES: bool = false;
}

impl<T> NoResult for IsResult<T> {}

impl<T, E> IsResult<Result<T, E>> {
    /// Whether the type is a `Result`.
    pub const YES: bool = true;
}

/// Distinguishes contexts from user types of the same name: an inherent constant takes precedence over that of
/// [`NoContext`].
pub struct IsContext<T: ?Sized>(std::marker::PhantomData<T>);

/// The fallback of [`IsContext`].
pub trait NoContext {
    /// Whether the type is a context.
    const YES: bool = false;
}

impl<T: ?Sized> NoContext for IsContext<T> {}

/// The contexts of handlers.
pub trait HandlerContext {}

impl HandlerContext for Turn {}
impl HandlerContext for Read {}
impl HandlerContext for Flow {}

impl<T: HandlerContext> IsContext<T> {
    /// Whether the type is a context.
    pub const YES: bool = true;
}

/// Returns the schema of the `whole` state if its type has one, or else combines the schemas of its `fields`.
#[must_use]
pub fn state_schema(whole: Payload, fields: &[(&str, Payload)]) -> Payload {
    if whole.schema().is_some() {
        return whole;
    }
    let described = fields.iter().filter_map(|(name, field)| Some(((*name).to_owned(), field.schema()?.clone())));
    let properties: serde_json::Map<_, _> = described.collect();
    Payload::Described(serde_json::json!({ "type": "object", "properties": properties }))
}

/// Reports a service that was bound without its constructor.
///
/// # Errors
/// Always.
pub fn not_bound_with<T: Entity>() -> Result<T, StateError> {
    let reason = "`#[service(bound_with)]` leaves making instances to you: bind it with `bind_with`".to_owned();
    Err(StateError { object: T::NAME.to_owned(), field: None, found: None, reason })
}

/// Compiles for objects only.
pub fn requires_object<T: Object>() {}

/// Compiles for objects and workflows only.
pub fn requires_keyed<T: Keyed>() {}

/// Compiles for services only.
pub fn requires_service<T: Service>() {}

/// The type of a field in a struct whose `Default` is generated.
#[diagnostic::on_unimplemented(
    message = "this field has no initial value, because `{Self}` does not implement `Default`",
    label = "state or a dependency?",
    note = "for a dependency, such as a client or a pool, write the type as `abide::Provided<…>`, with its path, and pass the value to `provide` where the server is built",
    note = "for state, use an `Option`, or implement `Default` for the field's type or for the struct"
)]
pub trait InitialValue {}

#[diagnostic::do_not_recommend]
impl<T: Default> InitialValue for T {}

/// Compiles for types with `Default` only.
pub fn requires_initial_value<T: InitialValue>() {}

/// The type of a field that is stored by its own `Serialize`.
#[diagnostic::on_unimplemented(
    message = "this field cannot be stored, because `{Self}` does not implement `Serialize`",
    label = "state or a dependency?",
    note = "for a dependency, such as a client or a pool, write the type as `abide::Provided<…>`, with its path, and pass the value to `provide` where the server is built",
    note = "for state, derive `Serialize` and `Deserialize` for the field's type"
)]
pub trait StoredValue {}

#[diagnostic::do_not_recommend]
impl<T: Serialize> StoredValue for T {}

/// Compiles for types with `Serialize` only.
pub fn requires_stored_value<T: StoredValue>() {}

/// A type whose state may change in other handlers than `run`.
#[diagnostic::on_unimplemented(
    message = "only `run` can take `&mut self` in the workflow `{Self}`",
    label = "this handler would change the state beside `run`",
    note = "to pass a value to `run`, write `async fn name(&self, cx: &mut Flow, …)` and resolve a `cx.promise(…)` that `run` awaits",
    note = "if several handlers change the state, for example to pause the work, make the struct an `#[object]`",
    note = "if the method is a part of `run`, mark it with `#[abide::helper]`"
)]
pub trait SeveralWriters {}

#[diagnostic::do_not_recommend]
impl<T: Object> SeveralWriters for T {}

/// Compiles for objects only.
pub fn requires_several_writers<T: SeveralWriters>() {}

/// A type whose handlers may take `&self` with `&mut Turn`.
#[diagnostic::on_unimplemented(
    message = "if this method is a helper, mark it with `#[abide::helper]`",
    label = "this context makes it a handler, which clients can call",
    note = "a handler of `{Self}` takes `&mut self` with `&mut Turn`, or `&self` with `&Read`"
)]
pub trait ServiceOrHelper {}

#[diagnostic::do_not_recommend]
impl<T: Service> ServiceOrHelper for T {}

/// Compiles for services only.
pub fn requires_service_or_helper<T: ServiceOrHelper>() {}

/// The argument of a handler that its own block calls.
#[diagnostic::on_unimplemented(
    message = "if this method is a helper, mark it with `#[abide::helper]`",
    label = "a client cannot send `{Self}`",
    note = "the method's context makes it a handler, which clients can call; a handler's argument implements `Deserialize`"
)]
pub trait ArgumentOrHelper {}

#[diagnostic::do_not_recommend]
impl<T: DeserializeOwned> ArgumentOrHelper for T {}

/// Compiles for types that can be decoded.
pub fn requires_argument_or_helper<T: ArgumentOrHelper>() {}

/// Returns the access of an exclusive flow named `run`. In a workflow, it runs once per key.
#[must_use]
pub const fn access_of_run(kind: Kind) -> Access {
    match kind {
        Kind::Workflow => Access::Workflow,
        Kind::Object | Kind::Service => Access::Exclusive,
    }
}

/// Compares two strings in a constant.
#[must_use]
pub const fn same_text(one: &str, other: &str) -> bool {
    let one = one.as_bytes();
    let other = other.as_bytes();
    if one.len() != other.len() {
        return false;
    }
    let mut place = 0;
    while place < one.len() {
        if one[place] != other[place] {
            return false;
        }
        place += 1;
    }
    true
}

/// Doc comments, if there are any.
#[must_use]
pub fn documentation(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Creates the request of a typed client, without an argument. Only such a request may reach a private handler from
/// outside a handler, because the program's code fixes its names.
pub fn typed_request<C: Caller, T, E>(
    caller: C,
    key: Option<String>,
    typed: &'static TypedHandler,
) -> Request<C, T, E> {
    let mut request = Request::new(caller, typed.service, key, typed.handler, None::<&()>);
    request.typed = TypedHandlers::one(typed);
    request
}

/// Sets the argument of `request`. Typed clients know that it can be decoded, so it is read back.
pub fn with_argument<A: Serialize + DeserializeOwned, C, T, E>(
    mut request: Request<C, T, E>,
    argument: &A,
    as_debug: AsDebug<A>,
) -> Request<C, T, E> {
    request.input = wire::Encoded::verified_with(argument, as_debug);
    request
}

/// Decodes a handler's argument.
///
/// # Errors
/// A 400 that names the handler.
pub fn argument<T: DeserializeOwned + 'static>(handler: &str, input: &Bytes) -> Result<T, Failure> {
    wire::parse(input).map_err(|reason| {
        let found = if input.is_empty() { " (the body is empty)" } else { "" };
        Failure::new(400, format!("argument of `{handler}`: {}{found}", redact::without_value(&reason)))
    })
}

/// Checks that a handler without argument gets none.
///
/// # Errors
/// A 400 that names the handler.
pub fn no_argument(handler: &str, input: &Bytes) -> Result<(), Failure> {
    let nothing = input.is_empty() || input.trim_ascii() == b"null";
    let refused = || Failure::new(400, format!("`{handler}` takes no argument: send an empty body"));
    nothing.then_some(()).ok_or_else(refused)
}

/// Encodes the result of an infallible handler.
///
/// # Errors
/// A 500 when the value does not encode.
pub fn answer<T: Serialize + 'static>(handler: &str, value: T, check: Option<ResultCheck<T>>) -> HandlerResult {
    wire::encode_result(&value, check).map_err(|reason| Failure::new(500, format!("result of `{handler}`: {reason}")))
}

/// Encodes the result of a fallible handler. `failure` is [`failure_of`].
///
/// # Errors
/// The handler's own failure; a 500 when the value does not encode.
pub fn answer_result<T: Serialize + 'static, E>(
    handler: &str,
    result: Result<T, E>,
    failure: fn(E) -> Failure,
    check: Option<ResultCheck<T>>,
) -> HandlerResult {
    answer(handler, result.map_err(failure)?, check)
}

/// Encodes a handler's own error.
pub fn failure_of<E: HandlerError>(error: E) -> Failure {
    let mut failure = crate::error::encode_error(&crate::calls::received::returned_error(error));
    redact::returned_error(&mut failure.message);
    failure
}

/// Reports a handler index that does not match the called method.
///
/// # Errors
/// Always.
pub fn misdirected<T: Entity>(handler: usize) -> HandlerResult {
    Err(crate::executor::misdirected::<T>(handler))
}
