//! The traits that `#[handlers]` implements, and the [`Executor`] that erases their types for the host.

use std::any::Any;
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use abide_model::protocol::Failure;
use bytes::Bytes;

use crate::access::AccessRequest;
use crate::collection::page::ClosedStreams;
use crate::collection::source::EntrySource;
use crate::descriptor::{HandlerDescriptor, HandlerResult, ServiceDescriptor};
use crate::entity::Entity;
use crate::executable::{Executable, FlowFuture, Instance};
use crate::fields::{Fields, StateError, StateLayout};
use crate::flow::Flow;
use crate::index::declaration::{IndexDeclaration, UnfitIndex};
use crate::payload::Payload;
use crate::provided::{ProvidedField, ProvidedScope, ProvidedValues};
use crate::state::read_back::{Origin, ReadBack, Settlement};
use crate::turn::{Read, Turn};

/// The flows of an earlier [`Entity::VERSION`], with the entity's name and state.
/// `#[handlers(version = …)]` generates an implementing type.
///
/// ```
/// # extern crate abide_sdk as abide;
/// use abide::prelude::*;
///
/// #[object(version = 2)]
/// struct Account {
///     balance: i64,
/// }
///
/// #[handlers]
/// impl Account {
///     async fn pay_out(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
///         cx.run("new bank", || async { Ok(()) }).await
///     }
/// }
///
/// #[handlers(version = 1)]
/// impl Account {
///     #[handler(name = "pay_out")]
///     async fn pay_out_v1(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
///         cx.run("old bank", || async { Ok(()) }).await
///     }
/// }
///
/// # fn main() {
/// let registry = abide::Registry::builder().bind::<Account>().keep::<AccountV1>().build();
/// assert!(registry.version("Account", "1").is_some());
/// # }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not code of an earlier version",
    label = "the current version is bound with `bind`",
    note = "`#[handlers(version = 1)]` above a second `impl` block makes the type to keep: `AccountV1` for `Account`"
)]
pub trait KeptHandlers: Handlers {
    /// Whether this version takes the flows that started without a version, in place of version 1.
    const TAKES_UNVERSIONED: bool = false;

    /// Wraps an instance of the current version. Returns `None` for any other type.
    #[doc(hidden)]
    #[must_use]
    fn __wrap(_current: Box<dyn Any>) -> Option<Self> {
        None
    }
}

/// The handlers of an [`Entity`]. `#[handlers]` implements it.
///
/// `handler` is an index into [`Handlers::handlers`]; the platform calls the method that fits the handler's form and
/// access, so only the ones in use need an implementation.
///
/// This example implements an object and its client without macros:
///
/// ```
/// use std::pin::Pin;
///
/// use abide_model::command::{Access, Form};
/// use abide_model::protocol::Failure;
/// use abide_sdk::client::{Callable, Caller, Request};
/// use abide_sdk::service::{Fields, HandlerDescriptor, HandlerResult, Kind, Options, Payload};
/// use abide_sdk::{Entity, Flow, Handlers, NoError, Object, Registry, StateError, Terminal, Turn, at_await};
/// use bytes::Bytes;
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// #[serde(default)]
/// struct Counter {
///     value: i64,
/// }
///
/// impl Entity for Counter {
///     const NAME: &'static str = "Counter";
///     const KIND: Kind = Kind::Object;
///     const DOCUMENTATION: Option<&'static str> = None;
///
///     fn load(fields: &Fields) -> Result<Self, StateError> {
///         abide_sdk::decode_fields(fields)
///     }
///
///     fn save(&self) -> Result<Fields, StateError> {
///         abide_sdk::encode_fields(self)
///     }
/// }
///
/// impl Object for Counter {}
///
/// impl Counter {
///     fn add(&mut self, _: &mut Turn, amount: i64) -> i64 {
///         self.value += amount;
///         self.value
///     }
///
///     async fn add_later(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
///         self.value += 1;
///         let sleep = cx.sleep(std::time::Duration::from_secs(1));
///         at_await(&*self); // journals the change together with the sleep
///         sleep.await
///     }
/// }
///
/// fn handler(name: &str, form: Form) -> HandlerDescriptor {
///     let (name, access) = (name.to_owned(), Access::Exclusive);
///     let options = Options::default();
///     let (input, output) = (Payload::Json, Payload::Json);
///     HandlerDescriptor { name, access, form, options, public: true, input, output, documentation: None }
/// }
///
/// impl Handlers for Counter {
///     fn handlers() -> Vec<HandlerDescriptor> {
///         vec![handler("add", Form::Turn), handler("addLater", Form::Flow)]
///     }
///
///     fn turn(&mut self, _: usize, cx: &mut Turn, input: Bytes) -> HandlerResult {
///         let amount = serde_json::from_slice(&input).map_err(|error| Failure::new(400, error.to_string()))?;
///         Ok(self.add(cx, amount).to_string().into())
///     }
///
///     fn flow<'a>(
///         &'a mut self,
///         _: usize,
///         cx: &'a mut Flow,
///         _: Bytes,
///     ) -> Pin<Box<dyn Future<Output = HandlerResult> + 'a>> {
///         Box::pin(async move {
///             let result = self.add_later(cx).await;
///             result.map(|()| Bytes::new()).map_err(|error| Failure::new(error.code.into(), error.message))
///         })
///     }
/// }
///
/// struct CounterClient<C> {
///     caller: C,
///     key: Option<String>,
/// }
///
/// impl<C: Caller> CounterClient<C> {
///     fn add(&self, amount: i64) -> Request<C, i64, NoError> {
///         Request::new(self.caller.clone(), Counter::NAME, self.key.clone(), "add", Some(&amount))
///     }
/// }
///
/// impl Callable for Counter {
///     type Client<C: Caller> = CounterClient<C>;
///
///     fn client<C: Caller>(caller: C, key: Option<String>) -> CounterClient<C> {
///         CounterClient { caller, key }
///     }
/// }
///
/// async fn use_it(cx: &mut Flow) {
///     let _sum: Result<i64, _> = cx.object::<Counter>("a").add(1).await;
/// }
/// assert!(Registry::builder().bind::<Counter>().build().handler("Counter", "addLater").is_ok());
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no handlers",
    label = "write its handlers in an `impl` block with `#[handlers]`"
)]
pub trait Handlers: Entity {
    /// Returns a descriptor for each handler.
    fn handlers() -> Vec<HandlerDescriptor>;

