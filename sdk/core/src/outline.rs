//! Describes the types and operations of handlers without running them, for the check before a deploy.

mod probe;
mod shape;
mod trace;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;

pub use self::shape::{Member, Shape};
pub(crate) use self::trace::{saw_log, saw_map};

/// The parts of a service that `#[handlers]` can describe.
#[derive(Clone, Debug)]
pub struct ServiceOutline {
    /// The struct, if it can be decoded.
    pub state: Option<ValueType>,
    /// The handlers.
    pub handlers: Vec<HandlerOutline>,
}

impl ServiceOutline {
    /// Returns the handler that is registered as `name`.
    #[must_use]
    pub fn handler(&self, name: &str) -> Option<&HandlerOutline> {
        self.handlers.iter().find(|handler| handler.name == name)
    }
}

/// The argument and the operations of a handler.
#[derive(Clone, Copy, Debug)]
pub struct HandlerOutline {
    /// The name under which it is registered.
    pub name: &'static str,
    /// `None` if the handler takes no argument.
    pub argument: Option<ValueType>,
    /// The calls of context methods in the text of a flow, each with its literal name or `""`.
    pub operations: &'static [(&'static str, &'static str)],
}

/// A type that is stored as JSON.
#[derive(Clone, Copy, Debug)]
pub struct ValueType(probe::Reader);

impl ValueType {
    /// Returns the JSON that the type accepts.
    #[must_use]
    pub fn shape(&self) -> Shape {
        trace::shape(self.0)
    }
}

/// Stands for a type in [`Decodable`] and [`NotDecodable`]. Method resolution selects the trait, as for
/// [`PayloadOf`](crate::macro_support::PayloadOf).
pub struct TypeOf<T>(pub PhantomData<fn() -> T>);

/// Describes types that implement `Deserialize`.
pub trait Decodable {
    /// Returns the type.
    fn value_type(&self) -> Option<ValueType>;
}

impl<T: DeserializeOwned> Decodable for TypeOf<T> {
    fn value_type(&self) -> Option<ValueType> {
        Some(ValueType(probe::read::<T>))
    }
}

/// All other types.
pub trait NotDecodable {
    /// Returns `None`.
    fn value_type(&self) -> Option<ValueType> {
        None
    }
}

impl<T> NotDecodable for &TypeOf<T> {}

thread_local! {
    /// The first decoding error since [`first_undecoded`] began.
    static UNDECODED: RefCell<Option<String>> = const { RefCell::new(None) };
    /// Whether this thread is inside [`ignored_members`]. Every decoding reads it, so it has no destructor.
    static FINDS_IGNORED: Cell<bool> = const { Cell::new(false) };
    static IGNORED: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Runs `work`, and also returns the paths of the members that the arguments and results which it decodes have lost.
/// `work` must not panic.
pub fn ignored_members<T>(work: impl FnOnce() -> T) -> (T, BTreeSet<String>) {
    FINDS_IGNORED.set(true);
    let result = work();
    FINDS_IGNORED.set(false);
    (result, IGNORED.take())
}

/// Records the members of `json` that `T` skips, for [`ignored_members`].
#[inline]
pub(crate) fn decoded<T: DeserializeOwned>(json: &[u8]) {
    if FINDS_IGNORED.get() {
        record_ignored(crate::json::ignored_members::<T>(json));
    }
}

#[cold]
fn record_ignored(paths: Vec<String>) {
    IGNORED.with_borrow_mut(|ignored| ignored.extend(paths));
}

/// Runs `work`, and also returns the first error from decoding a result, a signal or a promise.
///
/// A flow receives most of these errors as a `Terminal`, so its rehearsal does not fail.
pub fn first_undecoded<T>(work: impl FnOnce() -> T) -> (T, Option<String>) {
    UNDECODED.set(None);
    let result = work();
    (result, UNDECODED.take())
}

/// Records a decoding error for [`first_undecoded`], and returns its text.
#[cold]
pub(crate) fn undecoded(error: &serde_json::Error) -> String {
    let reason = error.to_string();
    UNDECODED.with_borrow_mut(|first| {
        first.get_or_insert_with(|| reason.clone());
    });
    reason
}
