//! Contexts of turns: handlers that run to their end without waiting.

use std::cell::{RefCell, RefMut};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_model::command::{AwakeableCompletion, Signal};
use abide_model::erasure::{KeySelection, Removal};
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::sharing::HeaderRead;
use abide_model::protocol::{Header, caller};
use bytes::Bytes;

use crate::access::{RequestOrigin, note_caller_read, note_headers_read};
use crate::entity::Keyed;
use crate::random::Random;

/// The inputs of a turn.
#[derive(Clone, Debug)]
pub struct TurnStart {
    /// The invocation.
    pub id: InvocationId,
    /// Key of the object; `None` for services.
    pub key: Option<String>,
    /// Request headers.
    pub headers: Vec<Header>,
    /// The time that the handler sees.
    pub now: Millis,
    /// Seed of the handler's random numbers.
    pub seed: u64,
}

/// An invocation that a turn sends; it starts if and when the turn commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingSend {
    /// The target service.
    pub service: String,
    /// The target handler.
    pub handler: String,
    /// Key of the callee; `None` for services.
    pub key: Option<String>,
    /// Encoded argument.
    pub input: Bytes,
    /// The earliest start, or `None` for immediately.
    pub execute_at: Option<Millis>,
    /// Deduplicates requests with the same key.
    pub idempotency_key: Option<String>,
    /// Request headers for the callee.
    pub headers: Vec<Header>,
    /// The cron expression of a named timer.
    pub timer_rule: Option<Box<abide_model::timer::TimerRule>>,
}

/// A cancellation and its place among the turn's sends.
#[non_exhaustive]
#[derive(Clone, Copy, Debug)]
pub struct TurnCancel {
    /// The invocation to cancel.
    pub target: InvocationId,
    /// The number of messages that the turn sent before.
    pub earlier_sends: usize,
}

/// Context of a handler `fn (&mut self, cx: &mut Turn, …)`, and of a service's `fn (&self, cx: &mut Turn, …)`.
///
/// A turn's state, messages and reply commit together. An error drops its changes and messages. A
/// turn that exceeds 33 MiB including its argument ([`abide_model::limits::TURN_BYTES_MAX`]) has no
/// effect and fails with code 413.
///
/// ```no_run,standalone_crate
/// # extern crate abide_sdk as abide;
/// # use abide::prelude::*;
/// #[object]
/// struct Seat {
///     is_held: bool,
/// }
///
/// #[handlers]
/// impl Seat {
///     fn hold(&mut self, cx: &mut Turn) {
///         self.is_held = true;
///         // The message commits with the state, so no crash leaves the seat held forever.
///         cx.object::<Seat>(cx.key()).release().send_after(Duration::from_secs(600));
///     }
///
///     fn release(&mut self, _cx: &mut Turn) {
///         self.is_held = false;
///     }
/// }
/// # fn main() {}
/// ```
pub struct Turn {
    start: TurnStart,
    /// Created at the first draw, because most turns draw nothing.
    random: RefCell<Option<Box<Random>>>,
    sends: RefCell<Vec<OutgoingSend>>,
    cancels: RefCell<Vec<TurnCancel>>,
    awakeables: RefCell<Vec<AwakeableCompletion>>,
    refused: RefCell<Option<String>>,
    removal: RefCell<Option<Box<Removal>>>,
}

impl Turn {
    /// Creates a context for one execution.
    #[doc(hidden)]
    #[must_use]
    pub fn new(start: TurnStart) -> Self {
        Self {
            start,
            random: RefCell::default(),
            sends: RefCell::default(),
            cancels: RefCell::default(),
            awakeables: RefCell::default(),
            refused: RefCell::default(),
            removal: RefCell::default(),
        }
    }

    /// Returns the messages that the handler sent, in order.
    #[doc(hidden)]
    #[must_use]
    pub fn into_sends(self) -> Vec<OutgoingSend> {
        self.sends.into_inner()
    }

    /// Returns the invocations that the handler cancelled, in order.
    #[doc(hidden)]
    #[must_use]
    pub fn cancelled(&self) -> Vec<InvocationId> {
        self.cancels.borrow().iter().map(|cancel| cancel.target).collect()
    }

    /// Takes the handler's cancellations, in order.
    #[doc(hidden)]
    #[must_use]
    pub fn take_cancels(&mut self) -> Vec<TurnCancel> {
        std::mem::take(self.cancels.get_mut())
    }

    /// Takes the handler's completions of awakeables, in order.
    #[doc(hidden)]
    #[must_use]
    pub fn take_awakeables(&mut self) -> Vec<AwakeableCompletion> {
        std::mem::take(self.awakeables.get_mut())
    }

