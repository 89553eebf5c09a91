//! The type-erased code of a service, as the host runs it.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use abide_model::protocol::Failure;
use abide_model::trace::TraceParent;
use bytes::Bytes;

use crate::access::AccessRequest;
use crate::attempt::{AttemptStart, Execution, StoredJournal};
use crate::descriptor::{HandlerResult, ServiceDescriptor};
use crate::fields::{Fields, StateError, StateLayout};
use crate::flow::Flow;
use crate::index::declaration::{IndexDeclaration, UnfitIndex};
use crate::payload::Payload;
use crate::remote_turn::TurnResponse;
use crate::state::read_back::{ReadBack, Settlement};
use crate::turn::{Read, Turn};

/// The future returned by [`Instance::flow`]. It yields the updated instance and the handler's result.
pub type FlowFuture = Pin<Box<dyn Future<Output = (Box<dyn Instance>, HandlerResult)>>>;

/// A type-erased service. All threads share it, but not its instances.
pub trait Executable: Any + Send + Sync {
    /// Returns the description of the service and its handlers.
    fn descriptor(&self) -> &ServiceDescriptor;

    /// Creates an instance with the state `fields`.
    ///
    /// # Errors
    /// [`StateError`] when the stored fields do not fit the type.
    fn instantiate(&self, fields: &Fields) -> Result<Box<dyn Instance>, StateError>;

    /// Describes the stored fields, as far as their types have a JSON Schema.
    fn state_schema(&self) -> Payload {
        Payload::Json
    }

    /// Returns the indexes of the service, or none if one is [unfit](Executable::unfit_index).
    fn indexes(&self) -> Vec<IndexDeclaration> {
        Vec::new()
    }

    /// Returns the layout of the type's state, without running user code.
    fn state_layout(&self) -> StateLayout {
        StateLayout::UNKNOWN
    }

    /// Returns the reason why the indexes cannot be declared. It becomes a [`crate::Registry::conflict`].
    fn unfit_index(&self) -> Option<UnfitIndex> {
        None
    }

    /// Returns the fields that hold dependencies.
    fn provided_fields(&self) -> &'static [crate::provided::ProvidedField] {
        &[]
    }

    /// Returns a copy whose instances receive `values`, or `None` if the code has no dependencies.
    fn with_provided(&self, _values: &crate::provided::ProvidedValues) -> Option<std::sync::Arc<dyn Executable>> {
        None
    }

    /// Returns `false` if the handler at index `handler` cannot read its headers, so that it needs no credentials.
    fn may_read_headers(&self, _handler: usize) -> bool {
        true
    }

    /// Decodes the argument of the handler at index `handler`, and runs no handler. Code without types accepts every
    /// argument.
    ///
    /// # Errors
    /// The failure that the handler would return for this argument.
    fn check_argument(&self, _handler: usize, _input: &Bytes) -> Result<(), Failure> {
        Ok(())
    }

    /// Like [`Instance::authorize`], for the struct that [`Instance::visit`] passes. Returns `None` for any other type.
    fn authorize_object(
        &self,
        _object: &dyn Any,
        _handler: Option<usize>,
        _request: &AccessRequest<'_>,
    ) -> Option<bool> {
        None
    }

    /// Describes the types and operations of the code, if the macros generated it.
    fn outline(&self) -> Option<crate::outline::ServiceOutline> {
        None
    }

    /// Returns the executor of a service whose code runs in another process. Such a service has no instances.
    fn remote(&self) -> Option<&dyn Remote> {
        None
    }
}

/// Runs the handlers of a service elsewhere.
pub trait Remote {
    /// Begins an attempt of handler number `handler`.
    ///
    /// The entries after those in `start` are read from `stored`. `span` is the attempt's span, if its trace is sampled.
    ///
    /// # Errors
    /// Fails when an entry cannot be read.
    fn begin(
        &self,
        start: AttemptStart,
        stored: Option<&StoredJournal>,
        handler: usize,
        span: Option<TraceParent>,
    ) -> Result<Box<dyn Execution>, String>;

    /// Returns the time that the code may need to start before it reads a request.
    fn cold_start_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns a number that changes when the deployment is registered again or configured.
    fn edition(&self) -> Option<u64> {
        None
    }

    /// Runs a handler whose form is [`abide_model::command::Form::Turn`]. The code receives nothing after `start`.
    fn turn(&self, _start: AttemptStart, _handler: usize, _span: Option<TraceParent>) -> TurnResponse {
        Box::pin(async { Err(Failure::new(500, "this remote service runs only flows").into()) })
    }
}

/// An object (or service) in memory. `handler` is always an index into [`ServiceDescriptor::handlers`], and the method
/// that is called fits that handler's access and form.
pub trait Instance: 'static {
    /// The current state, encoded.
    ///
    /// # Errors
    /// [`StateError`] when a field does not serialize to JSON.
    fn fields(&self) -> Result<Fields, StateError>;

    /// Checks that the fields of a turn load, and gives the struct the values that they load as.
    fn settle(&self, _check: ReadBack<'_>) -> Settlement {
        Settlement::Kept
    }

    /// Returns the stored names of its fields.
    fn layout(&self) -> StateLayout {
        StateLayout::UNKNOWN
    }

    /// Runs the `authorize` function of a handler, or of the type for `None`. Code without a function refuses.
    fn authorize(&self, _handler: Option<usize>, _request: &AccessRequest<'_>) -> bool {
        false
    }

    /// Passes the struct to `visit`, if the code has one.
    fn visit(&self, _visit: &mut dyn FnMut(&mut dyn Any)) {}

    /// Runs an exclusive turn, or a turn of an un-keyed service.
    fn turn(&mut self, handler: usize, cx: &mut Turn, input: Bytes) -> HandlerResult;

    /// Runs a shared turn.
    fn read(&self, handler: usize, cx: &Read, input: Bytes) -> HandlerResult;

    /// Starts a flow. The future is polled by [`crate::attempt::Attempt`] only.
    fn flow(self: Box<Self>, handler: usize, cx: Flow, input: Bytes) -> FlowFuture;
}