    /// See [`Executable::check_argument`].
    #[doc(hidden)]
    fn __check_argument(_handler: usize, _input: Bytes) -> Result<(), Failure> {
        Ok(())
    }

    /// See [`Executable::may_read_headers`].
    #[doc(hidden)]
    #[must_use]
    fn __may_read_headers(_handler: usize) -> bool {
        true
    }

    /// Runs the handler's own `authorize` function, if it has one.
    #[doc(hidden)]
    fn __authorize_handler(&self, _handler: usize, _request: &AccessRequest<'_>) -> Option<bool> {
        None
    }

    /// See [`Executable::outline`].
    #[doc(hidden)]
    #[must_use]
    fn __outline() -> Option<crate::outline::ServiceOutline> {
        None
    }

    /// Runs an exclusive turn or a service's turn.
    fn turn(&mut self, handler: usize, cx: &mut Turn, input: Bytes) -> HandlerResult {
        let _ = (cx, input);
        Err(misdirected::<Self>(handler))
    }

    /// Runs a shared turn.
    fn read(&self, handler: usize, cx: &Read, input: Bytes) -> HandlerResult {
        let _ = (cx, input);
        Err(misdirected::<Self>(handler))
    }

    /// Runs a flow.
    fn flow<'a>(
        &'a mut self,
        handler: usize,
        cx: &'a mut Flow,
        input: Bytes,
    ) -> Pin<Box<dyn Future<Output = HandlerResult> + 'a>> {
        let _ = (cx, input);
        Box::pin(std::future::ready(Err(misdirected::<Self>(handler))))
    }
}

pub(crate) fn misdirected<T: Entity>(handler: usize) -> Failure {
    Failure::new(500, format!("handler number {handler} of `{}` cannot be run in this way", T::NAME))
}

type Make<T> = Arc<dyn Fn(&Fields) -> Result<T, StateError> + Send + Sync>;

/// [`Executable`] of a typed entity.
pub struct Executor<T> {
    descriptor: ServiceDescriptor,
    make: Make<T>,
    origin: Origin,
    /// The values of the registry, if `T` has dependencies.
    provided: Option<ProvidedValues>,
}

impl<T: Handlers> Executor<T> {
    /// Creates an executor that gets instances from [`Entity::load`].
    #[must_use]
    pub fn new() -> Self {
        Self { origin: Origin::Decoded, ..Self::with(T::load) }
    }

    /// Creates an executor that gets instances from `make`.
    #[must_use]
    pub fn with(make: impl Fn(&Fields) -> Result<T, StateError> + Send + Sync + 'static) -> Self {
        let mut descriptor = ServiceDescriptor {
            name: T::NAME.to_owned(),
            kind: T::KIND,
            version: T::VERSION.to_owned(),
            options: T::options(),
            handlers: T::handlers(),
            documentation: T::DOCUMENTATION.map(str::to_owned),
        };
        // A handwritten implementation may restrict its callers through metadata, and must not lose that.
        descriptor.options.apply_metadata();
        for handler in &mut descriptor.handlers {
            handler.options.apply_metadata();
        }
        Self { descriptor, make: Arc::new(make), origin: Origin::Prepared, provided: None }
    }

    /// A node does not start with a missing value, but a rehearsal or a bare executor gets this far.
    fn check_provided(&self) -> Result<(), StateError> {
        let is_missing =
            |field: &&ProvidedField| !self.provided.as_ref().is_some_and(|values| values.has(field.value_type()));
        let Some(field) = T::__PROVIDED.iter().find(is_missing) else { return Ok(()) };
        let reason = field.describe_missing(T::NAME);
        Err(StateError { object: T::NAME.to_owned(), field: None, found: None, reason })
    }
}