    /// Returns the key of this object; empty for services.
    #[must_use]
    pub fn key(&self) -> &str {
        self.start.key.as_deref().unwrap_or_default()
    }

    /// Returns the id of this invocation.
    #[must_use]
    pub fn id(&self) -> InvocationId {
        self.start.id
    }

    /// Returns the key as `&str`. Unlike `key`, this method has the same type in every context.
    #[must_use]
    pub fn key_str(&self) -> &str {
        self.key()
    }

    /// Current time, the same throughout the turn.
    #[must_use]
    pub fn now(&self) -> Millis {
        self.start.now
    }

    /// Returns a random number. Another invocation draws other numbers, even with the same idempotency key. The seed
    /// has 64 bits and operators can export it, so do not use the number as a secret.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.generator().u64()
    }

    /// Like [`Turn::random`], large enough for a unique id.
    #[must_use]
    pub fn random_u128(&self) -> u128 {
        self.generator().u128()
    }

    fn generator(&self) -> RefMut<'_, Random> {
        let create = || Box::new(Random::new(self.start.seed));
        RefMut::map(self.random.borrow_mut(), |random| &mut **random.get_or_insert_with(create))
    }

    /// Returns the verified name of the caller: the name of its token, or the subject of its JWT.
    ///
    /// Returns `None` if the node requires no token, and for requests from handlers, schedules and the in-process
    /// client. [`Turn::origin`] distinguishes these cases.
    ///
    /// Once a handler has read a verified caller, no other caller receives its stored result. The same holds for
    /// [`Turn::claims`], [`Turn::has_claim`] and [`Turn::origin`].
    #[must_use]
    pub fn caller(&self) -> Option<&str> {
        note_caller_read();
        caller::name(&self.start.headers)
    }

    /// Returns the claims of a verified caller: those of its token, or the values of the JWT's
    /// `auth.jwt.handler_claims`.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        note_caller_read();
        caller::claims(&self.start.headers)
    }

    /// Returns whether the verified caller has this claim.
    #[must_use]
    pub fn has_claim(&self, claim: &str) -> bool {
        self.claims().any(|own| own == claim)
    }

    /// Returns the kind of the request's sender.
    #[must_use]
    pub fn origin(&self) -> RequestOrigin {
        note_caller_read();
        RequestOrigin::of(&self.start.headers)
    }

    /// Request headers, in lower case. They include `authorization` and `cookie` unless the service or the node removes
    /// them ([`crate::service::Options::credentials`]).
    ///
    /// Reading them counts as [`Turn::caller`], except that named tokens still receive each other's stored results. A
    /// retry therefore survives a rotation. Use [`Turn::caller`] if the result depends on the token.
    #[must_use]
    pub fn headers(&self) -> &[Header] {
        note_headers_read(&self.start.headers);
        &self.start.headers
    }

    /// Cancels an invocation when the turn commits. A pending invocation never starts, a running one is asked to stop,
    /// and a finished one is unaffected.
    ///
    /// Sends and cancellations take effect in the handler's order. To cancel a delayed message, prefer
    /// [`Turn::cancel_timer`].
    pub fn cancel(&self, invocation: InvocationId) {
        let earlier_sends = self.sends.borrow().len();
        self.cancels.borrow_mut().push(TurnCancel { target: invocation, earlier_sends });
    }

    /// Deletes this object's state, collections and key when the turn commits. Later requests find a new object.
    ///
    /// Results and journals stay for their retention; [`Turn::erase`] removes those too. In a service, the turn fails
    /// with code 422.
    pub fn delete(&self) {
        self.removal.borrow_mut().get_or_insert_default().deletes_object = true;
    }

    /// Erases this object's key when the turn commits. See [`Turn::erase_key`]. In a service, the turn fails with code
    /// 422.
    pub fn erase(&self) {
        self.removal.borrow_mut().get_or_insert_default().erases_own_key = true;
    }

    /// Starts the erasure of a key of the object or workflow `T` when the turn commits, after the turn's messages.
    ///
    /// The erasure removes the key's state, collections, promises, results, journals, dead letters and schedules. Its
    /// unfinished invocations end without compensation, and their callers get code 410. Copies in other objects stay.
    ///
    /// A turn that starts more than 100 erasures fails with code 413.
    pub fn erase_key<T: Keyed>(&self, key: impl Into<String>) {
        self.removal.borrow_mut().get_or_insert_default().erasures.push(KeySelection::key(T::NAME, key));
    }

    /// Like [`Turn::erase_key`], for all keys of `T` that start with `prefix`. An empty prefix fails the turn with code
    /// 400.
    pub fn erase_prefix<T: Keyed>(&self, prefix: impl Into<String>) {
        self.removal.borrow_mut().get_or_insert_default().erasures.push(KeySelection::prefix(T::NAME, prefix));
    }

    /// Takes the deletion and the erasures that the handler requested.
    #[doc(hidden)]
    #[must_use]
    pub fn take_removal(&mut self) -> Option<Box<Removal>> {
        self.removal.get_mut().take()
    }

    /// Returns the headers for the SDK's own use. Unlike [`Turn::headers`], this leaves the result shareable.
    #[cfg(feature = "cron")]
    pub(crate) fn unnoted_headers(&self) -> &[Header] {
        &self.start.headers
    }

    pub(crate) fn push(&self, send: OutgoingSend) {
        self.sends.borrow_mut().push(send);
    }

    pub(crate) fn push_completion(&self, signal: Signal) {
        let earlier = self.sends.borrow().len() + self.cancels.borrow().len();
        let earlier_messages = u32::try_from(earlier).unwrap_or(u32::MAX);
        self.awakeables.borrow_mut().push(AwakeableCompletion { signal, earlier_messages });
    }

    /// Makes the turn fail, because one of its messages is invalid.
    pub(crate) fn refuse(&self, reason: String) {
        self.refused.replace(Some(reason));
    }

    /// Returns the reason given to [`Turn::refuse`].
    pub(crate) fn refused(&self) -> Option<String> {
        self.refused.borrow().clone()
    }
}

