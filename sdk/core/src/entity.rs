//! The traits that `#[object]`, `#[service]` and `#[workflow]` implement. You can also implement them manually.

use std::any::Any;

use crate::access::AccessRequest;
use crate::changed_values::equality::FieldVisitor;
use crate::descriptor::{Kind, Options};
use crate::fields::{Fields, StateError, StateLayout};
use crate::index::declaration::IndexDeclarations;
use crate::payload::Payload;
use crate::provided::ProvidedField;

/// A named type that handlers can be written for. `#[object]`, `#[service]` and `#[workflow]` implement it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither an object nor a service nor a workflow",
    label = "add `#[object]`, `#[service]` or `#[workflow]` to the struct"
)]
pub trait Entity: Sized + 'static {
    /// Name in paths and journals. A type that is renamed with `was` keeps its first name here.
    const NAME: &'static str;
    /// Whether it has keys.
    const KIND: Kind;
    /// The documentation, in Markdown.
    const DOCUMENTATION: Option<&'static str>;
    /// Version of its code ([`crate::service::ServiceDescriptor::version`]).
    const VERSION: &'static str = "";

    /// Whether external clients may call the handlers that are not marked private.
    const PUBLIC: bool = true;

    /// The stored names of its fields.
    #[doc(hidden)]
    const __LAYOUT: StateLayout = StateLayout::UNKNOWN;

    /// The fields that hold dependencies.
    #[doc(hidden)]
    const __PROVIDED: &'static [ProvidedField] = &[];

    /// Whether `__compare` and `__swap` reach all stored fields.
    #[doc(hidden)]
    const __CAN_SWAP: bool = false;

    /// Returns the default options of this entity's handlers.
    fn options() -> Options {
        Options::default()
    }

    /// Describes the stored fields, as far as their types have a JSON Schema.
    #[doc(hidden)]
    fn __state_schema() -> Payload {
        Payload::Json
    }

    /// Returns the indexes of its fields.
    #[doc(hidden)]
    fn __indexes() -> IndexDeclarations {
        Ok(Vec::new())
    }

    /// Runs the type's `authorize` function. A type without one refuses.
    #[doc(hidden)]
    fn __authorize(&self, _request: &AccessRequest<'_>) -> bool {
        false
    }

    /// Compares each stored field with that of `_copy`.
    #[doc(hidden)]
    fn __compare(&self, _copy: &Self, _visit: FieldVisitor<'_>) {}

    /// Exchanges the fields that `__compare` has given these names.
    #[doc(hidden)]
    fn __swap(&mut self, _copy: &mut Self, _names: &[&str]) {}

    /// Returns the value that its handlers get as `self`.
    #[doc(hidden)]
    fn __receiver(&mut self) -> &mut dyn Any {
        self
    }

    /// Creates an instance from stored state.
    ///
    /// # Errors
    /// [`StateError`] when the stored fields do not fit.
    fn load(fields: &Fields) -> Result<Self, StateError>;

    /// Encodes the state for storage.
    ///
    /// # Errors
    /// [`StateError`] when a field does not serialize.
    fn save(&self) -> Result<Fields, StateError>;
}

/// An [`Entity`] with keys and state per key.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an object",
    label = "not an object",
    note = "handlers with `&mut self` are for objects; on a service write `fn name(&self, cx: &mut Turn, …)` or `async fn name(&self, cx: &mut Flow, …)`, and call it with `service::<{Self}>()`",
    note = "in a workflow only `async fn run(&mut self, cx: &mut Flow, …)` takes `&mut self`; call workflows with `workflow::<{Self}>(key)`",
    note = "or make the struct an object with `#[object]`"
)]
pub trait Object: Entity {}

/// An [`Entity`] without key and state.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a service",
    label = "not a service",
    note = "`&self` with `&mut Turn` is for services; on an object write `&mut self` with `&mut Turn` to change it, or `&self` with `&Read` to only read it; call it with `object::<{Self}>(key)`, and workflows with `workflow::<{Self}>(key)`",
    note = "or make the struct a service with `#[service]`"
)]
pub trait Service: Entity {}

/// An [`Entity`] with state per key and a `run` handler that executes once per key. Its other
/// handlers read the state and complete promises ([`crate::Flow::promise`]), during and after `run`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a workflow",
    label = "not a workflow",
    note = "call objects with `object::<{Self}>(key)`, services with `service::<{Self}>()`",
    note = "or make the struct a workflow with `#[workflow]`"
)]
pub trait Workflow: Entity {}

/// An [`Object`] or a [`Workflow`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no state",
    label = "neither an object nor a workflow",
    note = "on a service write `fn name(&self, cx: &mut Turn, …)` or `async fn name(&self, cx: &mut Flow, …)`",
    note = "or make the struct an object with `#[object]` or a workflow with `#[workflow]`"
)]
pub trait Keyed: Entity {}