impl<T: Handlers> Default for Executor<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Handlers> Executable for Executor<T> {
    fn descriptor(&self) -> &ServiceDescriptor {
        &self.descriptor
    }

    fn state_schema(&self) -> Payload {
        T::__state_schema()
    }

    fn indexes(&self) -> Vec<IndexDeclaration> {
        T::__indexes().unwrap_or_default()
    }

    fn state_layout(&self) -> StateLayout {
        T::__LAYOUT
    }

    fn unfit_index(&self) -> Option<UnfitIndex> {
        T::__indexes().err()
    }

    fn provided_fields(&self) -> &'static [ProvidedField] {
        T::__PROVIDED
    }

    fn with_provided(&self, values: &ProvidedValues) -> Option<Arc<dyn Executable>> {
        if T::__PROVIDED.is_empty() {
            return None;
        }
        Some(Arc::new(Self {
            descriptor: self.descriptor.clone(),
            make: Arc::clone(&self.make),
            origin: self.origin,
            provided: Some(values.clone()),
        }))
    }

    fn outline(&self) -> Option<crate::outline::ServiceOutline> {
        T::__outline()
    }

    fn may_read_headers(&self, handler: usize) -> bool {
        T::__may_read_headers(handler)
    }

    fn check_argument(&self, handler: usize, input: &Bytes) -> Result<(), Failure> {
        T::__check_argument(handler, input.clone())
    }

    fn authorize_object(&self, object: &dyn Any, handler: Option<usize>, request: &AccessRequest<'_>) -> Option<bool> {
        let entity: &T = object.downcast_ref()?;
        let _provided = enter_provided::<T>(self.provided.as_ref());
        Some(authorize(entity, handler, request))
    }

    fn instantiate(&self, fields: &Fields) -> Result<Box<dyn Instance>, StateError> {
        self.check_provided()?;
        let _provided = enter_provided::<T>(self.provided.as_ref());
        Ok(Box::new(EntityInstance {
            entity: RefCell::new((self.make)(fields)?),
            origin: self.origin,
            is_final: EntrySource::is_loading_final(),
            provided: self.provided.clone(),
        }))
    }
}

/// Runs the function of `handler`, or that of the type if it has none.
fn authorize<T: Handlers>(entity: &T, handler: Option<usize>, request: &AccessRequest<'_>) -> bool {
    let own = handler.and_then(|handler| entity.__authorize_handler(handler, request));
    own.unwrap_or_else(|| entity.__authorize(request))
}

/// Makes `values` current. The constant removes this code from a type without dependencies.
fn enter_provided<T: Entity>(values: Option<&ProvidedValues>) -> Option<ProvidedScope> {
    if const { T::__PROVIDED.is_empty() } { None } else { values.map(ProvidedValues::enter) }
}

/// [`Instance`] of a typed entity.
struct EntityInstance<T> {
    /// A save has a shared reference, and replaces fields with their copies.
    entity: RefCell<T>,
    origin: Origin,
    /// Whether it is a workflow whose run has ended.
    is_final: bool,
    provided: Option<ProvidedValues>,
}

impl<T: Handlers> Instance for EntityInstance<T> {
    fn fields(&self) -> Result<Fields, StateError> {
        crate::state::capture::save(&*self.entity.borrow())
    }

    fn settle(&self, check: ReadBack<'_>) -> Settlement {
        if T::KIND.is_keyed() { check.settle(&mut *self.entity.borrow_mut(), self.origin) } else { Settlement::Kept }
    }

    fn layout(&self) -> StateLayout {
        T::__LAYOUT
    }

    fn authorize(&self, handler: Option<usize>, request: &AccessRequest<'_>) -> bool {
        let _provided = enter_provided::<T>(self.provided.as_ref());
        authorize(&*self.entity.borrow(), handler, request)
    }

    fn visit(&self, visit: &mut dyn FnMut(&mut dyn Any)) {
        visit(self.entity.borrow_mut().__receiver());
    }

    fn turn(&mut self, handler: usize, cx: &mut Turn, input: Bytes) -> HandlerResult {
        let _provided = enter_provided::<T>(self.provided.as_ref());
        let result = self.entity.get_mut().turn(handler, cx, input);
        match cx.refused() {
            None => result,
            Some(reason) => Err(Failure::new(500, reason)),
        }
    }

    fn read(&self, handler: usize, cx: &Read, input: Bytes) -> HandlerResult {
        let _provided = enter_provided::<T>(self.provided.as_ref());
        let _streams = self.is_final.then(ClosedStreams::enter);
        self.entity.borrow().read(handler, cx, input)
    }

    fn flow(mut self: Box<Self>, handler: usize, mut cx: Flow, input: Bytes) -> FlowFuture {
        cx.set_object(self.entity.get_mut());
        Box::pin(async move {
            let result = {
                let provided = self.provided.as_ref();
                let mut flow = self.entity.get_mut().flow(handler, &mut cx, input);
                std::future::poll_fn(move |task| {
                    let _provided = enter_provided::<T>(provided);
                    flow.as_mut().poll(task)
                })
                .await
            };
            (self as Box<dyn Instance>, result)
        })
    }
}