/// Context of a handler `fn (&self, cx: &Read, …)`: it sees the object and changes nothing.
pub struct Read {
    start: TurnStart,
    uncompared_read: OnceLock<HeaderRead>,
    has_read_time: AtomicBool,
}

impl Read {
    /// Creates a context for one execution.
    #[doc(hidden)]
    #[must_use]
    pub fn new(start: TurnStart) -> Self {
        Self { start, uncompared_read: OnceLock::new(), has_read_time: AtomicBool::new(false) }
    }

    /// Returns the key of this object.
    #[must_use]
    pub fn key(&self) -> &str {
        self.start.key.as_deref().unwrap_or_default()
    }

    /// Returns the id of this invocation.
    #[must_use]
    pub fn id(&self) -> InvocationId {
        self.start.id
    }

    /// Returns the key as `&str`. Unlike `key`, this method has the same type in every context.
    #[must_use]
    pub fn key_str(&self) -> &str {
        self.key()
    }

    /// Returns the current time. A watch repeats a handler that calls this once a second, so that its result stays current.
    #[must_use]
    pub fn now(&self) -> Millis {
        self.has_read_time.store(true, Ordering::Relaxed);
        self.start.now
    }

    /// Returns whether the handler has called [`Read::now`].
    #[doc(hidden)]
    #[must_use]
    pub fn has_read_time(&self) -> bool {
        self.has_read_time.load(Ordering::Relaxed)
    }

    /// Like [`Turn::caller`].
    #[must_use]
    pub fn caller(&self) -> Option<&str> {
        note_caller_read();
        caller::name(&self.start.headers)
    }

    /// Like [`Turn::claims`].
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        note_caller_read();
        caller::claims(&self.start.headers)
    }

    /// Like [`Turn::has_claim`].
    #[must_use]
    pub fn has_claim(&self, claim: &str) -> bool {
        self.claims().any(|own| own == claim)
    }

    /// Like [`Turn::origin`].
    #[must_use]
    pub fn origin(&self) -> RequestOrigin {
        note_caller_read();
        RequestOrigin::of(&self.start.headers)
    }

    /// Like [`Turn::headers`]. Watches of a handler that calls this share an evaluation only if all their headers are
    /// equal, so prefer [`Read::header`].
    #[must_use]
    pub fn headers(&self) -> &[Header] {
        self.note_read(HeaderRead::All);
        &self.start.headers
    }

    /// Returns the first request header with this name, in any letter case. Watches that agree on it still share an
    /// evaluation. A header that describes the caller counts as [`Turn::caller`].
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.note_read(HeaderRead::Named(name.to_ascii_lowercase()));
        let found = self.start.headers.iter().find(|header| header.key.eq_ignore_ascii_case(name));
        found.map(|header| header.value.as_str())
    }

    /// Returns the first read of a header on which the subscribers of a shared watch may differ.
    #[doc(hidden)]
    #[must_use]
    pub fn uncompared_read(&self) -> Option<&HeaderRead> {
        self.uncompared_read.get()
    }

    fn note_read(&self, read: HeaderRead) {
        match &read {
            HeaderRead::Named(name) if caller::IDENTITY_HEADERS.contains(&name.as_str()) => note_caller_read(),
            _ => note_headers_read(&self.start.headers),
        }
        if !read.is_compared(&self.start.headers) {
            self.uncompared_read.get_or_init(|| read);
        }
    }
}
